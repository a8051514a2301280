/**
 * Compares `--peers` with the members of a running node (docs/design/founding.md).
 */

import { EngineError } from "../../base/errors.ts";
import { checkSameCluster, type PollRound } from "../../paxos/cluster/founding.ts";
import type { Events } from "../deps.ts";

type Endpoint = { readonly host: string; readonly port: number };
type Addressed = { readonly name: string } & Readonly<Record<"peer" | "admin" | "log", Endpoint>>;

/**
 * Returns a check that warns, once per change, if `--peers` lacks a member. A node that has lost its
 * disk finds its cluster through that list, and founds another if every listed node is empty too.
 */
export function peerListCheck(
  node: { readonly members: readonly { readonly name: string }[] },
  listed: readonly string[] | undefined,
  events: Events,
): () => void {
  let reported = "";
  return () => {
    if (listed === undefined) return;
    const missing = node.members.flatMap(({ name }) => (listed.includes(name) ? [] : name)).join();
    if (missing !== "" && missing !== reported)
      events.warn(
        "--peers lacks members: add them, or a start on empty disks may found a second cluster",
        { missing },
      );
    reported = missing;
  };
}

/** Returns the members whose address differs in `--peers`, with that address. Their other ports shift with it. */
export function movedMembers<M extends Addressed>(
  members: readonly M[],
  listed: readonly Addressed[],
): M[] {
  return members.flatMap((member) => {
    const from = member.peer;
    const to = listed.find(({ name }) => name === member.name)?.peer ?? from;
    if (to.host === from.host && to.port === from.port) return [];
    const along = (at: Endpoint): Endpoint =>
      at.host === from.host ? { host: to.host, port: at.port - from.port + to.port } : at;
    return { ...member, peer: to, admin: along(member.admin), log: along(member.log) };
  });
}

/** Whether all listed nodes are members of this cluster. Throws BAD_CONFIG if most form another. */
export function confirmCluster(
  node: { readonly dir: string; readonly clusterId: Uint8Array },
  round: PollRound,
  events: Events,
): boolean {
  const strangeness = checkSameCluster(node.clusterId.toHex(), round);
  if (strangeness?.kind === "fail")
    throw new EngineError("BAD_CONFIG", `${node.dir}: ${strangeness.reason}`);
  if (strangeness !== null)
    events.error("node is in the wrong cluster", { reason: strangeness.reason });
  return strangeness === null && [...round.values()].every(({ kind }) => kind === "member");
}
