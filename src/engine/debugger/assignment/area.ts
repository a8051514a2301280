/**
 * The area `assign`: the verbs of `volume`, with seeds in which machines take a claimed volume in turns.
 */

import { runAssignSeed } from "../../sim/assignment/seed.ts";
import type { Area } from "../verbs/area.ts";
import { volumeArea } from "../volume/area.ts";

export const assignArea: Area = {
  ...volumeArea,
  name: "assign",
  summary: "the same volumes; in its seeds, machines format a claimed volume and take it over",
  example: "world assign nodes=3 volume=v:64M",
  runSeed: runAssignSeed,
};
