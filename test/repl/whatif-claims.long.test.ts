/** The claims of `whatif` agree with their worlds, in a sample. */
import { onlyComputes } from "../only-computes.ts";
import { testClaims } from "./whatif-claims.ts";

onlyComputes();

testClaims("sample");
