/**
 * A sealed secret is one word, `cairn-sealed:1:KEY_ID:BASE64` (docs/design/storage.md#sealed-secrets). It
 * stands in a file where the secret would, and opens with the seal key alone, wherever it is copied.
 */
import { createCipheriv, createDecipheriv, createHmac } from "node:crypto";
import { fromUtf8, joinBytes, utf8 } from "../../base/bytes.ts";

export type SealKey = {
  /** The public name of the key, which sealed words and `cairn status` show. */
  readonly id: string;
  readonly bytes: Uint8Array;
};

export const SEALED_WORD = /cairn-sealed:[\w:-]*/g;
const PREFIX = "cairn-sealed:1:";
const CIPHER = "aes-256-gcm";
const ID_BYTES = 4;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

const derive = (key: Uint8Array, purpose: string): Uint8Array =>
  new Uint8Array(createHmac("sha256", key).update(purpose).digest());

export const sealKeyOfBytes = (bytes: Uint8Array): SealKey => ({
  id: derive(bytes, "id").subarray(0, ID_BYTES).toHex(),
  bytes,
});

/** The key for one line of the operator's file, command or variable. */
export const sealKeyOfLine = (line: string): SealKey =>
  sealKeyOfBytes(derive(utf8("cairn seal key"), line));

export const hasSealedWord = (text: string): boolean => text.search(SEALED_WORD) >= 0;

/** The ID of the key that sealed a word, or null if the word is malformed. */
export const keyIdOfWord = (word: string): string | null =>
  /^cairn-sealed:1:([0-9a-f]{8}):[\w-]+$/.exec(word)?.[1] ?? null;

/** The IDs of the keys that a text needs. */
export const keyIdsIn = (text: string): string[] =>
  text.match(SEALED_WORD)?.flatMap((word) => keyIdOfWord(word) ?? []) ?? [];

/** The nonce follows from the key and the secret, so sealing a file again shows whether it is up to date. */
export function sealWord({ id, bytes }: SealKey, secret: string): string {
  const nonce = derive(derive(bytes, "nonce"), secret).subarray(0, NONCE_BYTES);
  const cipher = createCipheriv(CIPHER, derive(bytes, "cipher"), nonce);
  const parts = [nonce, cipher.update(utf8(secret)), cipher.final(), cipher.getAuthTag()];
  return `${PREFIX}${id}:${joinBytes(parts).toBase64({ alphabet: "base64url", omitPadding: true })}`;
}

/** Returns the secret, or null if the word is damaged or belongs to another key. */
export function openWord({ bytes }: SealKey, word: string): string | null {
  try {
    const text = word.slice(word.lastIndexOf(":") + 1);
    const sealed = Uint8Array.fromBase64(text, { alphabet: "base64url" });
    const nonce = sealed.subarray(0, NONCE_BYTES);
    const cipher = createDecipheriv(CIPHER, derive(bytes, "cipher"), nonce, {
      authTagLength: TAG_BYTES,
    }).setAuthTag(sealed.subarray(-TAG_BYTES));
    const secret = cipher.update(sealed.subarray(NONCE_BYTES, -TAG_BYTES));
    return fromUtf8(joinBytes([secret, cipher.final()]));
  } catch {
    return null;
  }
}
