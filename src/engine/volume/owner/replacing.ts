/**
 * Replaces a stale mirror whose node was removed, or has been down or full for too long, with an empty
 * one on a spare node. A resync then fills it.
 */

import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { newMirror } from "../map.ts";
import { spareNodesFor } from "../placement.ts";
import type { Peer } from "./peer.ts";
import type { Replicator } from "./replicator.ts";
import type { OwnerState } from "./state.ts";
import { awaitIdleMap, swapMap } from "./swap.ts";

/** Returns a mirror that should be replaced, if some member could take its place. */
export function dueForReplacement(owner: OwnerState): Peer | undefined {
  const peer = owner.peers.find((each) => reasonFor(owner, each) !== null);
  if (peer === undefined) return undefined;
  return owner.host.members().some((node) => owner.peerOf(node) === undefined) ? peer : undefined;
}

/** Returns why a stale mirror should be replaced, or null. It is kept while the volume depends on it. */
function reasonFor(owner: OwnerState, peer: Peer): string | null {
  const { node, isClean, link, silentMs, fullMs, resync } = peer;
  if (isClean) return null;
  const { replaceMs } = owner.host.limits;
  if (!owner.host.members().includes(node)) return `the mirror on the removed node ${node}`;
  if (replaceMs === 0 || !owner.isServing()) return null;
  if (link === 0 && silentMs >= replaceMs) return `the mirror on ${node}, which stayed away`;
  return fullMs >= replaceMs && resync === null ? `the mirror on ${node}, which stayed full` : null;
}

export function* replaceMirror(owner: OwnerState, peer: Peer, replicator: Replicator): Task {
  const { host, node } = owner;
  const presences = yield* node.presence.survey();
  yield* awaitIdleMap(owner);
  const { map } = owner;
  const sites = { maps: node.maps(), presences, places: host.layout().places };
  const spare = spareNodesFor(map, [peer.node], sites).find((each) =>
    node.presence.hasSpace(each, owner.allocatedBytes() ?? 0),
  );
  const reason = owner.peers.includes(peer) ? reasonFor(owner, peer) : null;
  if (spare === undefined || reason === null)
    return yield* sleep(host, host.limits.leaseMs, "replace");
  replicator.detach(peer, "it is being replaced");
  peer.retryMs = Number.POSITIVE_INFINITY;
  const fresh = newMirror(map, spare, `it replaces ${reason}`);
  const mirrors = map.mirrors.map((row) => (row.node === peer.node ? fresh : row));
  if (yield* swapMap(owner, { mirrors }))
    host.mark("volume.mirror-moved", {
      volume: map.name,
      detail: `the mirror on ${peer.node} moves to ${spare}`,
    });
}
