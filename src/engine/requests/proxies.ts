/**
 * Finds the client behind the proxies that the operator has named (docs/reference/installing.md#proxies).
 * A header from any other sender gives no right, but can take one away.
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

const isAmong = (proxies: readonly AddressRange[], address: string): boolean =>
  proxies.some((range) => range.includes(address));

/** Each proxy appends its own peer, so everything left of the last stranger is that stranger's word. */
function lastStranger(proxies: readonly AddressRange[], entries: readonly string[]): string | null {
  let address: string | null = null;
  for (const [hop, entry] of entries.toReversed().entries()) {
    address = hop < HOPS_MAX ? addressIn(entry.trim()) : UNKNOWN_CLIENT;
    if (!isAmong(proxies, address)) break;
  }
  return address;
}

/**
 * Lists every address that a request names on its way, besides the named proxies. A policy judges them too,
 * since any of them may be the client behind a proxy that nobody has named.
 */
export function claimedClients(
  proxies: readonly AddressRange[],
  header: (name: string) => string | undefined,
): string[] {
  const standard = header("forwarded")?.matchAll(/\bfor="?([^;,"]*)/gi) ?? [];
  const lists = [
    header("x-forwarded-for")?.split(",") ?? [],
    header("x-real-ip")?.split(",") ?? [],
    Array.from(standard, ([, entry = ""]) => entry),
  ];
  return lists
    .flatMap((entries) =>
      entries.length > HOPS_MAX ? UNKNOWN_CLIENT : entries.map((each) => addressIn(each.trim())),
    )
    .filter((address) => !isAmong(proxies, address));
}

/** Returns the client for whom a proxy asks, or null if `sender` is not one of `proxies`. */
export function forwardedClient(
  proxies: readonly AddressRange[],
  sender: string,
  header: (name: string) => string | undefined,
): ForwardedClient | null {
  if (!isAmong(proxies, sender)) return null;
  const address = lastStranger(proxies, header("x-forwarded-for")?.split(",") ?? []) ?? sender;
  const schemes = header("x-forwarded-proto")?.split(",");
  const isSecure = schemes?.every((each) => each.trim().toLowerCase() === "https") ?? null;
  return { address, isSecure };
}
