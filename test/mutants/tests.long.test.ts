/** Tests catch the deliberate bugs that the landing may affect. */
import { onlyComputes } from "../only-computes.ts";
import { testNamedCatchers } from "./by-tests.ts";
import { chosenMutants } from "./changed.ts";

onlyComputes();

testNamedCatchers(await chosenMutants());
