/**
 * Distinguishes a node that waits for its peers to start from a partitioned node
 * (docs/design/founding.md). The first must let an ordered start continue, and the second must stop a
 * rolling update.
 */
import type { NoReply, PollRound } from "./founding.ts";

/** The result of calling a node. */
export type Reachability = "answers" | NoReply["kind"];

export type PeerContacts = {
  readonly self: string;
  /** The result of calling each node, including this node itself. */
  readonly reach: PollRound<Reachability>;
  /** The nodes that have recently connected to this node, or null until it has listened long enough. */
  readonly callers: readonly string[] | null;
};

/** Returns the nodes that connect to this node, and so are running, but that it cannot reach. */
const unreachedCallers = ({ reach, callers }: PeerContacts): string[] =>
  (callers ?? []).filter((name) => reach.get(name) !== "answers");

/** Returns why this node's network links may work in only one direction, or null. */
export function oneWayReason(
  contacts: PeerContacts,
  { wasCalled }: { readonly wasCalled: boolean },
): string | null {
  const { self, reach, callers } = contacts;
  const results = [...reach].flatMap(([name, result]) => (name === self ? [] : result));
  const reachesAny = results.includes("answers");
  // A caller that now refuses connections has stopped, unless a firewall rejects all of this node's
  // calls.
  const hasStopped = (name: string): boolean => reachesAny && reach.get(name) === "absent";
  const unreached = unreachedCallers(contacts).filter((name) => !hasStopped(name));
  if (unreached.length > 0)
    return `this node is called by ${unreached.join(", ")}, but cannot call back`;
  if (callers === null && results.some((result) => result !== "answers"))
    return "this node listens for the members that it cannot call";
  return reachesAny && !wasCalled ? "no member has called this node" : null;
}

/** The order in which a StatefulSet starts its pods, with `cairn-9` before `cairn-10`. */
const startsBefore = (a: string, b: string): boolean =>
  a.length === b.length ? a < b : a.length < b.length;

/** Whether this node is merely waiting for a peer to be started, with no sign of a partition. */
export function awaitsPeerStart(
  contacts: PeerContacts,
  { isFirstStart }: { readonly isFirstStart: boolean },
): boolean {
  const { self, reach, callers } = contacts;
  if (callers === null || unreachedCallers(contacts).length > 0) return false;
  const others = [...reach.keys()].filter((name) => name !== self);
  if (others.some((name) => reach.get(name) === "absent")) return true;
  // A container has no address until it is started, but a broken resolver looks the same.
  const unresolved = others.filter((name) => reach.get(name) === "unresolved");
  if (unresolved.length === 0 || reach.get(self) === "unresolved") return false;
  return isFirstStart || unresolved.every((name) => startsBefore(self, name));
}
