/**
 * Reads a checkpoint that the operator has named on the command line.
 */
import { EngineError } from "../../base/errors.ts";
import { decodeText } from "../../base/text.ts";
import { KEY_ID_BYTES, NOTE_BYTES_MAX, signatureLine } from "../../log/format/note.ts";
import { readBytes } from "../../os/read-whole.ts";
import { fileError } from "../../os/write-file.ts";

const CHECKPOINT_LIMIT = { of: "a checkpoint", bytesMax: NOTE_BYTES_MAX };

/** The line that `log checkpoint` adds while the log is held. Verifiers skip it, as the signature of an unknown key. */
export const HELD_LOG_MARK = signatureLine({
  name: "cairn-held-log",
  keyId: new Uint8Array(KEY_ID_BYTES),
  signature: new Uint8Array(1),
});

/** Reads the checkpoint that is to prove a restored log complete. Throws LOG_HELD if it is that log's own. */
export async function readNoteFile(path: string): Promise<Uint8Array> {
  const note = await readBytes(path, CHECKPOINT_LIMIT).catch((cause: unknown) => {
    throw cause instanceof EngineError ? cause : fileError(path, cause);
  });
  if (decodeText(note).includes(HELD_LOG_MARK.trim()))
    throw new EngineError(
      "LOG_HELD",
      `${path} comes from a restored or recovered log, so it cannot show that no entry is missing`,
      {
        hint: "use the newest checkpoint that a client, an auditor or a witness got before the loss; if nobody verifies the log, pass --accept-fork instead",
      },
    );
  return note;
}
