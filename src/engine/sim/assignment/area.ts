/**
 * The area `assign`: the verbs of `volume`, with seeds in which machines take a claimed volume in turns.
 */
import type { Area } from "../scenario/area.ts";
import { volumeArea } from "../volume/area.ts";
import { runAssignSeed } from "./seed.ts";

export const assignArea: Area = {
  ...volumeArea,
  name: "assign",
  summary: "the same volumes; in its seeds, machines format a claimed volume and take it over",
  example: "world assign nodes=3 volume=v:64M",
  runSeed: runAssignSeed,
};
