/**
 * One attachment of a mirror to an owner: applies transactions, acks each with a status, syncs
 * the journal, and performs the steps of a resync. A new attach replaces this object, so nothing
 * that was sent under an earlier link takes effect. Hot path.
 */
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { type Future, type Task, type TaskScope, until } from "../../host/task.ts";
import { END_BLOCK } from "../../wire/volume-layers.ts";
import {
  type BlockRun,
  EMPTY_BLOCKS_MAX,
  ITEMS_MAX,
  NO_BODY,
  UNKNOWN,
  type VolumeMessageOf,
} from "../../wire/volume-messages.ts";
import { type VolumeReply, volumeFailed } from "../calls.ts";
import { survivingStamp } from "../map.ts";
import { rangeText, sumsMatch } from "../runs.ts";
import {
  compareStamps,
  earlierStamp,
  laterStamp,
  NO_STAMP,
  type Stamp,
  stampText,
} from "../stamp.ts";
import type { CheckpointScheduler } from "./checkpoint-scheduler.ts";
import { SMALL_FLUSH_BYTES } from "./journal.ts";
import { findBlocks, prefetchTable } from "./queries.ts";
import type { BlockStore } from "./store.ts";
import { compareAt, kindAt, stampAt } from "./table-page.ts";

export type AckStatus = "applied" | "already" | "stale" | "badsum" | "nospace";
type AckEntry = { seq: number; count: number; status: AckStatus };
/** A batch of transactions whose journal write is pending. `applied` is the mirror's sequence number before it. */
type Unwritten = { readonly written: Future<void>; readonly entries: AckEntry[]; applied: number };
export type OpenMirror = {
  readonly store: BlockStore;
  readonly checkpoints: CheckpointScheduler;
  readonly tasks: TaskScope;
};

const STATUS_TEXT: Readonly<Record<AckStatus, string>> = {
  applied: "is written",
  already: "was applied before; nothing written",
  stale: "lost to newer blocks; nothing written",
  badsum: "refused: a checksum does not match",
  nospace: "refused: no space left",
};

export class Attachment {
  readonly owner: NodeId;
  readonly attempt: number; // the owner's number for the attach request
  readonly link: number; // a random ID, which the owner's later messages must carry
  /** Whether the attach has been answered, so that the owner knows the link. */
  isOpen = false;
  isReplaced = false; // another attach or the owner's release has ended this attachment
  /** The newest send time in the owner's messages. Acks echo it, and the owner's lease counts from it. */
  sentMs: number;
  /** Every transaction up to this one is durable. */
  durable: number;
  private readonly mirror: OpenMirror;
  /** The sequence numbers of the transactions that were applied out of order, after a gap. */
  private readonly ahead = new Set<number>();
  /** The batches whose acks wait until the kernel has their writes, oldest first. */
  private readonly unwritten: Unwritten[] = [];
  private syncTo = 0; // the newest transaction that the owner wants synced
  private isSyncing = false;
  private syncedMs: number; // when a sync last started, or nothing was left to sync
  /** The backpressure flag of the last ack. */
  private isBehind = false;
  /** The reset that begins a resync: the newest call that asked for it, and its success, or null while it runs. */
  private resetting: { call: number; isDone: boolean | null } | null = null;

  constructor(
    mirror: OpenMirror,
    owner: NodeId,
    { attempt, sentMs }: VolumeMessageOf<"volume.attach">,
  ) {
    this.mirror = mirror;
    this.owner = owner;
    mirror.store.isOwners = owner === mirror.store.host.self;
    this.attempt = attempt;
    this.sentMs = sentMs;
    this.link = mirror.store.host.random();
    this.durable = mirror.store.position.applied; // an attach is answered only after a sync
    this.syncedMs = mirror.store.host.monotonicMs();
  }

  receive(message: VolumeMessageOf<"volume.write" | "volume.sync" | "volume.ping">): void {
    this.sentMs = Math.max(this.sentMs, message.sentMs);
    if (message.kind !== "volume.ping") this.syncTo = Math.max(this.syncTo, message.syncTo);
    if (message.kind === "volume.write") this.write(message);
    const wasSyncing = this.isSyncing;
    this.syncIfDue();
    // A new sync acks when it ends. A request that is repeated during a slow one renews the lease.
    const isAckComing = message.kind === "volume.sync" && this.isSyncing && !wasSyncing;
    if (message.kind !== "volume.write" && !isAckComing) this.ack([]);
  }

