/**
 * The heir of an exclusive volume: the host that may open it for writing beside its holder, and writes
 * once that has left. The map lists it among the detached hosts, behind a sign that no address has, so
 * that earlier releases store it and pass over it.
 */
import type { Access } from "../wire/volume-messages.ts";

export const HEIR_BYTES_MAX = 120;
const HEIR_SIGN = ">";
const isHeir = (entry: string): boolean => entry.startsWith(HEIR_SIGN);

/** Empty if there is none. */
export const heirOf = ({ detached }: Access): string =>
  detached.find(isHeir)?.slice(HEIR_SIGN.length) ?? "";

export function withHeir(access: Access, host: string): Access {
  const detached = access.detached.filter((entry) => !isHeir(entry));
  return { ...access, detached: host === "" ? detached : [...detached, HEIR_SIGN + host] };
}

export type ShownAccess = Access & { readonly heir: string | undefined };

export function shownAccess(access: Access): ShownAccess {
  return { ...withHeir(access, ""), heir: heirOf(access) || undefined };
}
