/**
 * The operator commands about snapshots that a volume's owner carries out, and its answers to those
 * who read one. A command that is repeated after a takeover changes nothing more.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { SNAPSHOTS_MAX, type Snapshot } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  DATA,
  DATA_BLOCKS_MAX,
  NO_BODY,
  type VolumeMessageOf,
} from "../../wire/volume-messages.ts";
import { volumeFailed } from "../calls.ts";
import type { VolumeHost } from "../host.ts";
import type { OwnerState } from "../owner/state.ts";
import type { BlockRange, Extent } from "../runs.ts";
import { laterStamp } from "../stamp.ts";
import {
  commitTree,
  completeSnapshot,
  flushAll,
  type OwnerParts,
  requireReply,
  suspendedError,
} from "./changing.ts";
import type { LayerCleanup } from "./cleanup.ts";
import { descendsFrom, isCloneBaseIntact, wasRecovered } from "./descent.ts";
import { isBackupSnapshot } from "./identity.ts";
import type { LayerRef } from "./locate.ts";
import type { DiffBase } from "./snapshot-disk.ts";
import {
  chainOf,
  childrenOf,
  clonesOf,
  readySnapshots,
  snapshotOf,
  treeOf,
  updateTree,
  withHead,
  withUsedId,
} from "./tree.ts";
import { CHANGED, REGION_BLOCKS } from "./views.ts";

/** A snapshot is dated now, unless a restore gives its time. */
type SnapshotCommand = { readonly kind: "snapshot"; readonly takenMs?: number } & Pick<
  Snapshot,
  "id" | "name"
>;

export type LayerCommand =
  | SnapshotCommand
  | { readonly kind: "forget"; readonly id: number }
  | { readonly kind: "rollback"; readonly id: number; readonly branch: number }
  | { readonly kind: "backup-snapshots" }
  | { readonly kind: "flatten" }
  /** Counts one region of the space that only this snapshot holds. */
  | { readonly kind: "held"; readonly id: number; readonly first: number }
  | ({
      readonly kind: "extents";
      readonly snapshot: number;
      readonly since: DiffBase | null;
    } & BlockRange);

/** The parts of a volume's owner that carry out these commands. */
export type LayerOwner = OwnerParts & {
  readonly cleanup: LayerCleanup;
  readonly scheduler: { noteRead(id: number): void };
};

/** How long to wait for the owner to notice that a client has just disconnected. */
const LEAVE_MS = 500;

/** How many snapshots backups may add to a volume that has reached its snapshot limit. */
const SURPLUS_MAX = 8;

export type UniqueBlocks = { readonly blocks: number; readonly next: number };

/** Runs a snapshot command. Throws NOT_FOUND, VOLUME_EXISTS, VOLUME_CONFLICT, or the retryable VOLUME_SUSPENDED. */
export function* runLayerCommand(owner: LayerOwner, command: LayerCommand): Task<object> {
  if (owner.state.phase !== "active") throw suspendedError("it has no active owner yet");
  if (command.kind === "extents") return { extents: yield* extents(owner, command) };
  if (command.kind === "held") return yield* countHeld(owner, command.id, command.first);
  if (command.kind === "backup-snapshots")
    return { snapshots: readySnapshots(owner.state.map).filter(isBackupSnapshot) };
  // Acknowledged writes that the previous owner lost must be replayed first.
  if (!owner.gateways.sessions.isOpen || !owner.state.isServing())
    throw suspendedError("it is not serving");
  if (command.kind === "flatten") return yield* owner.cleanup.flattening.request();
  if (command.kind === "snapshot") yield* takeSnapshot(owner, command);
  else if (command.kind === "forget") yield* forget(owner, command.id);
  else yield* rollBack(owner, command.id, command.branch);
  yield* flushAll(owner);
  owner.cleanup.wake();
  return {};
}

