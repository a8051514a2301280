/** Seeds catch the deliberate bugs that the landing may affect. */
import { onlyComputes } from "../only-computes.ts";
import { testSeededBugs } from "./by-seeds.ts";
import { chosenMutants } from "./changed.ts";

onlyComputes();

await testSeededBugs(await chosenMutants());
