/**
 * Commits an operator's change to the map of a running volume. A takeover counts on every flushed
 * write being on a flush quorum of the clean mirrors, so that must hold for the new map first.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import type { IoDone } from "../disk.ts";
import { applyMapEdit, type MapEdit } from "../edits.ts";
import { cleanNodes } from "../map.ts";
import { flushQuorum } from "../quorums.ts";
import type { Gateways } from "./clients/gateways.ts";
import type { Peer } from "./peer.ts";
import type { Replicator } from "./replicator.ts";
import type { OwnerState } from "./state.ts";
import { awaitIdleMap, swapMap } from "./swap.ts";

const POLL_MS = 2;

/** What an edit needs of the volume's owner. */
export type MapEditDeps = {
  readonly state: OwnerState;
  readonly gateways: Gateways;
  readonly replicator: Replicator;
  changed(): void;
  flush(done: IoDone): void;
};

/** Commits an edit of the map. Throws BAD_OPTION, VOLUME_CONFLICT, or the retryable VOLUME_SUSPENDED. */
export function* commitEdit(owner: MapEditDeps, edit: MapEdit): Task {
  const { state, gateways } = owner;
  const { host } = state;
  if (state.phase !== "active") throw again("it has no active owner yet");
  if (edit.kind === "add" && state.peerOf(edit.node) === undefined)
    yield* checkRoom(state, edit.node);
  yield* awaitIdleMap(state);
  if (applyMapEdit(state.map, edit) === state.map) return;
  checkQuorum(state, applyMapEdit(state.map, edit));
  if (edit.kind === "remove" && edit.node === host.self) {
    state.node.handOver(state.map.id);
    throw again(`${host.self} is handing the volume over`);
  }
  yield* settled(owner, edit);
  const before = state.peers;
  const next = applyMapEdit(state.map, edit);
  if (edit.kind === "detach") gateways.detach(edit.host);
  for (const peer of state.peers) peer.isLeaving = peer.isClean && !isIn(next, peer);
  const committing = swapMap(state, { ...next, flushed: state.stampOf(state.flushed) });
  if (!(yield* committing)) throw again("its owner has changed");
  for (const peer of before)
    if (!state.peers.includes(peer)) owner.replicator.detach(peer, "it was removed");
  host.mark("volume.edited", { volume: next.name, detail: textOf(edit, next) });
  owner.changed();
  // Writes that were answered under a weaker mode get the new one's guarantee.
  if (edit.kind === "set" && edit.answer !== undefined && state.isServing())
    yield* until((done) => owner.flush(() => done()));
}

const again = (why: string): EngineError => new EngineError("VOLUME_SUSPENDED", why);
const isIn = ({ mirrors }: VolumeMap, peer: Peer): boolean =>
  mirrors.some(({ node }) => node === peer.node);

/** How many remaining mirrors must be caught up: 0 unless the quorum rises or a clean mirror goes. */
const neededBy = ({ map }: OwnerState, next: VolumeMap): number =>
  flushQuorum(next) > flushQuorum(map) || cleanNodes(next).length < cleanNodes(map).length
    ? flushQuorum(next)
    : 0;

const stayingIn = ({ peers }: OwnerState, next: VolumeMap): Peer[] =>
  peers.filter((peer) => peer.isReadable && isIn(next, peer));

function* checkRoom(state: OwnerState, node: string): Task {
  const { presence } = state.node;
  yield* presence.probe(node as NodeId);
  const bytes = state.allocatedBytes() ?? 0;
  if (!presence.hasSpace(node, bytes))
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${node} has no room for the ${bytes} bytes of ${state.map.name}`,
    );
}

function checkQuorum(state: OwnerState, next: VolumeMap): void {
  const staying = stayingIn(state, next).map(({ node }) => node);
  if (staying.length < neededBy(state, next))
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${next.name} would need ${flushQuorum(next)} clean mirrors that answer, and would have ${staying.length}; wait for its stale mirrors, or move them first`,
    );
}

/** Pauses the clients until enough of the mirrors that an edit keeps have every acknowledged write. */
function* settled(owner: MapEditDeps, edit: MapEdit): Task {
  const { state, gateways } = owner;
  const { host } = state;
  const isSettled = (): boolean => {
    const next = applyMapEdit(state.map, edit);
    const safe = stayingIn(state, next).filter((peer) => state.hasAllAnswered(peer));
    return state.proposed === null && safe.length >= neededBy(state, next);
  };
  const untilMs = host.monotonicMs() + host.limits.leaseMs;
  gateways.pauseCount++;
  try {
    while (!isSettled()) {
      if (host.monotonicMs() >= untilMs)
        throw again("the mirrors that would stay are not catching up");
      yield* sleep(host, POLL_MS, "edit");
    }
  } finally {
    gateways.pauseCount--;
  }
}

function textOf(edit: MapEdit, { answer, exclusive, writeQuorum }: VolumeMap): string {
  if (edit.kind === "detach") return `detached ${edit.host}`;
  if (edit.kind === "plan") return "records how many mirrors it wants";
  if (edit.kind === "resize") return `grew to ${edit.sizeBytes} bytes`;
  if (edit.kind === "set" && edit.snapshotSchedule !== undefined)
    return `snapshot schedule ${edit.snapshotSchedule}`;
  if (edit.kind === "set")
    return `answer mode ${answer}, write quorum ${writeQuorum}${exclusive ? ", exclusive" : ""}`;
  const done = edit.kind === "remove" ? "removed the mirror" : "added a mirror";
  return `${done} on ${edit.node}; write quorum ${writeQuorum}`;
}
