/**
 * The binary's entry point: argv → command → exit status. Arguments start at index 2, whether
 * compiled or run from source.
 */
import { restartAsDaemon } from "../engine/node/os/self.ts";
import { giveBackPipes } from "./cli/pipes.ts";
import { endOnStrayErrors, runWords } from "./cli/run.ts";
import { registry } from "./registry.ts";

const LAST_MOMENT_MS = 1_000;
const { env } = process;
const words = process.argv.slice(2);
if (words[0] === "node" && words[1] === "run") restartAsDaemon(words); // before anything is open, or any signal caught
giveBackPipes();
// what is said to this machine's own nodes is for no proxy; both spellings, since the runtime looks at one of them
env["no_proxy"] = env["NO_PROXY"] = [env["no_proxy"] ?? env["NO_PROXY"], "localhost,127.0.0.1,::1"]
  .filter(Boolean)
  .join(",");
endOnStrayErrors(words);
await runWords(words, registry);
// all is said and done: what still keeps the process (a connection to a machine that is off) may do so for a moment
setTimeout(() => process.exit(), LAST_MOMENT_MS).unref();
