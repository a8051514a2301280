/**
 * Reads the JSON form of Sigstore's protobuf messages. As in Rekor, an unknown field is refused, a field
 * may have its JSON or its protobuf name, and null is the same as an absent field.
 */
import { EngineError } from "../../base/errors.ts";

const NAME_CHARS_MAX = 64;

export const invalidRequest = (why: string, cause?: unknown): EngineError =>
  new EngineError("USAGE", why, { cause });

const protobufName = (name: string): string =>
  name.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

/** Reads a message that may have only the fields `names`. `what` names it in errors. */
export function messageOf<const Name extends string>(
  what: string,
  value: unknown,
  names: readonly Name[],
): Partial<Record<Name, unknown>> {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw invalidRequest(`${what} is missing, or is not an object`);
  const fields: Partial<Record<Name, unknown>> = {};
  for (const [key, field] of Object.entries(value)) {
    const name = names.find((each) => each === key || protobufName(each) === key);
    if (name === undefined) {
      const shown = JSON.stringify(key.slice(0, NAME_CHARS_MAX));
      throw invalidRequest(`${what} has the unknown field ${shown}; expected ${names.join(", ")}`);
    }
    if (name in fields) throw invalidRequest(`${what} has ${name} twice`);
    fields[name] = field ?? undefined;
  }
  return fields;
}

/** Reads bytes in base64 of either alphabet, with or without padding. An absent field has none. */
export function optionalBytesOf(what: string, value: unknown = ""): Uint8Array {
  if (typeof value !== "string") throw invalidRequest(`${what} is not a string`);
  try {
    return Uint8Array.fromBase64(value, { alphabet: /[-_]/.test(value) ? "base64url" : "base64" });
  } catch (cause) {
    throw invalidRequest(`${what} is not base64`, cause);
  }
}

export function requiredBytesOf(what: string, value: unknown): Uint8Array {
  const bytes = optionalBytesOf(what, value);
  if (bytes.length === 0) throw invalidRequest(`${what} is missing`);
  return bytes;
}

export function listOf(what: string, value: unknown, countMax: number): readonly unknown[] {
  if (!Array.isArray(value) || value.length === 0 || value.length > countMax)
    throw invalidRequest(`${what} is not a list of 1 to ${countMax} items`);
  return value;
}
