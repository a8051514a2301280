/**
 * The kinds of world that the commands offer: those of the simulator, and `real`, whose state comes
 * from files.
 */
import type { ClusterImage } from "../engine/assembly/image.ts";
import { readImage } from "../engine/node/folder/image.ts";
import { areas as simulated } from "../engine/sim/areas.ts";
import { realArea } from "../engine/sim/real/area.ts";
import type { Area } from "../engine/sim/story/area.ts";
import { printCalls } from "../engine/sim/story/grammar.ts";

const openImage = (paths: readonly string[]): ClusterImage => readImage(paths);

export const areas: readonly Area[] = [...simulated, realArea(openImage)];

export const realWorldLine = (paths: readonly string[]): string =>
  printCalls([["world", "real", ...paths].map((value) => ({ key: null, value }))]);
