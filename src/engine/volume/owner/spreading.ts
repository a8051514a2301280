/**
 * Moves a mirror out of a zone that has too many (docs/deployment.md): the owner adds the new one, and
 * removes the old one once all others are clean. The new mirror's row names the old one, so any later
 * owner finishes the move.
 */

import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { nodeToReplace, spreadReason } from "../../wire/released-sentences.ts";
import { MIRRORS_MAX, type VolumeMap } from "../../wire/volume-messages.ts";
import { NEW_MIRROR_REASON } from "../edits.ts";
import { type MirrorRow, newMirror } from "../map.ts";
import { nodesOf, pickZoneMove, spareNodesFor } from "../placement.ts";
import { commitEdit, type MapEditDeps } from "./editing.ts";
import { awaitIdleMap, swapMap } from "./swap.ts";

/** A mirror moves to another zone only after this many lease periods, so an operator can finish naming zones. */
const SETTLE_FACTOR = 5;
/** A move is given up when the new mirror has been silent for this many leases. */
const SILENT_FACTOR = 15;
/** A move is also given up after this many resyncs in a row have failed, as for lack of space. */
const FAILURES_MAX = 6;

const arrivingIn = ({ mirrors }: VolumeMap): MirrorRow | undefined =>
  mirrors.find((row) => nodeToReplace(row) !== null);

export class ZoneSpreader {
  private readonly owner: MapEditDeps;
  private isBusy = false; // a step of a move is running
  private lookedMs = 0; // when `tick` last checked for a step
  private dueSinceMs: number | null = null; // since when a move has been due without a break

  constructor(owner: MapEditDeps) {
    this.owner = owner;
  }

  tick(nowMs: number): void {
    const { state } = this.owner;
    if (this.isBusy || nowMs - this.lookedMs < state.host.limits.leaseMs / 2) return;
    this.lookedMs = nowMs;
    const step = state.phase === "active" && !state.isStopping ? this.next(nowMs) : null;
    if (step === null) return;
    this.isBusy = true;
    state.tasks.run(step, () => {
      this.isBusy = false;
    });
  }

  private next(nowMs: number): Task | null {
    const { state } = this.owner;
    const arriving = arrivingIn(state.map);
    if (arriving !== undefined) return this.nextOfMove(arriving);
    this.dueSinceMs = this.isDue() ? (this.dueSinceMs ?? nowMs) : null;
    if (nowMs - (this.dueSinceMs ?? nowMs) < SETTLE_FACTOR * state.host.limits.leaseMs) return null;
    this.dueSinceMs = null;
    return this.begin();
  }

  private nextOfMove(arriving: MirrorRow): Task | null {
    const { state } = this.owner;
    const peer = state.peerOf(arriving.node);
    const old = state.peerOf(nodeToReplace(arriving) ?? "");
    if (old === undefined) return this.end();
    if (state.peers.every((each) => each === old || each.isReadable)) return this.remove(old.node);
    const isSilent = (peer?.silentMs ?? 0) >= SILENT_FACTOR * state.host.limits.leaseMs;
    const isFailing = (peer?.failures ?? 0) >= FAILURES_MAX;
    return !arriving.isClean && (isSilent || isFailing) ? this.remove(arriving.node) : null;
  }

  /** Whether to start a move. A node moves one mirror at a time, and only if all the volume's mirrors are readable. */
  private isDue(): boolean {
    const { host, map, peers, node } = this.owner.state;
    const spares = host.members().filter((each) => !nodesOf(map).includes(each));
    return (
      host.limits.spreadBytesPerSecond > 0 &&
      peers.length < MIRRORS_MAX &&
      peers.every((peer) => peer.isReadable) &&
      pickZoneMove(map, spares, host.layout()) !== null &&
      !node.maps().some((each) => each.owner === host.self && arrivingIn(each) !== undefined)
    );
  }

  private *begin(): Task {
    const { state } = this.owner;
    const { host, node } = state;
    const presences = yield* node.presence.survey();
    yield* awaitIdleMap(state);
    const { map } = state;
    const layout = host.layout();
    const spares = spareNodesFor(map, [], { maps: node.maps(), presences, places: layout.places });
    const roomy = spares.filter((each) =>
      node.presence.hasSpace(each, state.allocatedBytes() ?? 0),
    );
    const move = this.isDue() ? pickZoneMove(map, roomy, layout) : null;
    if (move === null) return;
    const mirrors = [...map.mirrors, newMirror(map, move.to, spreadReason(move.from))];
    if (!(yield* swapMap(state, { mirrors }))) return;
    host.mark("volume.mirror-moved", {
      volume: map.name,
      detail: `the mirror on ${move.from} moves to ${move.to}, in another zone`,
    });
    this.owner.changed();
  }

  private *remove(node: string): Task {
    try {
      yield* commitEdit(this.owner, { kind: "remove", node, keepsQuorum: true });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error; // a later tick retries
    }
  }

  private *end(): Task {
    const { state } = this.owner;
    yield* awaitIdleMap(state);
    const mirrors = state.map.mirrors.map((row) =>
      nodeToReplace(row) === null ? row : { ...row, reason: row.isClean ? "" : NEW_MIRROR_REASON },
    );
    if (yield* swapMap(state, { mirrors })) this.owner.changed();
  }
}
