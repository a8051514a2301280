/** The claims of `whatif` agree with their worlds, in enough seeds to draw every kind of fault. */
import { onlyComputes } from "../only-computes.ts";
import { testClaims } from "./whatif-claims.ts";

onlyComputes();

testClaims("whole");
