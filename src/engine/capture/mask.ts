/**
 * The keyed hash that replaces names and values in a capture (docs/design/capture.md). All nodes get
 * the same random key, so equal things stay equal. The key is never stored, so nobody can test a guess.
 */
import { createHmac } from "node:crypto";
import { utf8 } from "../base/bytes.ts";
import { TOKEN_BYTES } from "./format.ts";

export const MASK_KEY_BYTES = 32;
/** Every value of the store becomes this many hex digits. */
export const MASKED_VALUE_BYTES = 8;

/** How to mask a row: its new key, and a function for its value. With no value, the row is dropped or deleted. */
export type RowMaskRule = {
  readonly key: Uint8Array;
  readonly value?: (value: Uint8Array) => Uint8Array | null;
};

export const keepUnmasked = (value: Uint8Array): Uint8Array => value;

export class Mask {
  private readonly key: Uint8Array;
  /** A reused buffer that holds the key, followed by a leaf hash. */
  private readonly input = new Uint8Array(MASK_KEY_BYTES + 32);
  private readonly output = new Uint8Array(32);

  constructor(key: Uint8Array) {
    this.key = key;
    this.input.set(key);
  }

  /** The 32-byte HMAC of the parts. */
  hash(...parts: readonly Uint8Array[]): Uint8Array {
    const hmac = createHmac("sha256", this.key);
    for (const part of parts) hmac.update(part);
    return new Uint8Array(hmac.digest());
  }

  /** Masks a name as 16 hex digits. An empty name stays empty. */
  text(name: string | Uint8Array): string {
    if (name.length === 0) return "";
    const raw = typeof name === "string" ? utf8(name) : name;
    return this.hash(raw).slice(0, TOKEN_BYTES).toHex();
  }

  name(name: Uint8Array): Uint8Array {
    return utf8(this.text(name));
  }

  /** Masks a value together with its key, so that equal values of different keys differ. */
  value(key: Uint8Array, value: Uint8Array): Uint8Array {
    return utf8(this.hash(this.hash(key), value).toHex().slice(0, MASKED_VALUE_BYTES));
  }

  /** Masks each leaf hash as a short keyed hash. Hot path: the input has a fixed length, so it needs no HMAC. */
  tokens(hashes: Uint8Array): Uint8Array {
    const { input, output } = this;
    const tokens = new Uint8Array((hashes.length / 32) * TOKEN_BYTES);
    for (let from = 0, to = 0; from < hashes.length; from += 32) {
      for (let at = 0; at < 32; at++) input[MASK_KEY_BYTES + at] = hashes[from + at] as number;
      Bun.SHA256.hash(input, output);
      for (let at = 0; at < TOKEN_BYTES; at++) tokens[to++] = output[at] as number;
    }
    return tokens;
  }
}
