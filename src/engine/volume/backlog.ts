/**
 * Says which background work the volumes of a lane owe, and what keeps it from being done. It changes nothing.
 */
import type { Obstacle, OwedWork } from "../base/backlog.ts";
import type { NodeId } from "../base/ids.ts";
import { pluralized, roundedDuration, sizeText } from "../base/text.ts";
import { needsCleanup, treeOf } from "./layers/tree.ts";
import { cleanNodes } from "./map.ts";
import type { VolumeNode } from "./node.ts";
import type { Owner } from "./owner/owner.ts";
import type { Peer } from "./owner/peer.ts";
import type { OwnerState } from "./owner/state.ts";
import { whyTakeoverWaits } from "./owner/takeover.ts";
import { isDueToGrow, missingMirrorCount } from "./placement.ts";
import { takeoverQuorum } from "./quorums.ts";

export function volumeBacklog(node: VolumeNode): OwedWork[] {
  return [...node.watches].flatMap(([id, watch]): OwedWork[] => {
    const owner = node.owners.get(id);
    if (owner !== undefined) return ownerBacklog(owner);
    const { map } = watch;
    const clean = cleanNodes(map);
    if (!watch.isActive || watch.hearsOwner() || !clean.includes(node.host.self)) return [];
    const reason = `it does not hear the owner ${map.owner}; a new one needs a Paxos quorum, and ${takeoverQuorum(map)} of the clean mirrors ${clean.join(", ")} that do not hear it either`;
    return [{ job: "takeover", subject: `volume ${map.name}`, reason, isBlocked: true }];
  });
}

function ownerBacklog({ state, cleanup }: Owner): OwedWork[] {
  const { map, host, peers, scheduling } = state;
  const subject = `volume ${map.name}`;
  if (state.phase !== "active")
    return [{ job: "takeover", subject, reason: whyTakeoverWaits(state), isBlocked: true }];
  const owed = peers
    .filter(({ isReadable }) => !isReadable)
    .map(
      (peer): OwedWork => ({
        job: "resync",
        subject: `${peer.node}'s mirror of ${map.name}`,
        ...mirrorObstacle(state, peer),
      }),
    );
  if (isDueToGrow(map, host)) {
    const reason = `it lacks ${pluralized(missingMirrorCount(map, host), "mirror")}, which needs a further member that is up and has room`;
    owed.push({ job: "growth", subject, reason });
  }
  const { problem, isWanted } = cleanup.flattening;
  if (needsCleanup(treeOf(map)) || isWanted) {
    const work = `its layers are being ${needsCleanup(treeOf(map)) ? "merged" : "flattened"}`;
    const obstacle = problem ?? (state.isServing() ? null : "the volume is suspended");
    const reason = obstacle === null ? `${work}, a region at a time` : `${work}, but ${obstacle}`;
    owed.push({ job: "cleanup", subject, reason, isBlocked: obstacle !== null });
  }
  if (scheduling.obstacle !== null)
    owed.push({ job: "snapshot", subject, reason: scheduling.obstacle, isBlocked: true });
  return owed;
}

function mirrorObstacle({ host, peers }: OwnerState, peer: Peer): Obstacle {
  const { resync, deferredMs } = peer;
  const from = [peer.node];
  if (resync?.phase === "done" || peer.isJoining || peer.isLeaving)
    return { reason: "the change of the volume's map waits for a Paxos quorum" };
  if (resync !== null)
    return {
      reason: `it has sent ${sizeText(resync.sentBytes)} of ${sizeText(resync.changedBytes)} found so far`,
      wait: { reason: "resync", from, leftMs: null },
    };
  if (deferredMs > 0)
    return {
      reason: `the mirror was too slow, and rests for ${roundedDuration(deferredMs)} more`,
      leftMs: deferredMs,
    };
  const absence: Obstacle = {
    reason: `the mirror is not attached${peer.reason === "" ? "" : `, since ${peer.reason}`}`,
    wait: { reason: "attach", from, leftMs: null },
    isBlocked: true,
  };
  const isSpare = (node: NodeId): boolean => peers.every((each) => each.node !== node);
  const leftMs = host.limits.replaceMs - Math.max(peer.silentMs, peer.fullMs);
  if (leftMs <= 0 || !host.members().some(isSpare)) return absence;
  const reason = `${absence.reason}, and moves to another member in ${roundedDuration(leftMs)}`;
  return { ...absence, reason, leftMs };
}
