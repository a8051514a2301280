/** Each of these lets a log rest that has work, or keeps the loop of one that has none. */
import type { Mutant } from "../mutant.ts";

const OWN_STATE = "own state keeps the loop";
const IN_FLIGHT = "one poll in flight";

const bug = (name: string, title: string, find: string, put = "false"): Mutant => ({
  name: `unused-log.${name}`,
  test: ["operations/unused-log", title],
  edits: [["operations/log/use-watch", find, put]],
});

export const unusedLogMutants: readonly Mutant[] = [
  bug("trusts-hints", "its hints are lost", "entries.includes(true)"),
  bug("forgets-frontends", "a replaced frontend", "heads.includes(true)"),
  bug("forgets-outsiders", OWN_STATE, "|| «hasOutsiders»"),
  bug("forgets-order", OWN_STATE, "status.orderSize > 0"),
  bug("forgets-flag", OWN_STATE, "status.needsWitnesses"),
  bug("gate-shut", OWN_STATE, "status?.merge?.gate?.open !== true", "status === null"),
  bug("no-currentsize", OWN_STATE, "status.merge.currentSize !== 0"),
  bug("no-sth", OWN_STATE, "status.merge.signedSize !== 0"),
  bug("rests-unasked", IN_FLIGHT, "last === undefined || showsWork(last.answer.result())"),
  bug(
    "waits-for-silent",
    "while a node is down",
    'answer.kind === "copy.piece" && decodeSummary(answer.bytes).published === null',
    'answer.kind === "refused"',
  ),
];
