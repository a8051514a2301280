/**
 * Signed notes (C2SP signed-note): a text, an empty line, and one line per signature. A key is
 * identified by its name and a 4-byte ID derived from name, type and public key; a `vkey` is the
 * text form of all three. Signatures by unknown keys are ignored. A bad signature by the known key
 * invalidates the note. Parsing is strict and bounded: a non-canonical note is LOG_ENCODING before
 * anything is verified.
 */
import { createHash } from "node:crypto";
import { concatBytes, equalBytes, fromBase64, toBase64, toHex, utf8 } from "../../base/bytes.ts";
import { publicKeyOf, signEd25519 } from "../../base/ed25519.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import {
  ECDSA,
  isCosignerType,
  isKeyType,
  isPublicKey,
  type KeyType,
  verifySignature,
} from "./key-types.ts";

/** C2SP requires support for 16 signatures of up to 5 KB each. Longer notes are rejected unread. */
export const NOTE_BYTES_MAX = 128 * 1_024;
export const NOTE_SIGNATURES_MAX = 64;
export const KEY_ID_BYTES = 4;

/** A public key with the name it signs under. */
export type Vkey = {
  readonly name: string;
  readonly type: KeyType;
  readonly publicKey: Uint8Array;
};
export type NoteSigner = { readonly name: string; readonly type: 1; readonly seed: Uint8Array };
/** One parsed signature line of a note. `signature` holds the bytes after the key ID. */
export type NoteSignature = {
  readonly name: string;
  readonly keyId: Uint8Array;
  readonly signature: Uint8Array;
};
/** A parsed signed note. `body` is the signed text, with its last LF but without the empty line. */
export type SignedNote = { readonly body: string; readonly signatures: readonly NoteSignature[] };

/**
 * A key name is not empty and has no Unicode white space or plus sign (both are field separators),
 * nor anything that a note may not contain.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: a note has no control characters but LF
const KEY_NAME = /^[^\p{White_Space}+\p{Cs}\u0000-\u001f]+$/u;
// biome-ignore lint/suspicious/noControlCharactersInRegex: as above
const CONTROL = /[\u0000-\u0009\u000b-\u001f]/;
const DASH = "\u2014 ";

const malformed = (what: string, cause?: unknown): EngineError =>
  new EngineError("LOG_ENCODING", what, { cause });

/**
 * Decodes a note. A byte order mark is kept as a character, so that different bytes never give the
 * same text.
 */
export function noteText(bytes: Uint8Array): string {
  if (bytes.length > NOTE_BYTES_MAX)
    throw malformed(`note of ${bytes.length} bytes, at most ${NOTE_BYTES_MAX}`);
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch (cause) {
    throw malformed("note: not valid UTF-8", cause);
  }
}

// ------------------------------------------------------------------ keys

/** Computes the hash whose first bytes are a key's ID. */
export function fullKeyIdOf(name: string, type: KeyType, publicKey: Uint8Array): Uint8Array {
  const hashed =
    type === ECDSA ? publicKey : concatBytes(utf8(`${name}\n`), Uint8Array.of(type), publicKey);
  return createHash("sha256").update(hashed).digest();
}

export function keyIdOf(name: string, type: KeyType, publicKey: Uint8Array): Uint8Array {
  return new Uint8Array(fullKeyIdOf(name, type, publicKey).subarray(0, KEY_ID_BYTES));
}

export function vkeyOf(name: string, type: KeyType, publicKey: Uint8Array): string {
  invariant(KEY_NAME.test(name), `key name ${JSON.stringify(name)}`);
  return `${name}+${toHex(keyIdOf(name, type, publicKey))}+${toBase64(concatBytes(Uint8Array.of(type), publicKey))}`;
}

/** The parts of a vkey of any signature type. The key itself is not checked. */
export type VkeyParts = {
  readonly name: string;
  readonly keyId: string;
  readonly type: number;
  readonly publicKey: Uint8Array;
};

/** Splits a verifier key's text into its fields. Throws LOG_ENCODING. */
export function splitVkey(text: string): VkeyParts {
  const [, name = "", keyId = "", keyText = ""] =
    /^([^+]+)\+([0-9a-f]{8})\+([A-Za-z0-9+/=]+)$/.exec(text) ?? [];
  const key = fromBase64(keyText);
  if (!KEY_NAME.test(name) || key?.[0] === undefined)
    throw malformed(
      `verifier key ${JSON.stringify(text)}: expected NAME+KEYID+BASE64, with 8 hex digits of key id`,
    );
  return { name, keyId, type: key[0], publicKey: key.slice(1) };
}

