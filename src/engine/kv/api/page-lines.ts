/**
 * Encodes a page of `GET /kv/` in the format of `kvLine`. A row of printable ASCII is written straight
 * into the output buffer, which costs a third as much as building strings. Hot path.
 */
import { joinBytes, utf8 } from "../../base/bytes.ts";
import { type KvLine, kvLine } from "./line.ts";

const KEY = utf8('{"key":"');
const VERSION = utf8('","version":');
const VALUE = utf8(',"value":"');
const END = utf8('"}\n');
/** The maximum size of a line without its key and value. */
const FRAME_BYTES = 64;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const BUFFER_BYTES = 512 * 1_024;

let buffer: Uint8Array | null = null;

type Row = KvLine & { readonly value: Uint8Array };

export function encodeKvLines(rows: readonly Row[]): Uint8Array {
  buffer ??= new Uint8Array(BUFFER_BYTES);
  const to = buffer;
  const parts: Uint8Array[] = [];
  let at = 0;
  let others = "";
  for (const row of rows) {
    const bytesMax = FRAME_BYTES + 2 * (row.key.length + row.value.length);
    if (at + bytesMax > to.length && at > 0) {
      parts.push(to.slice(0, at));
      at = 0;
    }
    // After one row has needed the slow path through strings, the remaining rows probably do too.
    const end = others === "" && bytesMax <= to.length ? putLine(to, at, row) : -1;
    if (end < 0) others += kvLine(row);
    else at = end;
  }
  if (parts.length === 0 && others === "") return to.slice(0, at);
  return joinBytes([...parts, to.subarray(0, at), utf8(others)]);
}

/** Writes a row's JSON line at `start`. Returns its end offset, or -1 if the row has a lease or is not printable ASCII. */
function putLine(to: Uint8Array, start: number, { key, version, value, lease }: Row): number {
  if (lease) return -1;
  let at = putEscaped(to, put(to, start, KEY), key);
  if (at < 0) return -1;
  at = put(to, at, VERSION);
  const digits = String(version);
  for (let i = 0; i < digits.length; i++) to[at++] = digits.charCodeAt(i);
  at = putEscaped(to, put(to, at, VALUE), value);
  return at < 0 ? -1 : put(to, at, END);
}

function put(to: Uint8Array, at: number, bytes: Uint8Array): number {
  for (let i = 0; i < bytes.length; i++) to[at + i] = bytes[i] as number;
  return at + bytes.length;
}

function putEscaped(to: Uint8Array, start: number, bytes: Uint8Array): number {
  let at = start;
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i] as number;
    if (byte < 0x20 || byte > 0x7e) return -1;
    if (byte === QUOTE || byte === BACKSLASH) to[at++] = BACKSLASH;
    to[at++] = byte;
  }
  return at;
}