function readySnapshot({ state: { map } }: LayerOwner, id: number): Snapshot {
  const found = snapshotOf(map, id);
  if (found?.isReady === true) return found;
  throw new EngineError("NOT_FOUND", `the snapshot of ${map.name} was deleted`);
}

/** Whether another snapshot fits the limit. A backup's snapshot need not be stored or counted, unless it is cloned. */
function hasPlaceFor(name: string, { map, node }: OwnerState): boolean {
  const { snapshots } = treeOf(map);
  if (snapshots.length < SNAPSHOTS_MAX) return true;
  const ofBackups = snapshots.filter(isBackupSnapshot);
  if (snapshots.length >= SNAPSHOTS_MAX + SURPLUS_MAX) return false;
  if (isBackupSnapshot({ name })) return true;
  const isCloned = ({ id }: Snapshot): boolean => clonesOf(node.maps(), map.id, id).length > 0;
  return snapshots.length - ofBackups.length < SNAPSHOTS_MAX && !ofBackups.some(isCloned);
}

/** Takes a snapshot without pausing clients. Their writes go to the old head until the owner learns of the new one. */
function* takeSnapshot(owner: LayerOwner, command: SnapshotCommand): Task {
  const { state } = owner;
  const { id, name } = command;
  yield* commitTree(owner, (tree, stamp) => {
    const { map, host } = state;
    const { snapshots, head: layer, branch } = tree;
    if (snapshotOf(map, id) !== undefined || tree.spent.includes(id)) return tree;
    if (snapshots.some((each) => each.name === name))
      throw new EngineError("VOLUME_EXISTS", `${map.name} has a snapshot named ${name} already`);
    if (!hasPlaceFor(name, state))
      throw new EngineError(
        "VOLUME_CONFLICT",
        `${map.name} has ${SNAPSHOTS_MAX} snapshots, the most that a volume can have; delete one`,
      );
    const { sizeBytes } = map;
    const takenMs = command.takenMs ?? Math.floor(host.timeMs());
    const snapshot = { id, name, layer, sizeBytes, takenMs, isReady: false, branch, stamp };
    return withHead({ ...tree, snapshots: [...snapshots, snapshot] }, layer, stamp);
  });
  yield* completeSnapshot(owner, id);
}

function* forget(owner: LayerOwner, id: number): Task {
  const { state } = owner;
  yield* commitTree(owner, (tree) => {
    const { map, node, host } = state;
    const found = snapshotOf(map, id);
    const clones = clonesOf(node.maps(), map.id, id);
    if (found === undefined) return tree;
    if (clones.length > 0)
      throw new EngineError(
        "VOLUME_CONFLICT",
        `${map.name}:${found.name} has clones; flatten or delete them first: ${clones.join(", ")}`,
      );
    host.mark("volume.snapshot-deleted", `${map.name}: deletes the snapshot ${found.name}`);
    return updateTree(withUsedId(tree, id), {
      snapshots: tree.snapshots.filter((each) => each !== found),
    });
  });
}

