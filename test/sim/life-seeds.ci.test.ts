import { onlyComputes } from "../only-computes.ts";
import { testSeedsOf } from "./seed-sample.ts";

onlyComputes();

testSeedsOf("life");
