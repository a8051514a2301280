/**
 * Re-replication and scrub on one node. There is no job queue: each node reads the chunk rows of its
 * own replica, and copies what it should hold. A new copy is made durable first and listed after.
 * A damaged copy is replaced in place, block by block, from whichever holder has that block intact.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { eachOf, Lock, type Task } from "../../host/task.ts";
import { isAboveFloor } from "../metadata/change.ts";
import type { Row, Rows } from "../metadata/rows.ts";
import {
  type Chunk,
  type ChunkId,
  chunkName,
  chunkRow,
  keyParts,
  prefixes,
  rowKeys,
} from "../metadata/schema.ts";
import type { Depth } from "./lane.ts";
import type { Placement } from "./placement.ts";
import { commit, type S3Ports, scanPages } from "./ports.ts";
import type { Sessions } from "./sessions.ts";
import type { ChunkStore } from "./store.ts";

/** Chunks that are copied at the same time. */
const COPY_WIDTH = 8;
/** Further failed copies are not remembered. Each pass finds them again. */
const UNRESTORED_MAX = 10_000;

export type RepairReport = {
  /** Chunks that this node is listed for, and their size. */
  chunks: number;
  bytes: number;
  /** Its copies that were damaged or missing, and how many of them were replaced. */
  damaged: number;
  repaired: number;
  /** Copies that it added to chunks with too few. */
  copied: number;
  /** Repairs and copies that did not succeed. */
  failed: number;
};

export const emptyRepair = (): RepairReport => ({
  chunks: 0,
  bytes: 0,
  damaged: 0,
  repaired: 0,
  copied: 0,
  failed: 0,
});

export class Repairer {
  /** Held while chunks are copied or deleted, so that the collector never races a copy. */
  readonly lock = new Lock();
  private readonly ports: S3Ports;
  private readonly placement: Placement;
  private readonly sessions: Sessions;
  private readonly store: ChunkStore;
  /** Copies that this node should have and could not make. True: no holder has an intact one. */
  private readonly unrestored = new Map<ChunkId, boolean>();
  /** Of the newest `placed` command that this process sent. */
  private lastGuard: ChunkId | null = null;

  constructor(ports: S3Ports, placement: Placement, sessions: Sessions, store: ChunkStore) {
    this.ports = ports;
    this.placement = placement;
    this.sessions = sessions;
    this.store = store;
  }

  /**
   * Whether a `placed` command of this node could still be committed after the state in `rows`.
   * While one could, an unlisted copy must stay: the command would list a copy that is gone.
   */
  mayStillPlace(rows: Rows): boolean {
    const boot = this.sessions.bootNumber;
    if (boot === null || !rows.has(rowKeys.boot(boot))) return true;
    return this.lastGuard !== null && isAboveFloor(rows, this.lastGuard);
  }

  /** The chunks that this node failed to copy: those that are lost, or else the others. */
  failures(isLost: boolean): ChunkId[] {
    return [...this.unrestored].filter(([, lost]) => lost === isLost).map(([id]) => id);
  }

  /** Takes up the damage that earlier processes found. The pass after a start checks only sizes. */
  *recall(): Task {
    for (const id of yield* this.store.lane.call("markedDamaged")) {
      this.unrestored.set(id, false);
      this.store.suspect(id);
    }
  }

  /** Forgets the failed copies of deleted chunks. With `report`, tries the others again. */
  *review(report: RepairReport | null): Task<void> {
    for (const id of [...this.unrestored.keys()])
      if (this.chunkOf(id) === null) this.forget(id);
      else if (report !== null) yield* this.visitChunk(id, report, { reads: true });
  }

  /** Adds the copies that PUTs could not make. */
  *payOwed(report: RepairReport): Task<void> {
    yield* scanPages(this.ports, prefixes.owed, (page) => this.visit(page, report, null));
  }

  /** Checks the copies that readers reported. */
  *checkSuspects(report: RepairReport): Task<void> {
    for (const id of [...this.store.suspects]) {
      yield* this.visitChunk(id, report, { reads: true });
      yield* this.standIn(id, report);
      this.store.suspects.delete(id);
    }
  }

  /** A holder that has no room to restore its copy reports the chunk to a node that could take its place. */
  private *standIn(id: ChunkId, report: RepairReport): Task<void> {
    const { ports } = this;
    const holders = this.chunkOf(id)?.holders ?? [];
    for (const node of holders.includes(ports.self) ? [] : holders) {
      const answer = yield* ports.call(node, { kind: "chunk.read", id, index: 0 });
      if (answer.kind === "chunk.block" && answer.block === null)
        return yield* this.lock.hold(this.restore(id, report, true, node));
    }
  }

  private askStandIn({ id, holders }: Chunk): void {
    const { ports, placement } = this;
    const others = holders.filter((node) => node !== ports.self);
    const other = placement.order(id, others).find((node) => node !== ports.self);
    if (other !== undefined && holders.includes(ports.self))
      ports.call(other, { kind: "chunk.suspect", id });
  }

  /** Walks all chunks: replaces this node's bad copies, and copies those of lost nodes. */
  *pass(report: RepairReport, depth: Depth): Task<void> {
    yield* scanPages(this.ports, prefixes.chunk, (page) => this.visit(page, report, depth));
  }

  /** The same for the chunks that are listed on one node, whose copies are about to go. */
  *passOver(node: NodeId, report: RepairReport): Task<void> {
    const isListed = ({ value }: Row): boolean => chunkRow.decode(value).holders.includes(node);
    yield* scanPages(this.ports, prefixes.chunk, (page) =>
      this.visit(page.filter(isListed), report, { reads: false }),
    );
  }

