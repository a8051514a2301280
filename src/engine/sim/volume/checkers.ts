/**
 * The invariants of a volume that are checked after every event: V3, V5, V6, V9 and V20 of
 * docs/design/simulator.md. `history.ts` checks what clients see.
 */
import type { Peer } from "../../volume/owner/peer.ts";
import type { OwnerState } from "../../volume/owner/state.ts";
import { stayingMembers } from "../../volume/placement.ts";
import { ownerStatus } from "../../volume/status.ts";
import type { VolumeCluster } from "./cluster.ts";

/** Checks the invariants of a volume's owners. Returns the violation, or null. */
export function checkOwners(cluster: VolumeCluster, volume: number): string | null {
  let leased: OwnerState | null = null;
  for (const id of cluster.nodeIds) {
    const state = cluster.ownerOn(id, volume)?.state;
    if (state?.phase !== "active") continue;
    if (state.hasLease()) {
      if (leased !== null) return `V3 epochs ${leased.epoch} and ${state.epoch} both hold a lease`;
      leased = state;
    }
    const wrong =
      checkWindow(state) ??
      checkMirrors(state) ??
      checkAcks(cluster, state) ??
      checkCopies(cluster, state);
    if (wrong !== null) return wrong;
  }
  return null;
}

/** Checks that mirrors report only the damage that the run injected (V9). Crashes and full disks must cause none. */
export function checkNoFalseDamage(
  marks: ReadonlyMap<string, number>,
  damaged: { readonly blocks: boolean; readonly journal: boolean },
): string | null {
  if (!damaged.blocks && !damaged.journal && marks.has("volume.files-missing"))
    return "V9 a file of a mirror counts as missing, and none was removed";
  if (!damaged.journal && marks.has("volume.journal-damaged"))
    return "V9 a journal counts as damaged, and no bit of it was flipped";
  if (!damaged.blocks && (marks.has("volume.repaired") || marks.has("volume.block-lost")))
    return "V9 a block is damaged, and no bit of it was flipped";
  return null;
}

function checkWindow({ window, shares, host }: OwnerState): string | null {
  const txns = window.all();
  const bytes = txns.reduce((sum, txn) => sum + txn.bytes, 0);
  if (bytes !== window.bytes || bytes > host.limits.windowBytes)
    return `V5 the window counts ${window.bytes} bytes, holds ${bytes} and may hold ${host.limits.windowBytes}`;
  for (const share of shares) {
    const own = txns.reduce((sum, txn) => sum + (txn.share === share ? txn.bytes : 0), 0);
    if (own !== share.bytes)
      return `V5 client ${share.client.id} is charged ${share.bytes} bytes and has ${own} in the window`;
  }
  return null;
}

function checkMirrors({ window, peers, epoch }: OwnerState): string | null {
  for (const { node, isClean, hasDiverged: isShort, applied } of peers)
    if (isClean && !isShort && applied < window.released)
      return `V6 ${epoch}.${window.released} was released, and the clean mirror ${node} has only ${epoch}.${applied}`;
  return null;
}

/** Checks that two disks have every flushed write while the status is `ok`, unless one mirror is all there can be. */
function checkCopies(cluster: VolumeCluster, state: OwnerState): string | null {
  const { peers, map, epoch, flushed, host } = state;
  const durableOn = ({ node, link, durable }: Peer): number => {
    const attachment = cluster.nodeOf(node, map.name)?.localMirror(map.name)?.attachment;
    return attachment?.link === link ? attachment.durable : durable;
  };
  const holders = peers.filter((peer) => peer.isClean && durableOn(peer) >= flushed);
  if (holders.length >= 2) return null;
  if (peers.length === 1 && (map.plan?.mirrors === 1 || stayingMembers(host).length <= 1))
    return null;
  if (ownerStatus(state).state !== "ok") return null;
  return `V20 the volume is called ok, but only [${holders.map(({ node }) => node)}] have the flushed write ${epoch}.${flushed}`;
}

function checkAcks(cluster: VolumeCluster, { peers, map, epoch }: OwnerState): string | null {
  for (const { node, isReadable, link, applied } of peers) {
    const mirror = cluster.nodeOf(node, map.name)?.localMirror(map.name);
    if (!isReadable || mirror?.attachment?.link !== link) continue;
    const held = mirror.open?.store.position;
    if (held?.epoch === epoch && held.applied < applied)
      return `V6 ${epoch}.${applied} counts as applied on ${node}, which has only ${epoch}.${held.applied}`;
  }
  return null;
}
