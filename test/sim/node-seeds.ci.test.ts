import { onlyComputes } from "../only-computes.ts";
import { testSeeds } from "./seed-sample.ts";

onlyComputes();

testSeeds({ node: 24 });
