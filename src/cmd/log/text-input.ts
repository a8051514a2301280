/**
 * The encoding of the text that `cairn log add --lines` reads. The log is permanent, so text that
 * would be split in the wrong places is refused, and lines that are probably not what the user
 * meant are reported.
 */
import { isUtf8 } from "node:buffer";
import { concatBytes, utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { type ByteOrderMark, byteOrderMarkOf } from "../../engine/base/text.ts";

const LF = 0x0a;
const CR = 0x0d;
/** The first byte of the UTF-8 byte order mark. */
const MARK_START = 0xef;
/** This many bytes hold the longest byte order mark, and suffice to recognise UTF-16 without one. */
const START_BYTES = 4;
const SAMPLE_BYTES = 256;

export type TextInput = {
  /** The file's name, or `stdin`. */
  readonly name: string;
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Prints to stderr. */
  logLine(text: string): void;
};

/** The input without its byte order mark, and converted to UTF-8 if the mark says UTF-16. */
export async function* transcodeToUtf8(input: TextInput): AsyncGenerator<Uint8Array> {
  let convert: Convert | undefined;
  for await (const part of withWholeStart(input.bytes)) {
    if (convert !== undefined) yield convert(part);
    else {
      const { encoding, bytes } = encodingOf(input, part);
      convert = converter(input.name, encoding);
      yield convert(part.subarray(bytes.length));
    }
  }
  if (convert !== undefined) yield convert();
}

/** Joins the input's first chunks until they suffice to detect its encoding, or hold a whole line. */
async function* withWholeStart(parts: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let start: Uint8Array | null = new Uint8Array(0);
  for await (const part of parts) {
    if (start === null) yield part;
    else {
      start = concatBytes(start, part);
      if (start.length < START_BYTES && !start.includes(LF)) continue;
      yield start;
      start = null;
    }
  }
  if (start !== null) yield start;
}

function encodingOf({ name, logLine }: TextInput, start: Uint8Array): ByteOrderMark {
  const mark = byteOrderMarkOf(start);
  if (mark === undefined) mustNotBeWide(name, start);
  else if (mark.encoding.startsWith("UTF-32")) throw unreadable(name, `is ${mark.encoding}`);
  else if (mark.encoding === "UTF-8") logLine(`${name}: skipped the byte order mark`);
  else logLine(`${name}: converting from ${mark.encoding} to UTF-8`);
  return mark ?? { encoding: "UTF-8", bytes: [] };
}

/** Converts one part of the input to UTF-8. It is called without a part at the end. */
type Convert = (part?: Uint8Array) => Uint8Array;

function converter(name: string, encoding: string): Convert {
  if (encoding === "UTF-8") return (part) => part ?? new Uint8Array(0);
  const decoder = new TextDecoder(encoding === "UTF-16LE" ? "utf-16le" : "utf-16be", {
    fatal: true,
    ignoreBOM: true,
  });
  return (part) => {
    try {
      return utf8(decoder.decode(part, { stream: part !== undefined }));
    } catch (cause) {
      throw new EngineError("LOG_ENCODING", `${name}: not valid ${encoding}`, { cause });
    }
  };
}

/** Throws if the text looks like UTF-16 or UTF-32, where Latin text has a zero in every second byte. */
function mustNotBeWide(name: string, start: Uint8Array): void {
  const sample = start.subarray(0, SAMPLE_BYTES);
  if (sample.length < START_BYTES || sample.every((byte) => byte === 0)) return;
  for (const parity of [0, 1]) {
    const half = sample.filter((_, at) => at % 2 === parity);
    if (half.filter((byte) => byte === 0).length > 0.75 * half.length)
      throw unreadable(name, "looks like UTF-16 or UTF-32 without a byte order mark");
  }
}

const unreadable = (name: string, what: string): EngineError =>
  new EngineError("LOG_ENCODING", `${name} ${what}; convert it to UTF-8, for example with iconv`);

/** A fast pre-check of many lines. If it is false, none of them needs a warning from `lineWarningOf`. */
export function mayHaveOddLines(lines: Uint8Array): boolean {
  return !isUtf8(lines) || [0, CR, MARK_START].some((byte) => lines.includes(byte));
}

/** What is unusual about a line, or null. */
export function lineWarningOf(line: Uint8Array): string | null {
  if (!isUtf8(line)) return "is not UTF-8";
  if (line.includes(0)) return "contains a NUL byte";
  if (line.includes(CR)) return "contains a carriage return";
  return byteOrderMarkOf(line) === undefined ? null : "starts with a byte order mark";
}