  /**
   * Copies a chunk to this node, in the place of a holder where it does not belong. Returns false if
   * that failed, or if another node took that place first.
   */
  *takeOver(id: ChunkId, report: RepairReport): Task<boolean> {
    yield* this.lock.hold(this.restore(id, report, true));
    return this.chunkOf(id)?.holders.includes(this.ports.self) ?? true;
  }

  private visit(page: readonly Row[], report: RepairReport, depth: Depth | null): Task<void> {
    const width = depth?.bytesPerMs === undefined ? COPY_WIDTH : 1;
    const ids = page.map(({ key }) => keyParts.chunk(key));
    return this.visitAll(ids, width, report, depth);
  }

  private *visitChunk(id: ChunkId, report: RepairReport, depth: Depth): Task<void> {
    yield* this.visitAll([id], 1, report, depth);
  }

  private *visitAll(
    ids: readonly ChunkId[],
    width: number,
    report: RepairReport,
    depth: Depth | null,
  ): Task<void> {
    const wanted: ChunkId[] = [];
    yield* eachOf(ids, width, (id) => this.examine(id, report, depth, wanted));
    if (wanted.length > 0)
      yield* this.lock.hold(eachOf(wanted, COPY_WIDTH, (id) => this.restore(id, report)));
  }

  private *examine(
    id: ChunkId,
    report: RepairReport,
    depth: Depth | null,
    wanted: ChunkId[],
  ): Task<void> {
    const chunk = this.chunkOf(id);
    if (chunk === null) return;
    if (!chunk.holders.includes(this.ports.self)) {
      if (this.shouldCopy(chunk)) wanted.push(id);
      else this.forget(id);
      return;
    }
    if (depth === null) return;
    report.chunks++;
    report.bytes += chunk.size;
    if ((yield* this.store.isWhole(chunk, depth)) || this.chunkOf(id) === null) {
      if (depth.reads) this.forget(id);
      return;
    }
    report.damaged++;
    this.ports.mark("table.bad-copy", `the copy of ${chunkName(id)} is damaged or missing`);
    wanted.push(id);
  }

  private chunkOf(id: ChunkId): Chunk | null {
    const row = this.ports.read((rows) => rows.get(rowKeys.chunk(id), chunkRow));
    return row && { id, ...row };
  }

  /** Whether the chunk lacks copies, and this node is among the best places for them. */
  private shouldCopy({ id, holders }: Chunk): boolean {
    const { placement, ports } = this;
    const lacking = placement.copyCount - holders.filter((node) => placement.counts(node)).length;
    if (lacking <= 0) return false;
    return placement.order(id, holders).slice(0, lacking).includes(ports.self);
  }

  private *restore(
    id: ChunkId,
    report: RepairReport,
    isMove = false,
    lacking?: NodeId,
  ): Task<void> {
    const { ports } = this;
    const chunk = this.chunkOf(id);
    if (chunk === null) return;
    try {
      if (chunk.holders.includes(ports.self)) {
        if (isMove) return;
        yield* this.copy(chunk);
        this.forget(id);
        report.repaired++;
        ports.mark("table.repaired", `the copy of ${chunkName(id)} is replaced`);
        return;
      }
      if (yield* this.store.isWhole(chunk, { reads: true })) yield* this.store.adopt(chunk);
      else yield* this.copy(chunk);
      yield* this.list(chunk, isMove, lacking);
      this.forget(id);
      report.copied++;
      ports.mark("table.copied", `${chunkName(id)} has a new copy here`);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      report.failed++;
      if (error.code === "CHUNK_FULL") this.askStandIn(chunk);
      if (!isMove) yield* this.remember(chunk, error.code === "CHUNK_UNREADABLE");
      ports.mark("table.repair-failed", error.message);
    }
  }

  private *remember({ id, holders }: Chunk, isLost: boolean): Task<void> {
    const isNew = !this.unrestored.has(id);
    if (isNew && this.unrestored.size >= UNRESTORED_MAX) return;
    this.unrestored.set(id, isLost);
    if (isNew && holders.includes(this.ports.self)) yield* this.store.lane.call("markDamaged", id);
  }

  private forget(id: ChunkId): void {
    // A mark that stays costs one more check after the next start.
    if (this.unrestored.delete(id)) this.store.lane.call("unmarkDamaged", id);
  }

  private *copy(chunk: Chunk): Task<void> {
    const { ports, placement } = this;
    // This node's own copy comes last: it may have the only intact version of some block.
    const isOther = (node: NodeId): boolean =>
      node !== ports.self && ports.members().includes(node);
    const others = placement.sources(chunk.holders.filter(isOther));
    const sources = chunk.holders.includes(ports.self) ? [...others, ports.self] : others;
    yield* this.store.copy(chunk, sources);
  }

  private *list({ id, holders }: Chunk, isMove: boolean, lacking?: NodeId): Task<void> {
    const guard = yield* this.sessions.open();
    this.lastGuard = guard;
    const { placement } = this;
    const gone = holders.filter((node) => node === lacking || placement.isGone(node));
    const leaving = holders.filter((node) => !placement.staying().includes(node));
    const spare = isMove ? placement.displaced(id, holders) : leaving;
    // A copy that can still be read is given up last.
    const replaces = gone.length > 0 ? gone : spare;
    const node = this.ports.self;
    yield* this.sessions.commit(
      guard,
      commit(this.ports, { kind: "placed", guard, chunk: id, node, replaces }),
    );
  }
}
