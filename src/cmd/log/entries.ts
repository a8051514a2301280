/**
 * Reads entries for `cairn log add` from files and stdin: whole files, lines, the DER of each
 * certificate in a PEM file, or the records of a bundle. Unbounded input is streamed, so a file may
 * be larger than memory. An invalid entry (too long, truncated, not base64) is an error that names
 * the file and position; nothing is skipped.
 */
import { createReadStream } from "node:fs";
import { concatBytes } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { ENTRY_BYTES_MAX, LENGTH_BYTES } from "../../engine/log/entry.ts";
import { certificatesOf } from "../../engine/log/pem.ts";
import { fileError } from "../cli/write-file.ts";

export type EntryForm = "whole" | "lines" | "pem" | "bundle";

/**
 * A CA bundle is a few hundred kilobytes. It is read whole, so that nothing is added from a damaged
 * one.
 */
const PEM_BYTES_MAX = 64 * 1_024 * 1_024;
const LF = 0x0a;
const CR = 0x0d;
/** A pipe that yields nothing for this long counts as idle. */
const QUIET_MS = 100;
/** A busy pipe is never idle, so input waits at most this long for more. */
const COLLECT_MS = 1_000;

/** Yields null when lines arrive slowly, so that the caller sends what it has. */
export async function* readEntries(
  files: readonly string[],
  form: EntryForm,
): AsyncGenerator<Uint8Array | null> {
  for (const file of files) yield* readers[form](file === "-" ? "stdin" : file, bytesOf(file));
}

/** `1 entry`, `2 entries`. */
export const countedEntries = (count: number): string =>
  `${count} ${count === 1 ? "entry" : "entries"}`;

type Bytes = AsyncIterable<Uint8Array>;
const readers: Readonly<
  Record<EntryForm, (name: string, bytes: Bytes) => AsyncGenerator<Uint8Array | null>>
> = {
  whole: readWhole,
  lines: readLines,
  pem: readPem,
  bundle: readBundle,
};

async function* readWhole(name: string, bytes: Bytes): AsyncGenerator<Uint8Array> {
  const entry = await upTo(bytes, ENTRY_BYTES_MAX, () =>
    tooLarge(name, `more than ${ENTRY_BYTES_MAX} bytes`),
  );
  // A closed stdin reads as empty, which is more likely a mistake than an entry.
  if (entry.length === 0 && name === "stdin")
    throw new EngineError(
      "USAGE",
      "stdin is closed or empty; to add an empty entry, use an empty file",
    );
  yield entry;
}

async function* readLines(name: string, bytes: Bytes): AsyncGenerator<Uint8Array | null> {
  let number = 1;
  let rest: Uint8Array = new Uint8Array(0);
  for await (const part of orQuiet(bytes)) {
    if (part === null) {
      yield null;
      continue;
    }
    const text = rest.length === 0 ? part : concatBytes(rest, part);
    let from = 0;
    for (let end = text.indexOf(LF); end >= 0; end = text.indexOf(LF, from)) {
      yield checked(withoutCr(text.slice(from, end)), () => `${name} line ${number}`);
      from = end + 1;
      number++;
    }
    rest = text.slice(from);
    checked(withoutCr(rest), () => `${name} line ${number}`); // its LF may come next
  }
  if (rest.length > 0) yield checked(rest, () => `${name} line ${number}`);
}

const withoutCr = (line: Uint8Array): Uint8Array =>
  line.at(-1) === CR ? line.subarray(0, -1) : line;

async function* readPem(name: string, bytes: Bytes): AsyncGenerator<Uint8Array> {
  const text = await upTo(
    bytes,
    PEM_BYTES_MAX,
    () => new EngineError("LOG_ENCODING", `${name}: more than ${PEM_BYTES_MAX} bytes of PEM`),
  );
  const certificates: Uint8Array[] = [];
  try {
    for (const der of certificatesOf(new TextDecoder("latin1").decode(text)))
      certificates.push(checked(der, () => `${name} certificate ${certificates.length + 1}`));
  } catch (cause) {
    throw cause instanceof EngineError && cause.code === "LOG_ENCODING"
      ? new EngineError(cause.code, `${name} ${cause.message}`, { cause })
      : cause;
  }
  if (certificates.length === 0)
    throw new EngineError("LOG_ENCODING", `${name}: no CERTIFICATE block in ${text.length} bytes`);
  yield* certificates;
}

