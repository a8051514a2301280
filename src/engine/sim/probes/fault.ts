/**
 * A fault that begins and ends by itself, while other verbs run. Its end undoes only its own work, so a
 * node that a verb has stopped meanwhile stays down.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { PaxosCluster } from "../paxos/world.ts";

/** Each function injects a fault, and returns the function that ends it. */
export const FAULT_INJECTORS = { crash, cut, stall } as const;
export type FaultKind = keyof typeof FAULT_INJECTORS;
export const FAULT_KINDS = Object.keys(FAULT_INJECTORS) as readonly FaultKind[];

function crash(paxos: PaxosCluster, id: NodeId): () => void {
  const { world } = paxos;
  if (!paxos.isUp(id)) return () => {};
  world.crashNode(id, "random");
  const { crashCount } = world.node(id);
  const birth = paxos.birthOf(id);
  return () => {
    const isUntouched =
      world.node(id).crashCount === crashCount && equalBytes(paxos.birthOf(id), birth);
    if (isUntouched) world.startNode(id);
  };
}

/** Isolates a node by dropping all its frames, which does not interfere with the cuts of `partition`. */
function cut({ world: { network }, nodeIds }: PaxosCluster, id: NodeId): () => void {
  const routes = nodeIds
    .filter((other) => other !== id)
    .flatMap((other): [NodeId, NodeId][] => [
      [id, other],
      [other, id],
    ])
    .map(([from, to]) => ({ from, to, before: network.linkOf(from, to) }));
  for (const { from, to, before } of routes) network.setLink(from, to, { ...before, loss: 1 });
  return () => {
    for (const { from, to, before } of routes)
      network.setLink(from, to, before === network.faults ? null : before);
  };
}

function stall({ world }: PaxosCluster, id: NodeId): () => void {
  if (world.node(id).faults.paused) return () => {};
  world.pauseDisk(id);
  return () => world.resumeDisk(id);
}