/** The inverse of `vkeyOf`; throws LOG_ENCODING. */
export function parseVkey(text: string): Vkey {
  const { name, keyId, type, publicKey } = splitVkey(text);
  if (!isKeyType(type))
    throw malformed(`verifier key of ${name}: type ${type}, expected type 1, 2, 4 or 6`);
  if (!isPublicKey(type, publicKey))
    throw malformed(
      `verifier key of ${name}: its ${publicKey.length} bytes are not a key of type ${type}`,
    );
  const id = toHex(keyIdOf(name, type, publicKey));
  if (id !== keyId) throw malformed(`verifier key of ${name}: key id ${keyId}, its key has ${id}`);
  return { name, type, publicKey };
}

// ------------------------------------------------------------------ notes

export function signatureLine({ name, keyId, signature }: NoteSignature): string {
  return `${DASH}${name} ${toBase64(concatBytes(keyId, signature))}\n`;
}

/** Makes a note with one signature. `body` is trusted: complete lines, not empty. */
export function signNote(body: string, signer: NoteSigner): string {
  invariant(
    body.endsWith("\n") && body.isWellFormed() && !CONTROL.test(body),
    "a note's body is lines of text",
  );
  invariant(KEY_NAME.test(signer.name), `key name ${JSON.stringify(signer.name)}`);
  const keyId = keyIdOf(signer.name, signer.type, publicKeyOf(signer.seed));
  return `${body}\n${signatureLine({ name: signer.name, keyId, signature: signEd25519(signer.seed, utf8(body)) })}`;
}

/** Parses a note without verifying it. Throws LOG_ENCODING. */
export function parseNote(text: string): SignedNote {
  if (text.length > NOTE_BYTES_MAX)
    throw malformed(`note of ${text.length} characters, at most ${NOTE_BYTES_MAX}`);
  if (!text.isWellFormed() || CONTROL.test(text))
    throw malformed("note: a control character, or half a surrogate pair");
  const gap = text.lastIndexOf("\n\n"); // the body may have empty lines of its own: the last one counts
  if (gap < 0) throw malformed("note: no empty line between text and signatures");
  const lines = text.slice(gap + 2).split("\n");
  if (lines.pop() !== "" || lines.length === 0)
    throw malformed(
      "note: expected one or more signature lines, the last one ended by a line feed",
    );
  if (lines.length > NOTE_SIGNATURES_MAX)
    throw malformed(`note: ${lines.length} signatures, at most ${NOTE_SIGNATURES_MAX}`);
  return { body: text.slice(0, gap + 1), signatures: lines.map(parseSignatureLine) };
}

/** Parses a note's signature line, given without its LF. Throws LOG_ENCODING. */
export function parseSignatureLine(line: string): NoteSignature {
  const fields = line.startsWith(DASH) ? line.slice(DASH.length).split(" ") : [];
  const [name = "", base64 = ""] = fields;
  const bytes = fromBase64(base64);
  if (fields.length !== 2 || !KEY_NAME.test(name) || bytes === null || bytes.length <= KEY_ID_BYTES)
    throw malformed(
      `note: signature line ${JSON.stringify(line.slice(0, 200))}, expected an em dash, a key name and base64 of key id and signature`,
    );
  return { name, keyId: bytes.slice(0, KEY_ID_BYTES), signature: bytes.slice(KEY_ID_BYTES) };
}

/** The signatures that claim to be by this key. */
export function signaturesOf(note: SignedNote, vkey: Vkey): readonly NoteSignature[] {
  const keyId = keyIdOf(vkey.name, vkey.type, vkey.publicKey);
  return note.signatures.filter((each) => each.name === vkey.name && equalBytes(each.keyId, keyId));
}

/**
 * Returns the body if the key signed it. Throws LOG_SIGNATURE, or LOG_ENCODING if the text is not a
 * note.
 */
export function verifyNote(text: string, vkey: Vkey): string {
  invariant(!isCosignerType(vkey.type), `a key of type ${vkey.type} does not sign the text itself`);
  const note = parseNote(text);
  const claimed = signaturesOf(note, vkey);
  if (claimed.length === 0) throw unsignedError(note, vkey);
  const message = utf8(note.body);
  for (const { signature } of claimed) {
    if (!verifySignature(vkey, message, signature))
      throw new EngineError(
        "LOG_SIGNATURE",
        `the signature ${toBase64(signature)} is not a valid signature by ${vkey.name} of this text`,
      );
  }
  return note.body;
}

export function unsignedError(note: SignedNote, { name, type, publicKey }: Vkey): EngineError {
  const others = note.signatures.map((each) => `${each.name}+${toHex(each.keyId)}`).join(", ");
  return new EngineError(
    "LOG_SIGNATURE",
    `no signature of ${name}+${toHex(keyIdOf(name, type, publicKey))}; signed by ${others}`,
  );
}