function* rollBack(owner: LayerOwner, id: number, branch: number): Task {
  const { state, gateways } = owner;
  if (treeOf(state.map).spent.includes(branch)) return;
  const { name } = readySnapshot(owner, id);
  owner.scheduler.noteRead(id);
  const untilMs = state.host.monotonicMs() + LEAVE_MS;
  while (state.shares.size > 0 && state.host.monotonicMs() < untilMs)
    yield* sleep(state.host, state.host.limits.tickMs, "layers");
  if (!gateways.sessions.isOpen) throw suspendedError("it is not serving");
  const clients = Array.from(state.shares, ({ client }) => client.id);
  if (clients.length > 0)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${state.map.name} is open, by ${clients.slice(0, 8).join(", ")}; disconnect its clients first`,
    );
  gateways.pauseCount++;
  try {
    // A client whose node is cut off must not go on writing, as if nothing had happened.
    yield* flushAll(owner, true);
    gateways.supersede();
    yield* commitTree(owner, (tree, newest) =>
      tree.spent.includes(branch)
        ? tree
        : { ...withHead(withUsedId(tree, branch), readySnapshot(owner, id).layer, newest), branch },
    );
    state.host.mark("volume.rolled-back", `${state.map.name}: is back at the snapshot ${name}`);
  } finally {
    gateways.pauseCount--;
  }
}

/** Counts, in one region, the data blocks that deleting a snapshot would free. */
function* countHeld(owner: LayerOwner, id: number, from: number): Task<UniqueBlocks> {
  const { views, state } = owner;
  const tree = treeOf(state.map);
  const { layer: top, sizeBytes } = readySnapshot(owner, id);
  const [layer] = chainOf(tree, top);
  const children = childrenOf(tree, layer);
  const end = sizeBytes / BLOCK_BYTES;
  const rest = { first: from, count: end - from };
  const first = requireReply(yield* views.firstHeld([children[0] ?? layer], rest));
  const range = { first, count: Math.min(REGION_BLOCKS, end - first) };
  const isHeld = new Uint8Array(range.count).fill(1);
  for (const each of range.count === 0 ? [] : [layer, ...children])
    for (const piece of requireReply(yield* views.locate([each], range)))
      if (each === layer ? piece.kind !== DATA : piece.layer === null)
        isHeld.fill(0, piece.first - first, piece.first - first + piece.count);
  return { blocks: isHeld.reduce((sum, one) => sum + one, 0), next: first + range.count };
}

function* extents(
  owner: LayerOwner,
  { snapshot, since, first, count }: Extract<LayerCommand, { kind: "extents" }>,
): Task<readonly Extent[]> {
  const { views, state } = owner;
  const tree = treeOf(state.map);
  const shown = snapshot === 0 ? null : readySnapshot(owner, snapshot);
  owner.scheduler.noteRead(snapshot);
  if (typeof since === "number") owner.scheduler.noteRead(since);
  const chain = chainOf(tree, shown?.layer ?? tree.head);
  const range = { first, count };
  if (since === null) return requireReply(yield* views.extentsThrough(chain, range));
  const isComparable =
    typeof since === "number"
      ? !wasRecovered(readySnapshot(owner, since))
      : shown !== null && descendsFrom(shown, since);
  if (!isComparable || !isCloneBaseIntact(state.node, state.map)) return [{ kind: CHANGED, count }];
  const layers =
    typeof since === "number"
      ? difference(chain, chainOf(tree, readySnapshot(owner, since).layer))
      : chain.map(({ area, born }) => ({ area, born: laterStamp(born, since.stamp) }));
  const found = requireReply(yield* views.changesIn(layers, range));
  if (shown === null && !state.hasLease()) throw suspendedError("it is not serving");
  return found;
}

const difference = (a: readonly LayerRef[], b: readonly LayerRef[]): LayerRef[] => [
  ...a.filter((layer) => !b.includes(layer)),
  ...b.filter((layer) => !a.includes(layer)),
];

export function answerSnapshotRead(
  host: VolumeHost,
  owner: LayerOwner | undefined,
  from: NodeId,
  { call, snapshot, first, count }: VolumeMessageOf<"volume.snapshot-read">,
): void {
  if (owner?.state.phase !== "active") {
    host.send(from, volumeFailed(call, `${host.self} does not own the volume now`));
    return;
  }
  const { map, tasks } = owner.state;
  const found = snapshotOf(map, snapshot);
  const range = { first, count };
  const reply = (data: Uint8Array): void => host.send(from, { kind: "volume.blocks", call, data });
  if (found?.isReady !== true || count > DATA_BLOCKS_MAX) {
    reply(NO_BODY);
    return;
  }
  owner.scheduler.noteRead(snapshot);
  const data = new Uint8Array(count * BLOCK_BYTES);
  const reading = owner.views.readThrough(chainOf(treeOf(map), found.layer), range, data, 0);
  tasks.run(reading, (error) => reply(error === null ? data : NO_BODY));
}
