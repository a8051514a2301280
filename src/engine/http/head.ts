/**
 * Parser for the head of an HTTP/1.1 request (RFC 9112 sections 3, 5 and 6). It is strict wherever
 * two parsers could disagree about where a request ends: lines end in CRLF, headers are not folded,
 * no space precedes a colon, Content-Length is digits only and appears once and never with
 * Transfer-Encoding, and the only coding is `chunked`. The target is passed on unchanged.
 */

/** Limit for the request line and headers, including the empty line. */
export const HEAD_BYTES_MAX = 16 * 1_024;

export type HttpHead = {
  readonly method: string;
  readonly target: string;
  readonly fields: HttpFields;
};

/** The parsed header lines. */
export type HttpFields = {
  /** The raw header lines, each preceded by its CRLF. */
  readonly text: string;
  /** The client's HTTP/1 minor version. HTTP/1.0 has no chunked encoding. */
  readonly minor: 0 | 1;
  /** The headers by lower-case name. Repeated headers are joined with commas. */
  readonly headers: ReadonlyMap<string, string>;
  /** Length of the body; null if it is chunked. */
  readonly bodyBytes: number | null;
  readonly wantsContinue: boolean;
  /** This is the last request on the connection. */
  readonly isLast: boolean;
};

/** The parsing rules that may differ between ports. None of them affects request framing. */
export type HeadRules = {
  readonly requestLine: RegExp;
  readonly headersMax: number;
  /** Joins the values of a repeated header. */
  readonly comma: string;
  /** Whether an expectation other than `100-continue` is ignored. Otherwise it is refused. */
  readonly ignoresExpectations: boolean;
};

const STRICT: HeadRules = {
  requestLine: /^[!#$%&'*+.^_`|~0-9A-Za-z-]+ [!-~]+ HTTP\/\d\.\d$/,
  headersMax: 100,
  comma: ", ",
  ignoresExpectations: false,
};
const NAME = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/;
/** Control characters. Lines were split at CRLF, so this also catches a lone CR or LF. */
const FORBIDDEN = /[^\t -~\x80-\xff]/;
const LENGTH = /^[0-9]+$/;
/** A server must also accept an absolute URL (RFC 9112 section 3.2.2), which may have no path. */
const ORIGIN = /^https?:\/\/[^/?]*\/?/i;
const CLOSE = /(?:^|,)[ \t]*close[ \t]*(?:,|$)/i;
/**
 * Headers that must not repeat: a proxy that picked the other value would see a different request.
 */
const ONCE = new Set(["host", "content-length"]);

/**
 * Parses `text`, everything before the empty line, one character per byte. Returns an HTTP status
 * if the request is invalid. `before` holds the fields of the connection's previous request, so
 * that identical headers are parsed only once.
 */
export function parseHead(
  text: string,
  before: HttpFields | null = null,
  rules: HeadRules = STRICT,
): HttpHead | number {
  const end = text.indexOf("\r\n");
  const line = end < 0 ? text : text.slice(0, end);
  if (!rules.requestLine.test(line)) return 400;
  if (line[line.length - 3] !== "1") return 505;
  const minor = line[line.length - 1] === "0" ? 0 : 1;
  const method = line.slice(0, line.indexOf(" "));
  const target = line.slice(method.length + 1, -" HTTP/1.1".length);
  const lines = end < 0 ? "" : text.slice(end);
  const fields =
    lines === before?.text && minor === before.minor ? before : parseFields(lines, minor, rules);
  return typeof fields === "number"
    ? fields
    : { method, target: target[0] === "/" ? target : target.replace(ORIGIN, "/"), fields };
}

function parseFields(text: string, minor: 0 | 1, rules: HeadRules): HttpFields | number {
  const lines = text.split("\r\n");
  if (lines.length > rules.headersMax + 1) return 431;
  const headers = parseHeaders(lines, rules.comma);
  if (headers === null) return 400;
  const bodyBytes = bodyBytesOf(headers, minor === 0);
  if (Number.isNaN(bodyBytes) || (minor === 1 && !headers.has("host"))) return 400;
  const expected = headers.get("expect")?.toLowerCase();
  if (expected !== undefined && expected !== "100-continue" && !rules.ignoresExpectations)
    return 417;
  const isLast = minor === 0 || CLOSE.test(headers.get("connection") ?? "");
  // An HTTP/1.0 client would take "100 Continue" for the response.
  const wantsContinue = expected === "100-continue" && minor === 1;
  return { text, minor, headers, bodyBytes, wantsContinue, isLast };
}

/**
 * Skips the first line, which is empty because the request line was cut off. Returns null if any
 * other line is not a valid header.
 */
function parseHeaders(lines: readonly string[], comma: string): Map<string, string> | null {
  const headers = new Map<string, string>();
  for (let at = 1; at < lines.length; at++) {
    const line = lines[at] as string;
    const colon = line.indexOf(":");
    const name = line.slice(0, Math.max(0, colon)).toLowerCase();
    if (!NAME.test(name) || FORBIDDEN.test(line)) return null;
    const value = trimmed(line, colon + 1);
    const before = headers.get(name);
    if (before !== undefined && ONCE.has(name)) return null;
    headers.set(name, before === undefined ? value : before + comma + value);
  }
  return headers;
}

/**
 * The text from `from` on, without surrounding spaces and tabs. Other white space is kept, or a
 * proxy would see a different value. Written by hand because a regular expression for the end
 * restarts at every inner space: a line of 16 KB of spaces took a second.
 */
function trimmed(line: string, from: number): string {
  let [start, end] = [from, line.length];
  while (start < end && isBlank(line, start)) start++;
  while (end > start && isBlank(line, end - 1)) end--;
  return line.slice(start, end);
}

const isBlank = (line: string, at: number): boolean => line[at] === " " || line[at] === "\t";

/** Returns the body's length: null if it is chunked, and NaN if it is invalid or ambiguous. */
function bodyBytesOf(headers: ReadonlyMap<string, string>, isOld: boolean): number | null {
  const length = headers.get("content-length");
  const coding = headers.get("transfer-encoding");
  if (coding !== undefined)
    return length === undefined && !isOld && coding.toLowerCase() === "chunked" ? null : Number.NaN;
  if (length === undefined) return 0;
  return LENGTH.test(length) ? Number(length) : Number.NaN;
}
