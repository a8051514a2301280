/**
 * The answer of `store list`: the rows of one database on a simulated disk, as the command prints them.
 */
import { concatBytes, utf8 } from "../../base/bytes.ts";
import type { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { DB_NAMES } from "../../sim/world/disk.ts";
import { keyOwner } from "../../store/keys.ts";
import { keyText } from "../../store/value.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";

const ROWS_SHOWN = 100;
const ROWS_MAX = 10_000;
/** A prefix followed by these bytes sorts after every key with that prefix. */
const HIGHEST = new Uint8Array(2_048).fill(0xff);

export function storeRows(scenario: ScriptedPaxos, words: VerbArgs): string[] {
  const name = words.next(/./) ?? "replicated";
  const db = DB_NAMES.find((each) => each === name);
  if (db === undefined)
    throw words.refuse(`${name}: expected one of ${DB_NAMES.join(", ")}; --node names the node`);
  const node = nodeAmong(scenario.nodeIds, words.key("at") ?? scenario.nodeIds[0] ?? "");
  const prefix = utf8(words.key("prefix") ?? "");
  const limit = words.count("limit", ROWS_SHOWN, ROWS_MAX);
  words.done();
  const rows = scenario
    .snapOf(node)
    .range(db, prefix, concatBytes(prefix, HIGHEST), { limit: limit + 1 });
  const lines = Array.from(
    rows,
    ([key, value]) => `${keyText(key)}  ${value.length} bytes  ${keyOwner(db, key).what}`,
  );
  if (lines.length === 0) return [`${node} has no such rows in ${db}`];
  return lines.length > limit ? [...lines.slice(0, limit), "… --limit shows more"] : lines;
}
