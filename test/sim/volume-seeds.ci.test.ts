import { onlyComputes } from "../only-computes.ts";
import { testSeeds } from "./seed-sample.ts";

onlyComputes();

testSeeds({ volume: 140, snapshot: 30, attach: 25 });
