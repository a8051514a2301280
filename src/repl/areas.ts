/**
 * The kinds of simulated cluster that the commands offer: the simulator's own, and `real`, loaded from
 * files.
 */
import { existsSync, statSync } from "node:fs";
import broken from "../../fixtures/clusters/broken.capture" with { type: "file" };
import type { ClusterImage } from "../engine/assembly/image.ts";
import { EngineError } from "../engine/base/errors.ts";
import { readCapture } from "../engine/capture/read.ts";
import { areas as simulated } from "../engine/debugger/areas.ts";
import { printCalls } from "../engine/debugger/grammar/grammar.ts";
import { realArea } from "../engine/debugger/real/area.ts";
import type { Area } from "../engine/debugger/verbs/area.ts";
import { readImage } from "../engine/node/directory/image.ts";
import { builtInFixtures } from "./fixtures.ts";

/** A pseudo-path for the built-in capture that the tour `repair` opens. */
const TOUR_PATH = "@broken";

/** Opens a capture or node directories. Throws USAGE if a capture is not the only path. */
function openImage(paths: readonly string[]): ClusterImage {
  if (paths.join() === TOUR_PATH) return readCapture(broken);
  const file = paths.find((path) => existsSync(path) && !statSync(path).isDirectory());
  if (file === undefined) return readImage(paths);
  if (paths.length > 1)
    throw new EngineError("USAGE", `${file} is a file, and a capture can only be opened alone`);
  return readCapture(file);
}

export const areas: readonly Area[] = [
  ...simulated.map((area) => ({ ...area, fixtures: builtInFixtures([area]) })),
  realArea(openImage),
];

export const realWorldLine = (paths: readonly string[]): string =>
  printCalls([["world", "real", ...paths].map((value) => ({ key: null, value }))]);
