/**
 * `.tlog-proof` files (C2SP tlog-proof): an inclusion proof together with its checkpoint. Anyone
 * who has the log's verifier key, and optionally a policy, can verify the entry offline at any
 * later time. The extra data is unauthenticated: it is carried along but never trusted.
 */
import { fromBase64, toBase64, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { Checkpoint } from "./checkpoint.ts";
import { type LogKey, verifyCheckpoint } from "./log-key.ts";
import { NOTE_BYTES_MAX } from "./note.ts";
import { checkInclusion, PATH_COUNT_MAX } from "./proof.ts";

/** A parsed `.tlog-proof`. `checkpoint` is the note's text, verbatim, and `path` leads from the leaf to the root. */
export type LogProof = {
  readonly index: number;
  readonly path: Uint8Array;
  readonly checkpoint: string;
  readonly extra: Uint8Array | null;
};

/** The size limit of a proof, which fits the largest checkpoint, the longest path and 64 KiB of extra data. */
const PROOF_TEXT_MAX = NOTE_BYTES_MAX + 96 * 1_024;
const HEADER = "c2sp.org/tlog-proof@v1";

export function encodeProof({ index, path, checkpoint, extra }: LogProof): string {
  invariant(
    Number.isSafeInteger(index) && index >= 0 && path.length % HASH_BYTES === 0,
    `a proof of index ${index} with ${path.length} bytes of path`,
  );
  let text = `${HEADER}\n`;
  if (extra !== null) text += `extra ${toBase64(extra)}\n`;
  text += `index ${index}\n`;
  for (let at = 0; at < path.length; at += HASH_BYTES)
    text += `${toBase64(path.subarray(at, at + HASH_BYTES))}\n`;
  return `${text}\n${checkpoint}`;
}

/** Parses a `.tlog-proof` file without verifying it. Throws LOG_ENCODING. */
export function parseProof(text: string): LogProof {
  if (text.length > PROOF_TEXT_MAX)
    throw malformed(`${text.length} characters, at most ${PROOF_TEXT_MAX}`);
  const gap = text.indexOf("\n\n");
  if (gap < 0) throw malformed("no empty line before the checkpoint");
  const [header, ...lines] = text.slice(0, gap).split("\n");
  if (header !== HEADER)
    throw malformed(`first line ${JSON.stringify(header?.slice(0, 80))}, expected ${HEADER}`);
  const extra = lines[0]?.startsWith("extra ")
    ? fromBase64(lines.shift()?.slice("extra ".length) ?? "")
    : undefined;
  if (extra === null) throw malformed("extra data is not base64");
  const indexLine = lines.shift() ?? "";
  const digits = /^index (0|[1-9][0-9]*)$/.exec(indexLine)?.[1];
  if (digits === undefined || !Number.isSafeInteger(Number(digits)))
    throw malformed(
      `${JSON.stringify(indexLine.slice(0, 80))}, expected index and a decimal number`,
    );
  if (lines.length > PATH_COUNT_MAX)
    throw malformed(`${lines.length} hashes, at most ${PATH_COUNT_MAX}`);
  const path = new Uint8Array(lines.length * HASH_BYTES);
  for (const [i, line] of lines.entries()) {
    const hash = fromBase64(line);
    if (hash === null || hash.length !== HASH_BYTES)
      throw malformed(
        `hash ${i} is ${JSON.stringify(line.slice(0, 80))}, expected base64 of ${HASH_BYTES} bytes`,
      );
    path.set(hash, i * HASH_BYTES);
  }
  return { index: Number(digits), path, checkpoint: text.slice(gap + 2), extra: extra ?? null };
}

/**
 * Returns the proof's checkpoint if the log signed it and it includes the leaf. Throws
 * LOG_SIGNATURE, LOG_ENCODING or LOG_PROOF.
 */
export function verifyProofFile(
  proof: LogProof,
  { vkey, leaf }: { readonly vkey: LogKey; readonly leaf: Hash },
): Checkpoint {
  const checkpoint = verifyCheckpoint(utf8(proof.checkpoint), vkey);
  checkInclusion({
    index: proof.index,
    size: checkpoint.size,
    leaf,
    root: checkpoint.root,
    path: proof.path,
  });
  return checkpoint;
}

const malformed = (what: string): EngineError => new EngineError("LOG_ENCODING", `proof: ${what}`);
