/**
 * Formats a `kv` row as one line of JSON, for lists and watches (docs/http-api.md). Keys and values
 * are bytes: one that is not text is printed as base64, under a different field name.
 */
import { tryFromUtf8, utf8 } from "../../base/bytes.ts";
import { type EngineError, errorTable } from "../../base/errors.ts";

export type KvLine = {
  readonly key: Uint8Array;
  readonly version: number;
  /** The value, or null if the key was deleted. */
  readonly value: Uint8Array | null;
  /** The ID of the key's lease, in a list. It is 0 or absent for a key without one. */
  readonly lease?: bigint | undefined;
};

export function kvLine({ key, version, value, lease }: KvLine): string {
  const what = value === null ? '"deleted":true' : fieldOf("value", value);
  return `{${fieldOf("key", key)},"version":${version},${what}${lease ? `,"lease":"${lease}"` : ""}}\n`;
}

export const keyLine = ({ key, version }: KvLine): string =>
  `{${fieldOf("key", key)},"version":${version}}\n`;

function fieldOf(name: "key" | "value", bytes: Uint8Array): string {
  const text = tryFromUtf8(bytes);
  return text === null
    ? `"${name}Base64":"${bytes.toBase64()}"`
    : `"${name}":${JSON.stringify(text)}`;
}

/** The field as text if it is valid UTF-8, otherwise as `<name>Base64`. */
export function textOrBase64(name: "key" | "value", bytes: Uint8Array): Record<string, string> {
  const text = tryFromUtf8(bytes);
  return text === null ? { [`${name}Base64`]: bytes.toBase64() } : { [name]: text };
}

export const keyText = (key: Uint8Array): string =>
  JSON.stringify(tryFromUtf8(key) ?? `0x${key.toHex()}`);

export const jsonLine = (value: object): Uint8Array => utf8(`${JSON.stringify(value)}\n`);

/** The last line of a streamed response that failed after it started. */
export function errorLine({ code, message, hint }: EngineError): Uint8Array {
  const { retryable } = errorTable[code];
  return jsonLine({ error: { code, message, hint, retryable } });
}