  /** Applies a message's transactions. The messages that are written in one batch share an ack. */
  private write(message: VolumeMessageOf<"volume.write">): void {
    const { position, journal, host } = this.mirror.store;
    const { applied } = position;
    if (!position.isJoined) position.applied = Math.max(applied, message.cut);
    const statuses = message.runs.map((run) => ({ seq: run.seq, status: this.apply(run) }));
    const written = journal.commit();
    const last = this.unwritten.at(-1);
    const isShared =
      last?.written === written && last.entries.length + statuses.length <= ITEMS_MAX;
    const batch = isShared ? last : { written, entries: [], applied };
    for (const { seq, status } of statuses) addEntry(batch.entries, seq, status);
    if (statuses.some(({ status }) => status === "applied"))
      written.onDone(() => host.release(message));
    else host.release(message);
    if (isShared) return;
    this.unwritten.push(batch);
    this.mirror.tasks.run(
      until((done) => written.onDone(done)),
      () => {
        this.unwritten.splice(this.unwritten.indexOf(batch), 1);
        if (!this.isReplaced) this.ack(batch.entries);
      },
    );
  }

  /** Syncs if that is due, and notifies the owner as soon as backpressure ends. */
  tick(): void {
    this.syncIfDue();
    if (this.isBehind && !this.mirror.checkpoints.pressure().isBehind) this.ack([]);
  }

  /** Syncs for a waiting client, or because enough time or data has gone by. */
  private syncIfDue(): void {
    const { store, tasks } = this.mirror;
    const { journal, host } = store;
    const { applied } = store.position;
    if (this.isSyncing) return;
    const nowMs = host.monotonicMs();
    if (journal.synced === journal.end && this.durable === applied) this.syncedMs = nowMs;
    const isWanted = this.syncTo > this.durable && applied > this.durable;
    if (
      !isWanted &&
      nowMs - this.syncedMs < host.limits.syncMs &&
      journal.unsyncedBytes < host.limits.syncBytes
    )
      return;
    const isSmallFlush = isWanted && journal.unsyncedBytes <= SMALL_FLUSH_BYTES;
    this.isSyncing = true;
    this.syncedMs = nowMs;
    tasks.run(
      until((done) => journal.sync(done)),
      () => {
        this.isSyncing = false;
        this.durable = Math.max(this.durable, applied);
        if (this.isReplaced) return;
        this.ack([]);
        if (isSmallFlush) journal.writeZerosAhead();
        this.syncIfDue();
      },
    );
  }

  ack(entries: readonly AckEntry[]): void {
    const { store, checkpoints: upkeep } = this.mirror;
    const { roomBytes, isBehind, allocatedBlocks } = upkeep.pressure();
    this.isBehind = isBehind;
    store.host.send(this.owner, {
      kind: "volume.ack",
      volume: store.state.volume,
      link: this.link,
      sentMs: this.sentMs,
      applied: Math.max(this.durable, this.unwritten[0]?.applied ?? store.position.applied),
      durable: this.durable,
      roomBytes,
      isBehind,
      allocatedBlocks,
      entries,
    });
  }

  /** Writes blocks from a resync or a repair, keeping the transaction IDs with which they were first written. */
  *copy({ call, runs }: VolumeMessageOf<"volume.copy">): Task<VolumeReply> {
    const { store } = this.mirror;
    if (!runs.every((run) => this.isValid(run)))
      return volumeFailed(call, "a checksum does not match");
    const { applied } = store.position;
    const isWhole = runs.every(
      (run) => store.table.isOutdated(run) || store.put(run, "equal", applied) !== "nospace",
    );
    const written = store.journal.commit();
    this.syncIfDue();
    yield* written;
    if (this.mirror.checkpoints.pressure().isBehind) this.ack([]);
    return isWhole ? { kind: "volume.done", call } : volumeFailed(call, "no space left");
  }

  /**
   * Starts a resync. Blocks newer than `base` may be from a history that the volume abandoned, and
   * become unknown. A rewind spares those that are not, such as the copies of an earlier resync.
   * It runs once: a repeated call only asks for the result.
   */
  *reset(message: VolumeMessageOf<"volume.reset" | "volume.rewind">): Task<VolumeReply | null> {
    const { store } = this.mirror;
    const { call, base } = message;
    const lower = (stamp: Stamp): Stamp =>
      message.kind === "volume.rewind" ? survivingStamp(message, stamp) : earlierStamp(stamp, base);
    if (compareStamps(base, NO_STAMP) > 0 && compareStamps(store.table.forgottenAt, base) > 0) {
      // The next attach reports no applied transactions, so that the resync covers every block.
      store.setPosition({ isJoined: false, base: NO_STAMP, applied: 0 });
      return volumeFailed(call, "it has dropped blocks that the volume may still have");
    }
    const isFirst = this.resetting === null;
    this.resetting ??= { call, isDone: null };
    const { resetting } = this;
    resetting.call = Math.max(resetting.call, call);
    if (isFirst) {
      // Invalidate foreign blocks before marking the mirror as resyncing, after which no owner checks
      // its content.
      const mayLeave =
        message.kind === "volume.rewind" ||
        !store.position.isJoined ||
        (yield* this.demote(base, lower));
      resetting.isDone = mayLeave && (yield* this.leave(base, lower));
    }
    if (resetting.isDone === null) return null;
    return resetting.isDone
      ? { kind: "volume.done", call: resetting.call }
      : volumeFailed(resetting.call, "no space left");
  }

