/**
 * A node's S3 data path (docs/design/s3.md). Any node takes a PUT, streams its body as an immutable
 * chunk to up to three chunk stores, or as shards to up to six, and forwards only the metadata to the Paxos leader. A failed
 * PUT leaves garbage, which each store collects by itself. It follows the forward-to-master design
 * of tabled, the S3 service of Project Hail. These rules always hold:
 *
 * - A copy or a shard is durable before a command lists its node as a holder of the chunk.
 * - A chunk is live exactly while it has a row in the metadata. Its ID is never used again.
 * - A chunk without a row never gets one once its writer's commit floor has passed it
 *   (chunk-ids.ts).
 * - The collector deletes only a copy that is not listed, and that no command in flight can list.
 *   No clock or timeout decides that (garbage/collector.ts).
 * - A block is verified when a store receives it, and again before a reader hands it on.
 *
 * This class is the main thread's part: it decides where chunks go, commits them, and directs the
 * background work. The real node and the simulator both run it. A cluster that has never used S3
 * commits nothing and sends nothing from here.
 */

import type { OwedWork } from "../../base/backlog.ts";
import { EngineError, unlessFailed, withoutSubject } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { PERIODIC_PREFIX, waitAtMost } from "../../host/host.ts";
import { Future, spawn, spawnQueued, type Task } from "../../host/task.ts";
import type { LogAccess } from "../../http/access.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import { ChunkIdAllocator } from "../chunks/chunk-ids.ts";
import { AgreedClock } from "../chunks/clock.ts";
import { DeclaredAccess } from "../chunks/declared.ts";
import { type ChunkRouter, readBarrier, type S3Deps } from "../chunks/deps.ts";
import {
  ChunkCollector,
  type CollectOptions,
  type CollectReport,
  type CollectSchedule,
  emptyGcReport,
} from "../chunks/garbage/collector.ts";
import { type ExpiryReport, runExpiry } from "../chunks/garbage/expiry.ts";
import { ExpiryThrottle } from "../chunks/garbage/expiry-throttle.ts";
import { locateChunk } from "../chunks/locate.ts";
import { PendingWrite } from "../chunks/pending.ts";
import { Placement } from "../chunks/placement.ts";
import { countNodeChunks, type HolderCensus } from "../chunks/repair/census.ts";
import { MissingCopyCheck } from "../chunks/repair/check.ts";
import { Converter } from "../chunks/repair/converter.ts";
import { findLostObjects } from "../chunks/repair/lost.ts";
import { owedRepairs } from "../chunks/repair/owed.ts";
import { Rebalancer } from "../chunks/repair/rebalance.ts";
import { newRepairReport, Repairer, type RepairReport } from "../chunks/repair/repair.ts";
import { ChunkScrubber } from "../chunks/repair/scrubber.ts";
import { ReplicaBackfill } from "../chunks/repair/under-replicated.ts";
import { DiskMigrator } from "../chunks/storage/migrate.ts";
import { ChunkStore, type ChunkWorkers } from "../chunks/storage/store.ts";
import { ChunkMover } from "../chunks/transfer/mover.ts";
import { ManifestCache } from "../chunks/transfer/reader.ts";
import { FormatUpgrader } from "../chunks/upgrade.ts";
import { FEED_TURN_MS, FeedWorker } from "../feed/worker.ts";
import type { S3Command } from "../metadata/commands.ts";
import { isS3Used } from "../metadata/format.ts";
import { nodesOf } from "../metadata/layout.ts";
import { type ChunkId, keyRow, rowKeys } from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import { rightsChangedBy } from "./rights-changes.ts";

const PROBE_DOWN_MS = 1_000;
const PROBE_ALL_MS = 15_000;
const DEDICATE_MS = 1_000;
const WITHDRAW_AFTER_MS = 5_000;
const REPAIR_MS = 2_000;
const REBALANCE_MS = 5_000;
const SCRUB_CHECK_MS = 10_000;
const FLOOR_MS = 60_000;
const COLLECT_MS = 600_000;
/** The period of collections on a node that is short of space, and its grace period. */
const EARLY_COLLECT_MS = 2_000;
const EARLY_GRACE_MS = 4_000;
/** A restart forgets the holds of backups. Each renews its hold within this time, before which no round may date garbage. */
const HOLDS_RENEWED_MS = 15_000;
const EXPIRE_MS = 600_000;

