/**
 * Reads a bundle of certificate authorities as curl does (docs/security.md). The runtime skips
 * OpenSSL's TRUSTED CERTIFICATE blocks without a word, so it is given plain certificates only.
 */
import { X509Certificate } from "node:crypto";
import { certificatesOf } from "../log/format/pem.ts";

export const PEM_LIMIT = { of: "a certificate or key file", bytesMax: 1_024 * 1_024 };
export const BAD_CA_MESSAGE =
  "is not a PEM certificate or bundle, has a damaged one, or has none that is trusted for this use";

/** Extended key usages (RFC 5280 section 4.2.1.12), as DER in hex. */
const USAGES = { server: "06082b06010505070301", client: "06082b06010505070302" } as const;
const ANY_USAGE = "0604551d2500";
const TRUSTED_TAG = 0x30;
const REJECTED_TAG = 0xa0;

/** Returns the CAs in a PEM bundle that are trusted for `side`. Throws if any is damaged or none is trusted. */
export function parseCaBundle(pem: string, side: keyof typeof USAGES): X509Certificate[] {
  const names = (list: Element): boolean =>
    elementsOf(list.body).some(({ whole }) => [USAGES[side], ANY_USAGE].includes(whole.toHex()));
  const allows = (settings: Uint8Array): boolean =>
    elementsOf(elementsOf(settings)[0]?.body ?? settings).every((each) =>
      each.tag === TRUSTED_TAG ? names(each) : each.tag !== REJECTED_TAG || !names(each),
    );
  const found = [...certificatesOf(pem, undefined, allows)];
  if (found.length === 0) throw new Error(`it has no certificate that is trusted for ${side}s`);
  return found.map((der) => new X509Certificate(der));
}

export const pemOf = (certificates: readonly X509Certificate[]): string =>
  certificates.map(String).join("");

type Element = { readonly tag: number; readonly body: Uint8Array; readonly whole: Uint8Array };

function elementsOf(der: Uint8Array): Element[] {
  const elements: Element[] = [];
  for (let at = 0; at < der.length;) {
    const [tag = 0, first = 0] = der.subarray(at, at + 2);
    const start = at + 2 + Math.max(0, first - 0x80);
    const long = der.subarray(at + 2, start).reduce((length, byte) => length * 256 + byte, 0);
    const end = start + (first < 0x80 ? first : long);
    elements.push({ tag, body: der.subarray(start, end), whole: der.subarray(at, end) });
    at = end;
  }
  return elements;
}
