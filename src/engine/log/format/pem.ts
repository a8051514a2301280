/**
 * Extracts the DER of each certificate in a PEM text (RFC 7468), so that any CA bundle can be added
 * to a log. Text between blocks is ignored, and all line endings are accepted. A block's contents
 * must be base64. Certificates are not parsed: an entry is opaque bytes.
 */
import { fromBase64 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";

/** OpenSSL's label for a certificate that is followed by its local trust settings. */
const TRUSTED = "TRUSTED CERTIFICATE";
/** RFC 7468 §5.1 names the two historical labels. */
const CERTIFICATE_LABELS: readonly string[] = [
  "CERTIFICATE",
  "X509 CERTIFICATE",
  "X.509 CERTIFICATE",
  TRUSTED,
];
const BOUNDARY = /^-----(BEGIN|END) (.{0,80}?)-----$/;
const AROUND_BOUNDARY = /(-----(?:BEGIN|END) .{0,80}?-----)/;
/** Matches a PEM boundary that was quoted, commented out, or given a word processor's dashes. */
const LIKE_BOUNDARY = /\p{Pd}\s?(BEGIN|END)\s.{0,20}CERTIFICATE/iu;
const DER_SEQUENCE = 0x30;

type Block = { readonly label: string; readonly line: number; readonly base64: string[] };

/**
 * Yields the certificates in order. `onSkip` is called for every other block, and for anything that
 * resembles a certificate but is not read as one. `allows` judges the DER of the trust settings that
 * follow a certificate. Throws LOG_ENCODING with the line number.
 */
export function* certificatesOf(
  pem: string,
  onSkip: (line: number, what: string) => void = () => {},
  allows: (settings: Uint8Array) => boolean = () => true,
): Generator<Uint8Array> {
  let block: Block | null = null;
  for (const { line, text } of piecesOf(pem)) {
    const [, edge, label = ""] = BOUNDARY.exec(text) ?? [];
    if (block !== null) {
      if (edge === "END" && CERTIFICATE_LABELS.includes(label)) {
        const [der, settings] = decoded(block);
        if (settings === undefined || allows(settings)) yield der;
        block = null;
      } else block.base64.push(base64Of(text, line, block));
    } else if (edge === "BEGIN") {
      if (CERTIFICATE_LABELS.includes(label)) block = { label, line, base64: [] };
      else onSkip(line, `a block labelled ${label}`);
    } else if (edge === "END") {
      if (CERTIFICATE_LABELS.includes(label)) onSkip(line, "a certificate without a BEGIN line");
    } else if (LIKE_BOUNDARY.test(text.replaceAll("\0", "")))
      onSkip(line, "a certificate with a malformed BEGIN or END line");
  }
  if (block !== null) throw malformed(block.line, "a certificate begins here and does not end");
}

/**
 * The trimmed lines, split further at boundaries: joining files that lack a final newline puts two
 * on one line. A line that starts with anything but base64, such as a comment, stays whole.
 */
function* piecesOf(pem: string): Generator<{ line: number; text: string }> {
  for (const [at, raw] of pem.split(/\r\n|\r|\n/).entries()) {
    const pieces = raw.split(AROUND_BOUNDARY).map((piece) => piece.trim()); // trims U+FEFF too
    for (const text of /^[\w+/=]*$/.test(pieces[0] ?? "") ? pieces : [raw.trim()])
      yield { line: at + 1, text };
  }
}

function base64Of(text: string, line: number, block: Block): string {
  const base64 = text.replaceAll(/\s/g, "");
  if (/^[A-Za-z0-9+/]*={0,2}$/.test(base64)) return base64;
  throw malformed(
    line,
    `${JSON.stringify(text.slice(0, 80))} in the certificate begun on line ${block.line} is not base64`,
  );
}

function decoded({ label, line, base64 }: Block): [der: Uint8Array, settings?: Uint8Array] {
  const der = fromBase64(base64.join(""));
  if (der === null || der.length === 0)
    throw malformed(line, "the certificate that starts here is empty or not base64");
  if (label !== TRUSTED) return [der];
  const end = sequenceEnd(der);
  if (end > der.length) throw malformed(line, "the certificate that starts here is not DER");
  return [der.slice(0, end), der.subarray(end)];
}

/** Where the DER sequence at the start ends; infinite if there is none. */
function sequenceEnd(der: Uint8Array): number {
  const [tag, first] = der;
  if (tag !== DER_SEQUENCE || first === undefined || first === 0x80)
    return Number.POSITIVE_INFINITY;
  if (first < 0x80) return 2 + first;
  const start = 2 + first - 0x80;
  return start + der.subarray(2, start).reduce((length, byte) => length * 256 + byte, 0);
}

const malformed = (line: number, what: string): EngineError =>
  new EngineError("LOG_ENCODING", `line ${line}: ${what}`);
