/**
 * Reads a snapshot from any node. It never changes, so each read is one call to the volume's owner,
 * which is repeated through a takeover.
 */
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { type Task, TaskScope } from "../../host/task.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import type { VolumeCalls, VolumeReply, VolumeRpc } from "../calls.ts";
import type { Disk } from "../disk.ts";
import type { VolumeHost } from "../host.ts";
import type { BlockRange, Extent } from "../runs.ts";
import type { SnapshotPoint } from "./descent.ts";
import { isScheduledId } from "./identity.ts";

/** How often an open export of a scheduled snapshot tells the owner that it still has a reader. */
const KEEP_OPEN_MS = 5_000;

export type SnapshotReader = {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  mapOf(volume: number): VolumeMap | undefined;
  refresh(): void;
};
/** A range of a snapshot. Snapshot 0 is the live volume, which only `requestExtents` accepts. */
export type SnapshotRange = {
  readonly volume: number;
  readonly snapshot: number;
  readonly range: BlockRange;
};
/** The base of a diff: a snapshot's ID, or a position in history that outlives its snapshot. */
export type DiffBase = number | SnapshotPoint;

/** The number of volumes that a read of this one may pass through: itself, and those that it was cloned from. */
export function lineageLength(
  node: Pick<SnapshotReader, "mapOf">,
  map: VolumeMap | undefined,
): number {
  let length = 0;
  for (let each = map; each !== undefined; length++)
    each = node.mapOf(each.tree?.origin?.volume ?? 0);
  return length;
}

function* callOwner(
  node: SnapshotReader,
  volume: number,
  call: VolumeRpc,
): Task<VolumeReply | null> {
  const { host, calls } = node;
  const { requestMs, leaseMs, tickMs } = host.limits;
  const startMs = host.monotonicMs();
  function* ask(owner: NodeId): Task<VolumeReply | undefined> {
    const spentMs = host.monotonicMs() - startMs;
    if (node.mapOf(volume)?.owner !== owner || spentMs >= requestMs) return undefined;
    // The timeout starts short, for a hung owner, and grows with each try, for a slow disk.
    return yield* calls.reply(owner, call, Math.max(leaseMs, spentMs));
  }
  function* askInTurn(owner: NodeId): Task<VolumeReply | undefined> {
    if (call.kind !== "volume.snapshot-read" || owner === host.self) return yield* ask(owner);
    const queue = calls.queueOf(owner, lineageLength(node, node.mapOf(volume)));
    return yield* yield* queue.start(call.count * BLOCK_BYTES, ask(owner));
  }
  for (let spentMs = 0; spentMs < requestMs; spentMs = host.monotonicMs() - startMs) {
    const owner = node.mapOf(volume)?.owner as NodeId | undefined;
    if (owner === undefined && spentMs >= leaseMs) break;
    const reply = owner && (yield* askInTurn(owner));
    if (reply !== undefined && reply.kind !== "volume.failed") return reply;
    node.refresh();
    yield* sleep(host, tickMs, "snapshot");
  }
  return null;
}

/** Reads at most 256 blocks. Returns false if they cannot be read, or the snapshot was deleted. */
export function* readSnapshot(
  node: SnapshotReader,
  { volume, snapshot, range }: SnapshotRange,
  target: Uint8Array,
  at: number,
): Task<boolean> {
  const { first, count } = range;
  const call = { kind: "volume.snapshot-read", volume, snapshot, first, count } as const;
  const reply = yield* callOwner(node, volume, call);
  if (reply?.kind !== "volume.blocks" || reply.data.length === 0) return false;
  target.set(reply.data, at);
  return true;
}

/** Asks the owner for a range's block status, or with `since` for its changes. May cover less than the range. */
export function* requestExtents(
  node: SnapshotReader,
  { volume, snapshot, range }: SnapshotRange,
  since: DiffBase | null = null,
): Task<readonly Extent[] | null> {
  const { first, count } = range;
  const json = JSON.stringify({ kind: "extents", snapshot, since, first, count });
  const { host } = node;
  const untilMs = host.monotonicMs() + host.limits.requestMs;
  while (host.monotonicMs() < untilMs) {
    const reply = yield* callOwner(node, volume, { kind: "volume.command", volume, json });
    if (reply?.kind !== "volume.result") break;
    const response = JSON.parse(reply.json) as { value?: { extents: Extent[] }; code?: string }; // trusted: a member sent it
    if (response.code !== "VOLUME_SUSPENDED") return response.value?.extents ?? null;
    yield* sleep(host, host.limits.tickMs, "snapshot");
  }
  return null;
}

/** The read-only export `VOLUME:SNAPSHOT`. Until it is closed, no schedule deletes the snapshot. */
export function snapshotDisk(node: SnapshotReader, volume: number, snapshot: number): Disk {
  const tasks = new TaskScope();
  const { host } = node;
  /** Retries a read through an outage. A failure before the timeout is not an outage. */
  function* retryThroughOutage<T>(ask: () => Task<T>): Task<T> {
    for (;;) {
      const untilMs = host.monotonicMs() + host.limits.requestMs;
      const result = yield* ask();
      if (result || host.limits.onOutage === "error" || host.monotonicMs() < untilMs) return result;
    }
  }
  function* keepOpen(): Task {
    for (;;) {
      yield* requestExtents(node, { volume, snapshot, range: { first: 0, count: 1 } });
      yield* sleep(host, KEEP_OPEN_MS, "snapshot");
    }
  }
  if (isScheduledId(snapshot)) tasks.run(keepOpen());
  return {
    read: (range, target, at, done) =>
      tasks.run(
        retryThroughOutage(() => readSnapshot(node, { volume, snapshot, range }, target, at)),
        (isRead) => done(isRead ? null : "EIO"),
      ),
    extents: (range, done) =>
      tasks.run(
        retryThroughOutage(() => requestExtents(node, { volume, snapshot, range })),
        done,
      ),
    write({ done }) {
      done("EPERM");
      return true;
    },
    flush: (done) => done(null),
    close: () => tasks.stop(),
  };
}
