/** Tests catch the deliberate bugs that have changed since the last release. */
import { onlyComputes } from "../only-computes.ts";
import { testNamedCatchers } from "./by-tests.ts";
import { chosenMutants } from "./changed.ts";

onlyComputes();

testNamedCatchers(await chosenMutants());