type PeriodMs = number | (() => number);

export class S3Node {
  logAccess: LogAccess = () => {};
  readonly deps: S3Deps;
  readonly store: ChunkStore;
  readonly placement: Placement;
  readonly chunkIds: ChunkIdAllocator;
  readonly collector: ChunkCollector;
  readonly upgrader: FormatUpgrader;
  readonly declared: DeclaredAccess;
  readonly clock: AgreedClock;
  readonly feed: FeedWorker;
  readonly manifests = new ManifestCache();
  /** The report of the newest garbage collection, or null before the first. */
  lastCollect: CollectReport | null = null;
  /** Transfers small objects' data on the main thread, and counts the transfers of all threads. */
  readonly mover: ChunkMover;
  /** Whether this node has closed its S3 port, because it is the leader and only followers are to serve S3. */
  isWithdrawn = false;
  /** Whether lifecycle rules wait, as they do while a restore or a drill runs this node. */
  keepsExpired = false;
  private leadsSinceMs = 0; // when this node started, or last saw that it was not the leader
  private startedMs = 0;
  private collectedMs = 0; // when the last periodic collection began
  private readonly postponed = new Map<string, string>(); // why each worker's last round failed
  private balancing: Future<void> | null = null; // the latest run of the rebalancer
  readonly repairer: Repairer;
  readonly check: MissingCopyCheck;
  readonly scrubber: ChunkScrubber;
  readonly rebalancer: Rebalancer;
  readonly converter: Converter;
  readonly diskMigrator: DiskMigrator;
  private readonly underReplicated: ReplicaBackfill;
  private readonly expiryThrottle = new ExpiryThrottle();

  constructor(deps: S3Deps, lanes: ChunkWorkers) {
    const placement = new Placement(deps);
    const router: ChunkRouter = {
      sourcesOf: (id) => locateChunk(deps, placement, id),
      failed: (node, isSlow) => placement.failed(node, isSlow),
    };
    this.deps = deps;
    this.placement = placement;
    this.mover = new ChunkMover(deps, router, 1, null);
    this.store = new ChunkStore(deps, lanes, this.mover);
    this.upgrader = new FormatUpgrader(deps);
    this.declared = new DeclaredAccess(deps);
    this.clock = new AgreedClock(deps);
    this.feed = new FeedWorker(deps);
    this.chunkIds = new ChunkIdAllocator(deps);
    this.repairer = new Repairer(this);
    this.collector = new ChunkCollector(deps, this.repairer, this.store);
    this.underReplicated = new ReplicaBackfill(this);
    this.check = new MissingCopyCheck(this);
    this.scrubber = new ChunkScrubber(deps, this.repairer);
    this.rebalancer = new Rebalancer(this);
    this.converter = new Converter(this);
    this.diskMigrator = new DiskMigrator(deps, this.store, this.repairer.lock);
  }

  /** Whether this node has looked for its missing copies since its start, and fetched what it could. */
  get hasRefilled(): boolean {
    return (this.check.hasChecked && this.underReplicated.hasCaughtUp) || !this.deps.read(isS3Used);
  }

  /** The background work that this node owes. During a store sync it knows of none. */
  backlog(): OwedWork[] {
    const owed =
      unlessFailed(() => [
        ...this.check.owed(),
        ...owedRepairs(this),
        ...this.converter.owed(),
        ...this.rebalancer.owed(),
        ...this.diskMigrator.owed(),
        ...this.owedCollections(),
        ...this.feed.owed(),
      ]) ?? [];
    const postponed = [...Map.groupBy(this.postponed, ([, why]) => why)].map(
      ([why, workers]): OwedWork => ({
        job: "upkeep",
        subject: `S3 (${workers.map(([name]) => name).join(", ")})`,
        reason: `the last round was postponed: ${why}`,
      }),
    );
    return [...postponed, ...owed];
  }

