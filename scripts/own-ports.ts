/** Loaded before each file of tests: workers that run side by side draw ports from ranges of their own, so none takes those of a cluster that is down. */
import { availableParallelism } from "node:os";

/** Two ranges at least, for there are two workers on one core too. */
const count = availableParallelism() + 1;
const worker = Number(process.env["BUN_TEST_WORKER_ID"] ?? 0) % count;
const size = Math.floor((32_000 - 10_100) / count);
process.env["CAIRN_PORTS"] = `${10_100 + worker * size}-${10_100 + (worker + 1) * size - 1}`;