async function* readBundle(name: string, bytes: Bytes): AsyncGenerator<Uint8Array> {
  let offset = 0; // of the record that `rest` begins with
  let rest: Uint8Array = new Uint8Array(0);
  for await (const part of bytes) {
    const text = rest.length === 0 ? part : concatBytes(rest, part);
    let from = 0;
    for (let end = recordEnd(text, from); end <= text.length; end = recordEnd(text, from)) {
      yield text.slice(from + LENGTH_BYTES, end);
      from = end;
    }
    rest = text.slice(from);
    offset += from;
  }
  if (rest.length > 0)
    throw new EngineError(
      "LOG_ENCODING",
      `${name}: the entry at byte ${offset} is truncated, only ${rest.length} bytes remain`,
    );
}

/** The end of the record at `at`; infinite if its length has not arrived yet. */
function recordEnd(bytes: Uint8Array, at: number): number {
  const [high, low] = [bytes[at], bytes[at + 1]];
  return high === undefined || low === undefined
    ? Number.POSITIVE_INFINITY
    : at + LENGTH_BYTES + high * 256 + low;
}

function checked(entry: Uint8Array, where: () => string): Uint8Array {
  if (entry.length > ENTRY_BYTES_MAX) throw tooLarge(where(), `${entry.length} bytes or more`);
  return entry;
}

const tooLarge = (where: string, size: string): EngineError =>
  new EngineError("LOG_ENTRY_TOO_LARGE", `${where}: ${size}, at most ${ENTRY_BYTES_MAX}`);

// ------------------------------------------------------------------ bytes

/** Reads a whole file, holding at most `bytesMax` in memory. */
export const readFileUpTo = (file: string, bytesMax: number): Promise<Uint8Array> =>
  upTo(
    bytesOf(file),
    bytesMax,
    () => new EngineError("LOG_ENCODING", `${file}: more than ${bytesMax} bytes`),
  );

/** Reads a file as one entry. Throws LOG_ENTRY_TOO_LARGE if it is too big. */
export const readEntryFile = (file: string): Promise<Uint8Array> =>
  upTo(bytesOf(file), ENTRY_BYTES_MAX, () => tooLarge(file, `more than ${ENTRY_BYTES_MAX} bytes`));

async function upTo(
  bytes: Bytes,
  bytesMax: number,
  refuse: () => EngineError,
): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let total = 0;
  for await (const part of bytes) {
    total += part.length;
    if (total > bytesMax) throw refuse();
    parts.push(part);
  }
  return concatBytes(...parts);
}

/**
 * Yields the parts, plus null repeatedly while none arrives and periodically while they keep
 * coming.
 */
async function* orQuiet(bytes: Bytes): AsyncGenerator<Uint8Array | null> {
  const parts = bytes[Symbol.asyncIterator]();
  let nullMs = performance.now();
  try {
    for (;;) {
      const coming = parts.next();
      while (performance.now() - nullMs >= COLLECT_MS || (await isQuiet(coming))) {
        yield null;
        nullMs = performance.now();
      }
      const { value, done } = await coming;
      if (done === true) return;
      yield value;
    }
  } finally {
    void parts.return?.(); // not awaited: it would wait for a part that may never come
  }
}

async function isQuiet(coming: Promise<unknown>): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const timer = setTimeout(resolve, QUIET_MS, true);
  try {
    return await Promise.race([coming.then(() => false), promise]);
  } finally {
    clearTimeout(timer);
  }
}

async function* bytesOf(file: string): AsyncGenerator<Uint8Array> {
  try {
    for await (const part of file === "-" ? process.stdin : createReadStream(file))
      yield part as Uint8Array; // no encoding is set: a stream of bytes
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    throw fileError(file, cause);
  }
}
