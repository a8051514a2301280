/**
 * Which log a checkpoint claims to be of, and whether a key that the user gave may stand for that log.
 */
import { EngineError } from "../../base/errors.ts";
import { parseCheckpoint } from "../../log/format/checkpoint.ts";
import { isCosignerType } from "../../log/format/key-types.ts";
import type { LogKey } from "../../log/format/log-key.ts";
import { parseNote, type Vkey } from "../../log/format/note.ts";

/** The origin that a checkpoint claims, before anything is verified. */
export const claimedOrigin = (note: string): string => parseCheckpoint(parseNote(note).body).origin;

/**
 * A key given with --vkey is trusted for whichever origin it signs. A witness signs the checkpoints
 * of many logs, so a key of a cosigner's type stands only for the log of its own name.
 */
export function keyForNote(given: Vkey, note: string): LogKey {
  const origin = claimedOrigin(note);
  if (origin !== given.name && isCosignerType(given.type))
    throw new EngineError(
      "BAD_OPTION",
      `--vkey: ${given.name} has a cosigner's key of type ${given.type}, and the log is ${JSON.stringify(origin)}; pass a witness with --cosigner`,
    );
  return { ...given, origin };
}
