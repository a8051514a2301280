/**
 * Reads an HTTP response on the client side: a body of limited size, fields that may be missing,
 * and the server's error with its code. The contents are not trusted.
 */
import { concatBytes } from "../base/bytes.ts";
import { EngineError, errorCodeOf } from "../base/errors.ts";
import { tryJsonObject } from "../base/json-text.ts";
import { escapeLine } from "../base/text.ts";

export type JsonFields = Readonly<Record<string, unknown>>;

/** Returns a JSON value as an object, or an empty object if it is a primitive. */
export const fieldsOf = (value: unknown): JsonFields =>
  typeof value === "object" && value !== null ? (value as JsonFields) : {};

/** Reads a response's body. Throws FRAME_CORRUPT if it exceeds `bytesMax`. */
export async function boundedBody(
  answer: Response,
  from: string,
  bytesMax: number,
): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let total = 0;
  for await (const part of answer.body ?? []) {
    total += part.length;
    if (total > bytesMax)
      throw new EngineError("FRAME_CORRUPT", `${from}: the response exceeds ${bytesMax} bytes`);
    parts.push(part);
  }
  return concatBytes(...parts);
}

/** Parses a body as a JSON object. Null means that it is not one, and so is not from a Cairn node. */
export function parseObject(body: Uint8Array): JsonFields | null {
  return tryJsonObject(new TextDecoder().decode(body));
}

/** The error in a body of the form `{"error": {"code", "message"}}`, or null. */
export function parseErrorBody(body: JsonFields | null, prefix = ""): EngineError | null {
  const { code, message, hint, hintFitsCause } = fieldsOf(body?.["error"]);
  if (code === undefined || message === undefined) return null;
  return new EngineError(errorCodeOf(String(code)), `${prefix}${String(message)}`, {
    hint: hintFitsCause === true && typeof hint === "string" ? escapeLine(hint) : null,
  });
}

/** Parses `Retry-After` into milliseconds. It has seconds, or a date by the server's clock (RFC 9110, 10.2.3). */
export function retryAfterMsOf(header: (name: string) => unknown): number {
  const text = String(header("retry-after") ?? "");
  if (/^\d+$/.test(text)) return 1_000 * Number(text);
  return Date.parse(text) - (Date.parse(String(header("date"))) || Date.now()) || 0;
}
