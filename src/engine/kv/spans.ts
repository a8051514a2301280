/**
 * Ranges of keys in etcd's form.
 */
import { compareBytes, equalBytes, keySuccessor, toHex } from "../base/bytes.ts";

/** `[key, end)`. An empty `end` means only `key`, and a single zero byte means no end. */
export type Span = { readonly key: Uint8Array; readonly end: Uint8Array };

export const isEndless = ({ end }: Span): boolean => end.length === 1 && end[0] === 0;

export const covers = (span: Span, key: Uint8Array): boolean =>
  span.end.length === 0
    ? equalBytes(span.key, key)
    : compareBytes(span.key, key) <= 0 && (isEndless(span) || compareBytes(key, span.end) < 0);

/** Returns the exclusive end key of a bounded range. */
export const endOfSpan = ({ key, end }: Span): Uint8Array =>
  end.length === 0 ? keySuccessor(key) : end;

export const keySpan = (key: Uint8Array): Span => ({ key, end: new Uint8Array(0) });

export function prefixSpan(key: Uint8Array): Span {
  const last = key.findLastIndex((byte) => byte < 0xff);
  if (last < 0) return { key, end: Uint8Array.of(0) };
  return { key, end: key.slice(0, last + 1).with(last, (key[last] ?? 0) + 1) };
}

/** A span as `[from, to)` in hex, which sorts like the bytes. */
export type Names = { readonly from: string; readonly to: string };

export function namesOf(span: Span): Names {
  const from = toHex(span.key);
  if (span.end.length === 0) return { from, to: `${from}00` };
  return { from, to: isEndless(span) ? "g" : toHex(span.end) };
}

/** Converts a range in hex back to a range of bytes. */
export const spanNamed = ({ from, to }: Names): Span => ({
  key: Uint8Array.fromHex(from),
  end: to === "g" ? Uint8Array.of(0) : Uint8Array.fromHex(to),
});

export const isAmong = (name: string, { from, to }: Names): boolean => name >= from && name < to;
