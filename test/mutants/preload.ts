/** `MUTANT=NAME bun test --preload ./test/mutants/preload.ts FILE` runs tests against that bug. */
import { mutants } from "./all.ts";
import { changesOf, changing } from "./mutant.ts";

const name = process.env["MUTANT"];
const mutant = mutants.find((each) => each.name === name);
if (mutant === undefined) throw new Error(`MUTANT=${name} names no mutant`);
await Bun.plugin(changing(changesOf(mutant)));
