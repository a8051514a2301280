/** Tests catch every deliberate bug that names one. */
import { onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { testNamedCatchers } from "./by-tests.ts";

onlyComputes();

testNamedCatchers(mutants);
