/** Loaded before each file of tests: workers that run side by side draw ports from ranges of their own, so none takes those of a cluster that is down. */
import { availableParallelism } from "node:os";

/** Two ranges at least, for there are two workers on one core too. */
const count = availableParallelism() + 1;
const worker = Number(process.env["BUN_TEST_WORKER_ID"] ?? 0) % count;
/** Below the ports of outgoing connections. Not read from the environment: a worker finds there what it put for the file before. */
const [first, end] = [10_100, 32_000];
const size = Math.floor((end - first) / count);
process.env["CAIRN_PORTS"] = `${first + worker * size}-${first + (worker + 1) * size - 1}`;
