/**
 * The two kinds of pattern in a bucket policy: text with the wildcards `*` and `?`, and ranges of IP
 * addresses.
 */

export type Matcher = (text: string) => boolean;

/** An escaped wildcard is a lone surrogate in a pattern, since no request can contain one. */
export const literalOf = (char: string): string => ({ "*": "\udc2a", "?": "\udc3f" })[char] ?? char;

/** Stands for a variable that has no value. It is a lone surrogate too, and so matches nothing. */
export const NO_MATCH = "\udc00";

/** Turns the escaped wildcards of a pattern into the characters that they match. */
export const plainTextOf = (pattern: string): string =>
  pattern.isWellFormed() ? pattern : pattern.replace(/\u{dc2a}/gu, "*").replace(/\u{dc3f}/gu, "?");

/** The text with which all matches begin, if the pattern's only wildcard is a final star. */
export const prefixOf = (pattern: string): string | null =>
  /^[^*?]*\*$/.test(pattern) ? plainTextOf(pattern.slice(0, -1)) : null;

/** Compiles a pattern that never backtracks: each piece between stars is taken where it first fits. */
export function wildcard(pattern: string): Matcher {
  const plain = plainTextOf(pattern);
  if (!/[*?]/.test(pattern)) return (text) => text === plain;
  const start = prefixOf(pattern);
  if (start !== null) return (text) => text.startsWith(start);
  const pieces = pattern.split(/\*+/).map((piece, at, all) => {
    const source = piece
      .split("?")
      .map((part) => plainTextOf(part).replace(/[\\^$.*?+()[\]{}|/]/g, "\\$&"))
      .join(".");
    const isLast = at === all.length - 1;
    if (at === 0) return new RegExp(isLast ? `${source}$` : source, "suy");
    return new RegExp(isLast && source !== "" ? `${source}$` : source, "sug");
  });
  return (text) => {
    let from = 0;
    for (const piece of pieces) {
      piece.lastIndex = from;
      if (!piece.test(text)) return false;
      from = piece.lastIndex;
    }
    return true;
  };
}

/** Counts a pattern's characters after its first star. They determine the cost of a match. */
export const lengthAfterStar = (pattern: string): number =>
  pattern.replace(/^[^*]*/, "").replaceAll("*", "").length;

/** An address as 32 or 128 binary digits. An IPv4 address inside an IPv6 one counts as IPv4. */
function bitsOf(address: string): string | null {
  const digits = (parts: readonly string[], radix: number, width: number): string =>
    parts.map((part) => Number.parseInt(part, radix).toString(2).padStart(width, "0")).join("");
  if (/^((25[0-5]|(2[0-4]|1\d|[1-9])?\d)(\.(?!$)|$)){4}$/.test(address))
    return digits(address.split("."), 10, 8);
  const hex = address.replace(/(?<=:)\d+\.[\d.]+$/, (v4) =>
    (bitsOf(v4)?.match(/.{16}/g) ?? [v4]).map((bits) => Number(`0b${bits}`).toString(16)).join(":"),
  );
  const host = /^[\da-f:]+$/i.test(hex) ? URL.parse(`http://[${hex}]`)?.hostname : null;
  if (host === null || host === undefined) return null;
  const [head = "", tail = ""] = host
    .slice(1, -1)
    .split("::")
    .map((half) => digits(half === "" ? [] : half.split(":"), 16, 16));
  return (head.padEnd(128 - tail.length, "0") + tail).replace(/^0{80}1{16}/, "");
}

/** The address that was tested last. Parsing one costs more than the rest of a policy. */
let lastClient = { address: "", bits: bitsOf("") };

export type AddressRange = { readonly prefixLength: number; readonly includes: Matcher };

/** Parses `10.0.0.0/8`, `2001:db8::/32` or a single address. Returns null for anything else. */
export function addressRange(text: string): AddressRange | null {
  const [, address = "", length] = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  const bits = bitsOf(address);
  const prefixLength = Number(length ?? bits?.length);
  if (bits === null || prefixLength > bits.length) return null;
  const prefix = bits.slice(0, prefixLength);
  return {
    prefixLength,
    includes(other) {
      if (other !== lastClient.address)
        lastClient = { address: other, bits: bitsOf(other.replace(/%.*/, "")) };
      const given = lastClient.bits;
      return given?.length === bits.length && given.startsWith(prefix);
    },
  };
}
