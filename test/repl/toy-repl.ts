/**
 * `cairn repl` and `cairn sim run` on the toy area, behind the real wrapper, to be run as a process: in a pipe and on a terminal.
 */

import { runWords } from "../../src/cmd/cli/run.ts";
import { replOn } from "../../src/cmd/sim/repl.ts";
import { simRunOn } from "../../src/cmd/sim/sim.ts";
import { toyArea } from "../sim/toy-area.ts";

const areas = async () => [toyArea];
await runWords(process.argv.slice(2), [replOn(areas), simRunOn(areas)]);
