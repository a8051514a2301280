/**
 * Cosignatures (C2SP tlog-cosignature). A secondary or witness states that, at a
 * given time, this was the largest consistent head that it had seen. The time is signed with the
 * checkpoint's body and precedes the signature. A cosigned checkpoint is the log's note with
 * signature lines appended, each ending in LF. The caller of `cosign` must already have verified
 * the log. Ours are Ed25519; those of other witnesses may be ML-DSA-44.
 */
import { concatBytes, equalBytes, u64be, utf8 } from "../../base/bytes.ts";
import { publicKeyOf, signEd25519 } from "../../base/ed25519.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { parseCheckpoint } from "./checkpoint.ts";
import { isCosignerType, ML_DSA_COSIGNATURE, verifySignature } from "./key-types.ts";
import {
  keyIdOf,
  type NoteSignature,
  parseNote,
  parseSignatureLine,
  signatureLine,
  signaturesOf,
  type Vkey,
} from "./note.ts";

const TIME_BYTES = 8;
const CLAIM_COUNT_MAX = 4;
/** The longest name in an ML-DSA-44 cosigned message, whose length prefix is one byte. */
const NAME_BYTES_MAX = 255;

/** The name under which a secondary cosigns. */
export const cosignerName = (origin: string, secondary: string): string => `${origin}/${secondary}`;

const message = (body: string, timeSeconds: number | bigint): Uint8Array =>
  utf8(`cosignature/v1\ntime ${timeSeconds}\n${body}`);

/** Cosigns a checkpoint, and returns the signature line. Throws LOG_ENCODING if `note` is not a checkpoint. */
export function cosign(options: {
  readonly name: string;
  readonly seed: Uint8Array;
  readonly note: string;
  readonly timeSeconds: number;
}): string {
  const { name, seed, note, timeSeconds } = options;
  invariant(
    Number.isSafeInteger(timeSeconds) && timeSeconds >= 0,
    `a cosignature at ${timeSeconds} s`,
  );
  const { body } = parseNote(note);
  parseCheckpoint(body);
  const signature = concatBytes(u64be(timeSeconds), signEd25519(seed, message(body, timeSeconds)));
  return signatureLine({ name, keyId: keyIdOf(name, 4, publicKeyOf(seed)), signature });
}

/**
 * Whether the line is this key's cosignature of the checkpoint `note`. The line is untrusted input.
 */
export function checkCosignature(options: {
  readonly note: string;
  readonly line: string;
  readonly name: string;
  readonly publicKey: Uint8Array;
}): boolean {
  const { note, name, publicKey } = options;
  const line = parseLine(options.line);
  if (line === null || line.name !== name || !equalBytes(line.keyId, keyIdOf(name, 4, publicKey)))
    return false;
  return signedTime(parseNote(note).body, line, { name, type: 4, publicKey }) !== null;
}

/**
 * This key's cosignature of the checkpoint text `body` among untrusted signature lines, or null. All
 * other lines are ignored, as are those without a time, and only the first few that claim the key are
 * verified.
 */
export function findCosignature(lines: string, body: string, cosigner: Vkey): string | null {
  const signatures = lines.split("\n").flatMap((line) => parseLine(`${line}\n`) ?? []);
  const found = signaturesOf({ body, signatures }, cosigner)
    .slice(0, CLAIM_COUNT_MAX)
    .find((each) => (signedTime(body, each, cosigner) ?? 0) > 0);
  return found === undefined ? null : signatureLine(found);
}

/**
 * Appends a signature line to the note, unless that key has already signed it. Throws LOG_ENCODING.
 */
export function addCosignature(note: string, line: string): string {
  const added = parseLine(line);
  if (added === null)
    throw new EngineError(
      "LOG_ENCODING",
      `cosignature: ${JSON.stringify(line.slice(0, 200))} is not a signature line`,
    );
  const known = parseNote(note).signatures.some(
    (each) => each.name === added.name && equalBytes(each.keyId, added.keyId),
  );
  return known ? note : note + line;
}

/**
 * When this cosigner last signed the note, in Unix seconds; null if it did not. Throws
 * LOG_SIGNATURE.
 */
export function cosignedAt(note: string, cosigner: Vkey): number | null {
  invariant(isCosignerType(cosigner.type), `a key of type ${cosigner.type} is no cosigner's`);
  const parsed = parseNote(note);
  let latest: number | null = null;
  for (const each of signaturesOf(parsed, cosigner)) {
    const timeSeconds = signedTime(parsed.body, each, cosigner);
    if (timeSeconds === null)
      throw new EngineError(
        "LOG_SIGNATURE",
        `a cosignature of ${cosigner.name} does not verify over this checkpoint`,
      );
    if (latest === null || timeSeconds > latest) latest = timeSeconds;
  }
  return latest;
}

/**
 * Returns when a witness cosigned the note, or null. C2SP tlog-witness forbids the time 0, which means
 * that the signer makes no statement about the newest head.
 */
export const witnessedAt = (note: string, witness: Vkey): number | null =>
  cosignedAt(note, witness) || null;

/** The time that a cosignature claims, in Unix seconds. Nothing is verified. */
export const claimedTime = ({ signature }: NoteSignature): number =>
  signature.subarray(0, TIME_BYTES).reduce((time, byte) => time * 256 + byte, 0);

/** The signature's timestamp if it verifies, otherwise null. */
function signedTime(body: string, { signature }: NoteSignature, cosigner: Vkey): number | null {
  if (signature.length <= TIME_BYTES) return null;
  const time = signature.slice(0, TIME_BYTES);
  const timeSeconds = new DataView(time.buffer).getBigInt64(0);
  const signed =
    cosigner.type === ML_DSA_COSIGNATURE
      ? subtreeMessage(body, cosigner.name, time)
      : message(body, timeSeconds);
  return timeSeconds >= 0 &&
    signed !== null &&
    verifySignature(cosigner, signed, signature.subarray(TIME_BYTES))
    ? Number(timeSeconds)
    : null;
}

/** C2SP's `cosigned_message` for the whole tree. Null if a name does not fit. */
function subtreeMessage(body: string, cosigner: string, time: Uint8Array): Uint8Array | null {
  const { origin, size, root } = parseCheckpoint(body);
  const [name, log] = [utf8(cosigner), utf8(origin)];
  if (name.length > NAME_BYTES_MAX || log.length > NAME_BYTES_MAX) return null;
  const prefixed = (bytes: Uint8Array): Uint8Array =>
    concatBytes(Uint8Array.of(bytes.length), bytes);
  return concatBytes(
    utf8("subtree/v1\n\0"),
    prefixed(name),
    time,
    prefixed(log),
    u64be(0),
    u64be(size),
    root,
  );
}

function parseLine(line: string): NoteSignature | null {
  try {
    return line.endsWith("\n") ? parseSignatureLine(line.slice(0, -1)) : null;
  } catch {
    return null;
  }
}
