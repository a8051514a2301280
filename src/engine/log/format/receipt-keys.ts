/**
 * The list of receipt keys that a log vouches for (docs/design/log.md): a note signed with the log's
 * key, with one verifier key a line. Its second line is never a number, so it cannot pass for a
 * checkpoint. The list only grows, because a receipt outlives the node that gave it.
 */
import { EngineError, unlessFailed } from "../../base/errors.ts";
import { parseNote, parseVkey, signNote, type Vkey, verifyNote } from "./note.ts";

/** The list's name in a node's directory, below the log's URL and in a published copy. */
export const RECEIPT_KEYS_FILE = "receipt-keys";
/** The most keys in a list. With the longest names, they still fit into a note. */
export const RECEIPT_KEYS_MAX = 256;

const titleOf = (origin: string): string => `${origin}/receipt-keys`;

/** Signs the verifier keys `earlier` and `current`. If they are too many, the oldest of `earlier` go. */
export function signReceiptKeys(
  { origin, seed }: { readonly origin: string; readonly seed: Uint8Array },
  earlier: readonly string[],
  current: readonly string[],
): string {
  const retired = [...new Set(earlier)].filter((key) => !current.includes(key));
  const keys = [...retired, ...current].slice(-RECEIPT_KEYS_MAX);
  return signNote(`${[titleOf(origin), ...keys].join("\n")}\n`, { name: origin, type: 1, seed });
}

/** The verifier keys that a list claims, before anything is verified. */
const claimedReceiptKeys = (note: string): string[] =>
  parseNote(note).body.split("\n").slice(1, -1);

/** Returns the verifier keys of a list that `log` has signed. Throws LOG_SIGNATURE or LOG_ENCODING. */
export function openReceiptKeys(note: string, log: Vkey): string[] {
  if (log.type !== 1)
    throw new EngineError("LOG_SIGNATURE", `${log.name} has a key of type ${log.type}, expected 1`);
  if (!verifyNote(note, log).startsWith(`${titleOf(log.name)}\n`))
    throw new EngineError("LOG_ENCODING", `expected the first line ${titleOf(log.name)}`);
  const keys = claimedReceiptKeys(note);
  for (const key of keys)
    if (parseVkey(key).type !== 1)
      throw new EngineError("LOG_ENCODING", `the receipt key ${key} is not of type 1`);
  return keys;
}

/** Splits a file into its lists, each of which ends with its signature. A published copy may have several. */
export const receiptKeyListsIn = (text: string): string[] =>
  text.split(/(?<=\n\u2014 [^\n]*\n)(?!\u2014 )/);

/**
 * Joins the lists that `log` has signed in these files, and leaves out each that adds no key to those
 * before it. Only the primary could sign their union.
 */
export function joinReceiptKeyLists(files: readonly string[], log: Vkey): string {
  const known = new Set<string>();
  let joined = "";
  for (const note of files.flatMap(receiptKeyListsIn)) {
    const keys = unlessFailed(() => openReceiptKeys(note, log)) ?? [];
    if (keys.some((key) => !known.has(key))) joined += note;
    for (const key of keys) known.add(key);
  }
  return joined;
}
