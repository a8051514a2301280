/**
 * The line that a node adds to its checkpoint while the log is held, so that this checkpoint cannot end
 * the hold (docs/design/log.md). Verifiers skip it, as the signature of an unknown key.
 */
import { equalBytes, utf8 } from "../../base/bytes.ts";
import { KEY_ID_BYTES, signatureLine } from "./note.ts";

export const HELD_LOG_MARK = signatureLine({
  name: "cairn-held-log",
  keyId: new Uint8Array(KEY_ID_BYTES),
  signature: new Uint8Array(1),
});

/** Returns a served checkpoint as it was signed, for a copy that will outlast the hold. */
export function withoutHeldMark(note: Uint8Array): Uint8Array {
  const mark = utf8(HELD_LOG_MARK);
  return equalBytes(note.subarray(-mark.length), mark) ? note.subarray(0, -mark.length) : note;
}