  owedCollections(ids?: readonly ChunkId[]): OwedWork[] {
    return this.collector.owed(this.collectSchedule(), ids);
  }

  /** Answers a `chunk.*` request. */
  *answer(body: WireRequest): Task<Answer> {
    if (body.kind === "chunk.report") return this.upgrader.report(this.store.space().totalBytes);
    if (body.kind === "chunk.declared") return this.declared.report();
    if (body.kind === "chunk.room") return { kind: "chunk.room-is", ...this.store.room() };
    if (body.kind === "chunk.clock") return { kind: "chunk.clock-is", ...this.clock.read() };
    if (body.kind !== "chunk.serves") return yield* this.store.answer(body);
    return this.deps.isGateOpen() ? { kind: "chunk.ack" } : refused("NOT_READY", "gate shut");
  }

  /** Sends a command to the leader, once the rows have a format that allows it. */
  *commit(command: S3Command): Task<CommitResult> {
    yield* this.upgrader.require();
    const changes = rightsChangedBy(command, (accessKey) =>
      this.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow)),
    );
    const done = yield* this.clock.commit(command);
    if (done.error === "") for (const fields of changes) this.logAccess("rights changed", fields);
    return done;
  }

  /**
   * Returns the largest object size to store inside the metadata. Every member stores such objects, so
   * it is 0 while the leader is to carry no data, or while a member is short of space.
   */
  inlineBytesMax(): number {
    const { deps, placement, store } = this;
    const { gateway, inlineBytes } = deps.settings;
    const isAllowed = gateway === "all" && !placement.isAnyCrowded && store.isRoomy;
    return isAllowed ? inlineBytes : 0;
  }

  beginWrite(): PendingWrite {
    return new PendingWrite(this);
  }

  /** The first half of `cairn s3 gc`: applies lifecycle rules, and turns failed uploads' chunks into garbage. */
  *prepareCollect(report: ExpiryReport): Task<void> {
    yield* readBarrier(this.deps);
    yield* runExpiry(this.deps, this.clock, this.isGone, report);
    yield* this.chunkIds.raiseFloor();
  }

  /** Collects garbage: in a `pass` over all chunks for the operator, or in a periodic `round`. */
  *collect(report: CollectReport, options: CollectOptions, how: "pass" | "round" = "pass"): Task {
    yield* readBarrier(this.deps);
    yield* this.collector[how](report, options);
    if (this.collector.wantsFence && !options.isDryRun) {
      yield* this.chunkIds.booted();
      yield* this.chunkIds.raiseFloor();
      Object.assign(report, { ...emptyGcReport(), deleted: report.deleted });
      yield* this.collector[how](report, options);
    }
    if (!options.isDryRun) this.lastCollect = report;
  }

  /**
   * Reads all of this node's copies at full speed, and repairs what is damaged or lacking. If
   * chunks are lost, it adds `LostObjects` to the report.
   */
  *scrub(report: RepairReport): Task<void> {
    yield* readBarrier(this.deps);
    yield* this.placement.probe(this.deps.members());
    const { schedule } = this.scrubber;
    const beganMs = schedule.nowMs();
    yield* this.repairer.pass(report, { reads: true });
    yield* this.afterScrub();
    yield* schedule.finish(beganMs);
    yield* this.nameLostObjects(report, null);
  }

  /** Counts the chunks that depend on a node. */
  *census(node: NodeId, census: HolderCensus): Task<void> {
    yield* readBarrier(this.deps);
    yield* this.placement.probe(this.deps.members());
    yield* countNodeChunks(this, node, census);
  }

  /** Copies this node's share of a leaving node's chunks, and checks its own copies of the others. */
  *relieve(node: NodeId, report: RepairReport): Task<void> {
    yield* readBarrier(this.deps);
    yield* this.placement.probe(this.deps.members());
    yield* this.repairer.pass(report, { reads: false }, node);
    yield* this.nameLostObjects(report, node);
  }

  /** Adds `LostObjects` to a report if this node knows of lost chunks: any, or those with a file on `node`. */
  private *nameLostObjects(report: RepairReport, node: NodeId | null): Task {
    this.repairer.forgetDeleted();
    const chunks = this.repairer.chunksOf(this.repairer.failures(true));
    const lost = chunks.filter((chunk) => node === null || nodesOf(chunk).includes(node));
    if (lost.length === 0) return;
    Object.assign(report, yield* findLostObjects(this.deps, new Set(lost.map(({ id }) => id))));
  }

  /** Starts the background tasks. Their futures reject only on a bug. */
  start(): Future<void>[] {
    const { deps, placement, repairer } = this;
    const down = (): NodeId[] => deps.members().filter((node) => placement.isDown(node));
    this.clock.read();
    this.leadsSinceMs = deps.monotonicMs();
    this.startedMs = deps.monotonicMs();
    this.collectedMs = deps.monotonicMs();
    return [
      spawn(repairer.loadFailures()),
      ...(deps.settings.gateway === "slaves-only"
        ? [this.repeat("dedication", DEDICATE_MS, () => this.dedicateLeader())]
        : []),
      this.every("ping-down", PROBE_DOWN_MS, () => placement.probe(down())),
      this.every("ping-all", PROBE_ALL_MS, () => placement.probe(deps.members())),
      this.every("repair", REPAIR_MS, () => this.repair()),
      this.every("refill", REPAIR_MS, () => this.check.run()),
      this.every("rearrange", REBALANCE_MS, () => this.rearrange()),
      this.every("floor", FLOOR_MS, () => this.chunkIds.raiseFloor()),
      this.every("gc", EARLY_COLLECT_MS, () => this.collectIfDue()),
      this.every("expiry", EXPIRE_MS, () => this.expireAtLeader()),
      this.every(
        "scrub",
        () => Math.min(SCRUB_CHECK_MS, deps.settings.scrubPeriodMs),
        () =>
          this.scrubber.run(
            () => this.collector.storedBytes,
            () => this.afterScrub(),
          ),
      ),
    ];
  }

  /** Starts the background work of the feed of changes. Its futures reject only on a bug. */
  startFeed(): Future<void>[] {
    return [this.every("feed", FEED_TURN_MS, () => this.feed.turn()), this.feed.failed];
  }

  private readonly isGone = (node: NodeId): boolean => this.placement.isGone(node);

  /**
   * Runs `work` again and again, `periodMs` after its last run ended. Each run is a task of its own,
   * so that none is suspended in between: the REPL cannot checkpoint a generator.
   */
  private repeat(name: string, periodMs: PeriodMs, work: () => Task<void>): Future<void> {
    const failed = new Future<void>();
    function* turn(): Task<void> {
      try {
        yield* work();
        wait();
      } catch (error) {
        failed.reject(error);
      }
    }
    const wait = (): void => {
      const ms = typeof periodMs === "number" ? periodMs : periodMs();
      this.deps.timer(ms, PERIODIC_PREFIX + name, () => spawnQueued(turn()));
    };
    wait();
    return failed;
  }

  /** Runs background work periodically, once the cluster uses S3. After an EngineError it tries again next time. */
  every(name: string, periodMs: PeriodMs, work: () => Task<void>): Future<void> {
    return this.repeat(name, periodMs, () => this.orPostpone(name, work));
  }

  private *orPostpone(name: string, work: () => Task<void>): Task {
    const { deps } = this;
    let isOwed = false;
    try {
      isOwed = deps.read(isS3Used) && deps.members().includes(deps.self);
      if (isOwed) yield* work();
      this.postponed.delete(name);
    } catch (error) {
      // No quorum, a store sync, a full disk: the next period tries again.
      const why = this.postpone(error);
      if (isOwed) this.postponed.set(name, why);
    }
  }

  /** Marks that work is put off, and returns the reason. Rethrows any error but an EngineError. */
  private postpone(error: unknown): string {
    if (!(error instanceof EngineError)) throw error;
    const { deps } = this;
    const why = withoutSubject(deps.self, error.message);
    deps.mark("table.work-postponed", `postpones its upkeep: ${why}`);
    return why;
  }

  /** The leader closes its S3 port once it has led for a while, as long as some follower serves. */
  private *dedicateLeader(): Task<void> {
    const { deps } = this;
    if (deps.leader() !== deps.self) this.leadsSinceMs = deps.monotonicMs();
    const withdraws =
      deps.monotonicMs() - this.leadsSinceMs >= WITHDRAW_AFTER_MS && (yield* this.followerServes());
    if (withdraws === this.isWithdrawn) return;
    try {
      yield* deps.setServing(!withdraws);
      this.isWithdrawn = withdraws;
      if (withdraws) deps.mark("table.master-withdraws", "closes its S3 port");
      else deps.mark("table.serves-again", "opens its S3 port");
    } catch (error) {
      this.postpone(error);
    }
  }

  private *followerServes(): Task<boolean> {
    const { deps, placement } = this;
    for (const node of placement.sources(deps.members())) {
      if (node === deps.self) continue;
      const answer = deps.call(node, { kind: "chunk.serves" });
      const isAnswered = yield* waitAtMost(deps, DEDICATE_MS, answer);
      if (isAnswered && answer.result().kind === "chunk.ack") return true;
    }
    return false;
  }

  /** A round of collection runs once in its period, or at once and with little grace if space is short. */
  private collectSchedule(): CollectSchedule & { readonly isEarly: boolean } {
    const { gcGraceMs } = this.deps.settings;
    const nowMs = this.deps.monotonicMs();
    const isEarly = this.store.isShortOfSpace && nowMs - this.startedMs >= HOLDS_RENEWED_MS;
    const periodMs = isEarly ? 0 : Math.min(COLLECT_MS, Math.max(gcGraceMs, FLOOR_MS));
    const graceMs = isEarly ? Math.min(gcGraceMs, EARLY_GRACE_MS) : gcGraceMs;
    return { isEarly, graceMs, periodMs, nextMs: Math.max(0, this.collectedMs + periodMs - nowMs) };
  }

  private *collectIfDue(): Task {
    const nowMs = this.deps.monotonicMs();
    const { isEarly, graceMs, nextMs } = this.collectSchedule();
    // A deleted chunk is garbage on any node only once it is below its writer's floor.
    if (isEarly || this.placement.isAnyCrowded) yield* this.chunkIds.raiseFloor();
    if (nextMs > 0) return;
    this.collectedMs = nowMs;
    yield* this.collect(emptyGcReport(), { graceMs, isDryRun: false }, "round");
  }

  private *expireAtLeader(): Task<void> {
    if (this.keepsExpired || this.deps.leader() !== this.deps.self) return;
    yield* runExpiry(
      this.deps,
      this.clock,
      this.isGone,
      { versions: 0, uploads: 0 },
      this.expiryThrottle,
    );
  }

  /** Runs the repairs that failed copies, readers and under-replicated writes have queued. */
  private *repair(): Task {
    const report = newRepairReport();
    yield* this.repairer.retryFailures(report);
    yield* this.repairer.checkSuspects(report);
    yield* this.collector.watchSealed();
    yield* this.underReplicated.repair();
    yield* this.check.checkLate();
    yield* this.rebalancer.survey();
    yield* this.converter.review();
  }

  /** Moves the chunks that are safe where they are. A long rebalancing keeps no other node's conversions waiting. */
  private *rearrange(): Task {
    if (this.balancing === null || this.balancing.isDone) {
      this.balancing?.result();
      this.balancing = spawn(this.orPostpone("rebalance", () => this.rebalancer.run()));
    }
    yield* this.converter.run();
  }

  private *afterScrub(): Task {
    yield* this.collector.sweepSoon();
    yield* this.rebalancer.balanceSoon();
    yield* this.diskMigrator.settleSoon();
  }
}
