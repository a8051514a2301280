/**
 * Checkpoints (C2SP tlog-checkpoint): a signed note that starts with origin, size and root.
 * Ours have no extension lines, which nobody could audit, and no timestamp, so signing a head twice
 * gives the same bytes. This file reports what was signed and by whom; it never compares a root
 * with a tree.
 */
import { fromBase64, toBase64, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash, type TreeSize } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { noteText, signNote, verifyNote } from "./note.ts";

export type Checkpoint = { readonly origin: string; readonly size: TreeSize; readonly root: Hash };

const DECIMAL = /^(0|[1-9][0-9]*)$/;

/** Formats the part of a checkpoint that is signed: origin, size and root. */
export function checkpointBody({ origin, size, root }: Checkpoint): string {
  invariant(
    Number.isSafeInteger(size) && size >= 0 && root.length === HASH_BYTES,
    `a checkpoint of size ${size} with ${root.length} bytes of root`,
  );
  return `${origin}\n${size}\n${toBase64(root)}\n`;
}

/** Parses a checkpoint's body, and ignores extension lines. Throws LOG_ENCODING. */
export function parseCheckpoint(body: string): Checkpoint {
  const lines = body.split("\n");
  const [origin = "", sizeText = "", rootText = ""] = lines;
  if (lines.pop() !== "" || lines.length < 3)
    throw new EngineError(
      "LOG_ENCODING",
      `checkpoint: ${lines.length} lines ended by a line feed, expected origin, size and root`,
    );
  if (lines.includes(""))
    throw new EngineError("LOG_ENCODING", `checkpoint: line ${lines.indexOf("") + 1} is empty`);
  const size = DECIMAL.test(sizeText) ? Number(sizeText) : Number.NaN;
  if (!Number.isSafeInteger(size))
    throw new EngineError(
      "LOG_ENCODING",
      `checkpoint: size ${JSON.stringify(sizeText)}, expected a decimal number below 2^53`,
    );
  const root = fromBase64(rootText);
  if (root === null || root.length !== HASH_BYTES)
    throw new EngineError(
      "LOG_ENCODING",
      `checkpoint: root ${JSON.stringify(rootText)}, expected base64 of ${HASH_BYTES} bytes`,
    );
  return { origin, size, root };
}

/** The checkpoint as a note, signed with the log's key under its origin. */
export function signCheckpoint(checkpoint: Checkpoint, seed: Uint8Array): Uint8Array {
  return utf8(signNote(checkpointBody(checkpoint), { name: checkpoint.origin, type: 1, seed }));
}

/**
 * Verifies and parses a checkpoint as `signCheckpoint` makes it; log-key.ts does so for other logs.
 * Throws LOG_SIGNATURE, or LOG_ENCODING if it is not such a checkpoint.
 */
export function openCheckpoint(
  note: Uint8Array,
  log: { readonly origin: string; readonly publicKey: Uint8Array },
): Checkpoint {
  const body = verifyNote(noteText(note), { name: log.origin, type: 1, publicKey: log.publicKey });
  const checkpoint = parseCheckpoint(body);
  if (body !== checkpointBody(checkpoint))
    throw new EngineError(
      "LOG_ENCODING",
      "checkpoint: extension lines, which this log never signs",
    );
  requireOrigin(checkpoint, log.origin);
  return checkpoint;
}

export function requireOrigin(checkpoint: Checkpoint, origin: string): void {
  if (checkpoint.origin !== origin)
    throw new EngineError(
      "LOG_SIGNATURE",
      `checkpoint of ${JSON.stringify(checkpoint.origin)}, expected one of ${JSON.stringify(origin)}`,
    );
}
