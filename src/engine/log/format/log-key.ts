/**
 * Verifies the checkpoint of any C2SP log. Such a log may add extension lines, sign with any key
 * type, and have an origin that differs from its key's name.
 */
import { type Checkpoint, parseCheckpoint, requireOrigin } from "./checkpoint.ts";
import { cosignedAt } from "./cosignature.ts";
import { isCosignerType } from "./key-types.ts";
import { noteText, parseNote, unsignedError, type Vkey, verifyNote } from "./note.ts";

/** A log's verifier key. Its checkpoints must have `origin`, which defaults to the key's name. */
export type LogKey = Vkey & { readonly origin?: string };

/** Verifies and parses a checkpoint. Throws LOG_SIGNATURE, or LOG_ENCODING if the note is not a checkpoint. */
export function verifyCheckpoint(note: Uint8Array, key: LogKey): Checkpoint {
  const checkpoint = parseCheckpoint(signedBody(noteText(note), key));
  requireOrigin(checkpoint, key.origin ?? key.name);
  return checkpoint;
}

function signedBody(text: string, key: Vkey): string {
  if (!isCosignerType(key.type)) return verifyNote(text, key);
  const note = parseNote(text);
  if (cosignedAt(text, key) === null) throw unsignedError(note, key);
  return note.body;
}