  /** Ends a resync: records durably that the mirror has every transaction up to `cut`. */
  *join({ call, start, cut }: VolumeMessageOf<"volume.join">): Task<VolumeReply> {
    const { store } = this.mirror;
    if (this.isReplaced) return volumeFailed(call, "it has lost its owner");
    if (!store.position.isJoined)
      store.setResynced(cut === 0 ? start : { epoch: store.position.epoch, seq: cut });
    const applied = Math.max(store.position.applied, cut);
    store.setPosition({ isJoined: true, base: start, applied });
    yield* until((done) => store.journal.sync(done));
    this.durable = Math.max(this.durable, applied);
    return { kind: "volume.done", call };
  }

  tellTrail({ call, from }: VolumeMessageOf<"volume.trail-req">): VolumeReply {
    return { kind: "volume.trail", call, ...this.mirror.store.trail.report(from) };
  }

  /** Rewinds the mirror to transaction `base` for a resync. Returns false on a full disk or a new attach. */
  private *leave(base: Stamp, lower: (stamp: Stamp) => Stamp): Task<boolean> {
    const { store } = this.mirror;
    store.setPosition({ isJoined: false, base, applied: 0 });
    store.table.beginResync(compareStamps(base, NO_STAMP) === 0);
    this.durable = 0;
    for (const batch of this.unwritten) batch.applied = 0;
    const top = laterStamp(base, lower(store.position.top));
    if (!(yield* this.demote(base, lower))) return false;
    store.setPosition({ top });
    yield* until((done) => store.journal.sync(done));
    return true;
  }

  /** Marks abandoned blocks as unknown. Returns false on a full disk, or if the attachment has ended. */
  private *demote(base: Stamp, lower: (stamp: Stamp) => Stamp): Task<boolean> {
    const { store, checkpoints: upkeep } = this.mirror;
    // An unknown block's version is reset too, or it could make the mirror refuse a good copy as older.
    const isAbandoned = (words: Uint32Array, index: number): boolean => {
      if (kindAt(words, index) === UNKNOWN) return compareAt(words, index, NO_STAMP) > 0;
      return (
        compareAt(words, index, base) > 0 &&
        compareAt(words, index, lower(stampAt(words, index))) > 0
      );
    };
    for (let block = 0; block < END_BLOCK;) {
      yield* prefetchTable(store, block, base);
      yield* store.journal.prepare(0);
      if (this.isReplaced) return false;
      const { ranges, next } = findBlocks(store, block, base, isAbandoned);
      for (const { first, count } of ranges)
        for (let done = 0; done < count; done += EMPTY_BLOCKS_MAX) {
          const run = {
            kind: UNKNOWN,
            first: first + done,
            count: Math.min(EMPTY_BLOCKS_MAX, count - done),
            ...NO_STAMP,
            body: NO_BODY,
          };
          if (store.put(run, "any", store.position.applied) !== "nospace") continue;
          store.journal.commit();
          return false;
        }
      store.journal.commit();
      block = next;
      yield* sleep(store.host, upkeep.pressure().isBehind ? store.host.limits.tickMs : 0, "demote");
      if (this.isReplaced) return false;
    }
    return true;
  }

  private isValid(run: BlockRun): boolean {
    const { store } = this.mirror;
    return run.first + run.count <= END_BLOCK && sumsMatch(store.state.volume, run);
  }

  private apply(run: BlockRun): AckStatus {
    const status = this.fence(run);
    const { host } = this.mirror.store;
    if (status !== "applied" || host.isTracing)
      host.mark(
        `volume.${status}`,
        `transaction ${stampText(run)} ${rangeText(run)} ${STATUS_TEXT[status]}`,
      );
    return status;
  }

  private fence(run: BlockRun): AckStatus {
    const { ahead } = this;
    const { store } = this.mirror;
    const before = store.position.applied;
    if (!this.isValid(run)) return "badsum";
    if (run.seq <= before || (ahead.size > 0 && ahead.has(run.seq))) return "already";
    let applied = before;
    if (run.seq === before + 1)
      for (applied++; ahead.size > 0 && ahead.has(applied + 1);) applied++;
    const status = store.put(run, "newer", applied);
    if (status === "nospace") return status;
    if (applied === before) ahead.add(run.seq);
    for (let seq = run.seq + 1; seq <= applied; seq++) ahead.delete(seq);
    return status;
  }
}

function addEntry(entries: AckEntry[], seq: number, status: AckStatus): void {
  const last = entries[entries.length - 1];
  if (last?.status === status && last.seq + last.count === seq) last.count++;
  else entries.push({ seq, count: 1, status });
}
