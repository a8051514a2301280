/**
 * Reads a checkpoint that the operator has named on the command line.
 */
import { EngineError } from "../../base/errors.ts";
import { decodeText } from "../../base/text.ts";
import { HELD_LOG_MARK } from "../../log/format/held-mark.ts";
import { NOTE_BYTES_MAX } from "../../log/format/note.ts";
import { readBytes } from "../../os/read-whole.ts";
import { fileError } from "../../os/write-file.ts";

const CHECKPOINT_LIMIT = { of: "a checkpoint", bytesMax: NOTE_BYTES_MAX };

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
