/** Seeds catch every deliberate bug that names an area. */
import { onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { testSeededBugs } from "./by-seeds.ts";

onlyComputes();

await testSeededBugs(mutants);
