import { onlyComputes } from "../only-computes.ts";
import { testSeeds } from "./seed-sample.ts";

onlyComputes();

// This many seeds pair each fault with each burst.
testSeeds({ slow: 70 });
