import { onlyComputes } from "../only-computes.ts";
import { testSeeds } from "./seed-sample.ts";

onlyComputes();

// This many seeds give each fault two bursts. The campaign has every pair.
testSeeds({ slow: 28 });
