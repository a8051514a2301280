/**
 * Ranges of keys in etcd's form.
 */
import { compareBytes, equalBytes, keySuccessor, toHex } from "../base/bytes.ts";

/** `[key, end)`. An empty `end` means only `key`, and a single zero byte means no end. */
export type KeySpan = { readonly key: Uint8Array; readonly end: Uint8Array };

export const isUnbounded = ({ end }: KeySpan): boolean => end.length === 1 && end[0] === 0;

export const spanContains = (span: KeySpan, key: Uint8Array): boolean =>
  span.end.length === 0
    ? equalBytes(span.key, key)
    : compareBytes(span.key, key) <= 0 && (isUnbounded(span) || compareBytes(key, span.end) < 0);

/** Returns the exclusive end key of a bounded range. */
export const endOfSpan = ({ key, end }: KeySpan): Uint8Array =>
  end.length === 0 ? keySuccessor(key) : end;

export const keySpan = (key: Uint8Array): KeySpan => ({ key, end: new Uint8Array(0) });

export function prefixSpan(key: Uint8Array): KeySpan {
  const last = key.findLastIndex((byte) => byte < 0xff);
  if (last < 0) return { key, end: Uint8Array.of(0) };
  return { key, end: key.slice(0, last + 1).with(last, (key[last] ?? 0) + 1) };
}

/** A span as `[from, to)` in hex, which sorts like the bytes. */
export type HexSpan = { readonly from: string; readonly to: string };

export function toHexSpan(span: KeySpan): HexSpan {
  const from = toHex(span.key);
  if (span.end.length === 0) return { from, to: `${from}00` };
  return { from, to: isUnbounded(span) ? "g" : toHex(span.end) };
}

/** Converts a range in hex back to a range of bytes. */
export const fromHexSpan = ({ from, to }: HexSpan): KeySpan => ({
  key: Uint8Array.fromHex(from),
  end: to === "g" ? Uint8Array.of(0) : Uint8Array.fromHex(to),
});

export const isInHexSpan = (name: string, { from, to }: HexSpan): boolean =>
  name >= from && name < to;
