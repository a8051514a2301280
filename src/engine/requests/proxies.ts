/**
 * Finds the client behind the proxies that the operator has named (docs/reference/installing.md#proxies).
 * A header from any other sender is not believed.
 */
import { createHmac } from "node:crypto";
import { type AddressRange, addressRange, usualAddress } from "../base/address-range.ts";
import { isValidToken } from "../http/access.ts";

/** The address of a client whose proxy has named something else than an address. It is in no range. */
const UNKNOWN_CLIENT = "unknown";
/** The most proxies in a row. */
const HOPS_MAX = 16;

export type ForwardedClient = {
  readonly address: string;
  /** Whether the client has used TLS, or null if the proxy does not say. */
  readonly isSecure: boolean | null;
};

export type FindForwarded = (
  sender: string,
  header: (name: string) => string | undefined,
) => ForwardedClient | null;

/** The header in which a member's relay names its client, with a proof that only the admin token can make. */
export const RELAYED_HEADER = "x-cairn-relayed-for";

export const relayedFor = (address: string, adminToken: string): string =>
  `${address} ${createHmac("sha256", adminToken).update(`relayed for ${address}`).digest("hex")}`;

/** Returns the client that a relay names, or null unless one of these tokens has made the header. */
export function relayedClient(
  header: string | undefined,
  ...adminTokens: (string | null | undefined)[]
): ForwardedClient | null {
  if (header === undefined) return null;
  const [address = ""] = header.split(" ");
  const proofs = adminTokens.map((token) => token && relayedFor(address, token));
  return isValidToken(header, ...proofs) ? { address, isSecure: null } : null;
}

/** An entry of `X-Forwarded-For` as a bare address. Some proxies add the port. */
function addressIn(entry: string): string {
  const [, v6, v4] = /^\[([^\]]*)\](?::\d+)?$|^([\d.]+):\d+$/.exec(entry) ?? [];
  const address = usualAddress(v6 ?? v4 ?? entry);
  return address.includes("/") || addressRange(address) === null ? UNKNOWN_CLIENT : address;
}

/** Returns the client for whom a proxy asks, or null if `sender` is not one of `proxies`. */
export function forwardedClient(
  proxies: readonly AddressRange[],
  sender: string,
  header: (name: string) => string | undefined,
): ForwardedClient | null {
  if (proxies.length === 0) return null;
  const isProxy = (address: string): boolean => proxies.some((range) => range.includes(address));
  if (!isProxy(sender)) return null;
  // Each proxy appends its own peer, so everything left of the first stranger is that stranger's word.
  const entries = header("x-forwarded-for")?.split(",") ?? [];
  let address = sender;
  for (const [hop, entry] of entries.toReversed().entries()) {
    address = hop < HOPS_MAX ? addressIn(entry.trim()) : UNKNOWN_CLIENT;
    if (!isProxy(address)) break;
  }
  const schemes = header("x-forwarded-proto")?.split(",");
  const isSecure = schemes?.every((each) => each.trim().toLowerCase() === "https") ?? null;
  return { address, isSecure };
}
