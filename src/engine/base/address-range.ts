/**
 * Ranges of IP addresses, as policies and the list of proxies name them.
 */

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

export type AddressRange = { readonly prefixLength: number; includes(address: string): boolean };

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

/** A socket that listens on `::` shows an IPv4 client as `::ffff:1.2.3.4`. This returns `1.2.3.4`. */
export const bareAddress = (address: string): string => address.replace(/^::ffff:(?=\d+\.)/i, "");

/** An address as a socket shows it, since IPv6 has many ways to write one. Other text stays as it is. */
export const usualAddress = (text: string): string =>
  (bitsOf(text)?.length === 128 && URL.parse(`http://[${text}]`)?.hostname.slice(1, -1)) ||
  bareAddress(text);
