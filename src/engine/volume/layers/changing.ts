/**
 * The steps that every change of a volume's tree is made of, at its owner. Each throws
 * VOLUME_SUSPENDED if it cannot be done now.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import type { LayerTree } from "../../wire/volume-layers.ts";
import type { IoDone, IoError } from "../disk.ts";
import type { Gateways } from "../owner/clients/gateways.ts";
import type { OwnerReads } from "../owner/reads.ts";
import type { OwnerState } from "../owner/state.ts";
import { awaitIdleMap, swapMap } from "../owner/swap.ts";
import type { WindowShare } from "../owner/window.ts";
import type { OwnerWrites } from "../owner/writes.ts";
import type { Stamp } from "../stamp.ts";
import { finalSnapshotId } from "./identity.ts";
import { snapshotOf, treeOf, updateTree, withUsedId } from "./tree.ts";
import type { LayerViews } from "./views.ts";

/** The parts of a volume's owner that are needed to change its tree of snapshot layers. */
export type OwnerParts = {
  readonly state: OwnerState;
  readonly reads: OwnerReads;
  readonly views: LayerViews;
  readonly writes: OwnerWrites;
  readonly gateways: Gateways;
  readonly cleanup: { readonly mover: { readonly share: WindowShare } };
  flush(done: IoDone): void;
  changed(): void;
};

export const POLL_MS = 2;

export const suspendedError = (why: string): EngineError =>
  new EngineError("VOLUME_SUSPENDED", why);

export function requireReply<T>(result: T | null): T {
  if (result === null) throw suspendedError("no clean mirror answers");
  return result;
}

/** Commits a change to a volume's layer tree. `change` gets the current tree and the newest transaction. */
export function* commitTree(
  owner: OwnerParts,
  change: (tree: LayerTree, newest: Stamp) => LayerTree,
): Task {
  const { state } = owner;
  yield* awaitIdleMap(state);
  const before = treeOf(state.map);
  const tree = change(before, { epoch: state.epoch, seq: state.window.newest });
  if (tree === before) return;
  if (!(yield* swapMap(state, { tree, flushed: state.stampOf(state.flushed) })))
    throw suspendedError("its owner has changed");
  owner.changed();
}

/** Makes all transactions so far durable, together with the mirrors' copy of the layer tree. */
export function* flushAll(owner: OwnerParts, repeatsRecord = false): Task {
  const { state, writes, cleanup } = owner;
  const { host } = state;
  const untilMs = host.monotonicMs() + host.limits.requestMs;
  while (!writes.record(cleanup.mover.share, repeatsRecord)) {
    if (host.monotonicMs() >= untilMs) throw suspendedError("its mirrors take no writes");
    yield* sleep(host, POLL_MS, "layers");
  }
  const error = yield* until<IoError | null>((done) => owner.flush(done));
  if (error !== null) throw suspendedError(`a flush failed with ${error}`);
}

/**
 * Flushes a snapshot's layer, which gets no more writes, and only then assigns its permanent ID: an
 * earlier copy of the cluster may complete the snapshot with other content.
 */
export function* completeSnapshot(owner: OwnerParts, id: number): Task {
  const { state } = owner;
  if (snapshotOf(state.map, id)?.isReady !== false) return;
  yield* flushAll(owner);
  yield* commitTree(owner, (tree) => {
    const found = tree.snapshots.find((each) => each.id === id && !each.isReady);
    if (found === undefined) return tree;
    state.host.mark("volume.snapshot", `${state.map.name}: the snapshot ${found.name} is durable`);
    const ready = { ...found, id: finalSnapshotId(found, state.host.random()), isReady: true };
    return updateTree(withUsedId(tree, id), {
      snapshots: tree.snapshots.map((each) => (each === found ? ready : each)),
    });
  });
}
