/**
 * The main thread's part of a node's S3 data path: it decides where chunks go, commits them, and
 * directs the background work. The real node and the simulator both run this class. A cluster that has never
 * used S3 commits nothing and sends nothing from here.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { hasZones } from "../../base/zones.ts";
import { within } from "../../host/host.ts";
import { Future, spawn, spawnQueued, type Task } from "../../host/task.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { S3Command } from "../metadata/commands.ts";
import { formatNeededBy, isUpgraded, isUsed } from "../metadata/format.ts";
import { COPY_COUNT, chunkRow, rowKeys } from "../metadata/schema.ts";
import type { Done } from "../metadata/service.ts";
import { AgreedClock } from "./clock.ts";
import { type CollectOptions, Collector, type CollectReport, emptyCollect } from "./collector.ts";
import { type ExpiryReport, expire } from "./expiry.ts";
import { findLostObjects } from "./lost.ts";
import { Mover } from "./mover.ts";
import { PendingWrite } from "./pending.ts";
import { Placement } from "./placement.ts";
import { catchUp, type Router, type S3Ports } from "./ports.ts";
import { Manifests } from "./reader.ts";
import { type Census, rebalance, surveyZones, takeCensus, type ZoneSurvey } from "./rebalance.ts";
import { emptyRepair, Repairer, type RepairReport } from "./repair.ts";
import { Sessions } from "./sessions.ts";
import { settleChunks } from "./settle.ts";
import type { LaneEnds } from "./store.ts";
import { ChunkStore } from "./store.ts";
import { FORMAT_CHUNK, Upgrader } from "./upgrade.ts";

const PROBE_DOWN_MS = 1_000;
const PROBE_ALL_MS = 15_000;
const DEDICATE_MS = 1_000;
const WITHDRAW_AFTER_MS = 5_000;
const REPAIR_MS = 2_000;
/** A pass that could not repair everything is repeated after this long. */
const RETRY_MS = 30_000;
const REBALANCE_MS = 5_000;
/** After a survey of the zones, a node rests this long, or this multiple of the time that it took. */
const SURVEY_MS = 5_000;
const SURVEY_REST_FACTOR = 100;
/** The check after a start counts as a refill once it has taken this long: it may be resuming one. */
const CHECK_MS_MAX = 10_000;
const FLOOR_MS = 60_000;
const COLLECT_MS = 600_000;
const EXPIRE_MS = 600_000;
const AUDIT_MS = 6 * 3_600_000;
const SCRUB_MS = 7 * 86_400_000;
/** 16 MiB/s. */
const SCRUB_BYTES_PER_MS = 16_777;

type PeriodMs = number | (() => number);

export class S3Node {
  readonly ports: S3Ports;
  readonly store: ChunkStore;
  readonly placement: Placement;
  readonly sessions: Sessions;
  readonly collector: Collector;
  readonly upgrader: Upgrader;
  readonly clock: AgreedClock;
  readonly manifests = new Manifests();
  /** Of the newest collector pass; null before the first. */
  lastCollect: CollectReport | null = null;
  /** Moves small bodies, and counts the transfers of all threads. */
  readonly mover: Mover;
  /** This node is the leader of a slaves-only cluster, and has closed its S3 port. */
  isWithdrawn = false;
  private leadsSinceMs = 0;
  readonly repairer: Repairer;
  private reviewedMs = 0;
  private audited = { atMs: Number.NEGATIVE_INFINITY, nodes: "" };
  /** The walk over all chunks that has begun and not ended. */
  private auditing: { readonly report: RepairReport; readonly sinceMs: number } | null = null;
  private balanced = { atMs: Number.NEGATIVE_INFINITY, nodes: "" };
  /** The counts of disk changes that the repair and `settleDisks` have dealt with. */
  private readonly disksSeen = { audited: 0, settled: 0, tried: 0, triedMs: 0 };
  /** Null without zones. */
  lastSurvey: (ZoneSurvey & { layout: string; dueMs: number }) | null = null;

  constructor(ports: S3Ports, lanes: LaneEnds) {
    const placement = new Placement(ports);
    const router: Router = {
      *sourcesOf(id) {
        // An object that was deleted during the download has no row. Its chunks may still exist.
        const row = ports.read((rows) => rows.get(rowKeys.chunk(id), chunkRow));
        return placement.sources(row?.holders ?? ports.members());
      },
      failed: (node) => placement.failed(node),
    };
    this.ports = ports;
    this.placement = placement;
    this.mover = new Mover(ports, router, 1);
    this.store = new ChunkStore(ports, lanes, router);
    this.upgrader = new Upgrader(ports);
    this.clock = new AgreedClock(ports);
    this.sessions = new Sessions(ports);
    this.repairer = new Repairer(ports, this.placement, this.sessions, this.store);
    this.collector = new Collector(ports, this.repairer, this.store);
  }

  /** Whether it has looked for its missing copies since its start, and fetched those that it could. */
  get hasRefilled(): boolean {
    return this.audited.nodes !== "" || !this.ports.read(isUsed);
  }

  /** Whether it is fetching copies that it lacks, or has yet to find out what a change of its disks cost. */
  get isRefilling(): boolean {
    const { ports, auditing } = this;
    if (auditing !== null && auditing.report.damaged + auditing.report.copied > 0) return true;
    if (this.audited.nodes !== "") return ports.diskChanges() !== this.disksSeen.audited;
    return auditing !== null && ports.upMs() - auditing.sinceMs > CHECK_MS_MAX;
  }

  /** See `ZoneSurvey`. Null until the chunks have been surveyed with the present members and zones. */
  get confined(): ReadonlyMap<string, number> | null {
    if (!this.ports.read(isUsed)) return new Map();
    return this.lastSurvey?.layout === this.layout() ? this.lastSurvey.confined : null;
  }

  /** Answers a `chunk.*` request. */
  *answer(body: Request): Task<Answer> {
    if (body.kind === "chunk.read" && body.id === FORMAT_CHUNK)
      return {
        kind: "chunk.block",
        block: this.upgrader.report(this.store.space().totalBytes),
      };
    if (body.kind === "chunk.clock") return { kind: "chunk.clock-is", ...this.clock.read() };
    if (body.kind !== "chunk.serves") return yield* this.store.answer(body);
    return this.ports.isGateOpen() ? { kind: "chunk.ack" } : refused("NOT_READY", "gate shut");
  }

  /** Sends a command to the leader, after upgrading the rows if it needs that. */
  *commit(command: S3Command): Task<Done> {
    yield* this.upgrader.require(formatNeededBy(command));
    // While a new cluster has all its nodes. Later, one that is down would delay the upgrade.
    if (command.kind === "create-bucket") yield* this.upgrader.obstacle();
    return yield* this.clock.commit(command);
  }

  /**
   * The largest object that may be inline now. Every member stores such an object, so there is none
   * while the leader is to carry no data, or while a member is short of space.
   */
  inlineBytesMax(): number {
    const { ports, placement, store } = this;
    const { gateway, inlineBytes } = ports.settings;
    const isAllowed =
      gateway === "all" && !placement.isAnyCrowded && store.isRoomy && ports.read(isUpgraded);
    return isAllowed ? inlineBytes : 0;
  }

  beginWrite(): PendingWrite {
    return new PendingWrite(this);
  }

  /** First half of `cairn s3 gc`, on every node: expires metadata and raises the commit floor. */
  *prepareCollect(report: ExpiryReport): Task<void> {
    yield* catchUp(this.ports);
    yield* expire(this.ports, this.clock, this.isGone, report);
    yield* this.sessions.raiseFloor();
  }

  *collect(report: CollectReport, options: CollectOptions): Task<void> {
    yield* catchUp(this.ports);
    yield* this.collector.pass(report, options);
    if (this.collector.wantsFence && !options.isDryRun) {
      yield* this.sessions.booted();
      yield* this.sessions.raiseFloor();
      Object.assign(report, { ...emptyCollect(), deleted: report.deleted });
      yield* this.collector.pass(report, options);
    }
    if (!options.isDryRun) this.lastCollect = report;
  }

  /**
   * Reads all of this node's copies at full speed, and repairs what is damaged or lacking. If
   * chunks are lost, it adds `LostObjects` to the report.
   */
  *scrub(report: RepairReport): Task<void> {
    yield* catchUp(this.ports);
    yield* this.placement.probe(this.ports.members());
    yield* this.repairer.pass(report, { reads: true });
    yield* this.repairer.review(null);
    const lost = new Set(this.repairer.failures(true));
    if (lost.size > 0) Object.assign(report, yield* findLostObjects(this.ports, lost));
  }

  /** Counts the chunks that depend on a node. */
  *census(node: NodeId, census: Census): Task<void> {
    yield* catchUp(this.ports);
    yield* this.placement.probe(this.ports.members());
    yield* takeCensus(this, node, census);
  }

  /** Copies this node's share of a leaving node's chunks, and checks its own copies of the others. */
  *relieve(node: NodeId, report: RepairReport): Task<void> {
    yield* catchUp(this.ports);
    yield* this.placement.probe(this.ports.members());
    yield* this.repairer.passOver(node, report);
  }

  /** Starts the background work. A future that fails shows a bug. */
  start(): Future<void>[] {
    const { ports, placement, repairer } = this;
    const down = (): NodeId[] => ports.members().filter((node) => placement.isDown(node));
    const { gcGraceMs: graceMs } = ports.settings;
    this.clock.read();
    this.leadsSinceMs = ports.upMs();
    const collectMs = Math.min(COLLECT_MS, Math.max(graceMs, FLOOR_MS));
    return [
      spawn(repairer.recall()),
      ...(ports.settings.gateway === "slaves-only"
        ? [this.repeat(DEDICATE_MS, () => this.dedicateLeader())]
        : []),
      this.every(PROBE_DOWN_MS, () => placement.probe(down())),
      this.every(PROBE_ALL_MS, () => placement.probe(ports.members())),
      this.every(REPAIR_MS, () => this.repair()),
      this.every(REBALANCE_MS, () => this.rebalance()),
      this.every(FLOOR_MS, () => this.sessions.raiseFloor()),
      this.every(collectMs, () => this.collect(emptyCollect(), { graceMs, isDryRun: false })),
      this.every(EXPIRE_MS, () => this.expireAtLeader()),
      this.every(SCRUB_MS, () =>
        repairer.pass(emptyRepair(), { reads: true, bytesPerMs: SCRUB_BYTES_PER_MS }),
      ),
    ];
  }

  private readonly isGone = (node: NodeId): boolean => this.placement.isGone(node);

  /**
   * Runs `work` again and again, `periodMs` after its last run ended. Each run is a task of its own,
   * so that none is suspended in between: the REPL cannot checkpoint a generator.
   */
  private repeat(periodMs: PeriodMs, work: () => Task<void>): Future<void> {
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
      this.ports.timer(ms, "period", () => spawnQueued(turn()));
    };
    wait();
    return failed;
  }

  /** Repeats work that a failure only postpones, once the cluster uses S3. */
  every(periodMs: PeriodMs, work: () => Task<void>): Future<void> {
    const { ports } = this;
    return this.repeat(periodMs, function* () {
      try {
        if (ports.read(isUsed) && ports.members().includes(ports.self)) yield* work();
      } catch (error) {
        // No quorum, a store sync, a full disk: the next period tries again.
        if (!(error instanceof EngineError)) throw error;
        ports.mark("table.work-postponed", error.message);
      }
    });
  }

  /** The leader closes its S3 port once it has led for a while, as long as some follower serves. */
  private *dedicateLeader(): Task<void> {
    const { ports } = this;
    if (ports.leader() !== ports.self) this.leadsSinceMs = ports.upMs();
    const withdraws =
      ports.upMs() - this.leadsSinceMs >= WITHDRAW_AFTER_MS && (yield* this.followerServes());
    if (withdraws === this.isWithdrawn) return;
    try {
      yield* ports.setServing(!withdraws);
      this.isWithdrawn = withdraws;
      if (withdraws) ports.mark("table.master-withdraws", "closes its S3 port");
      else ports.mark("table.serves-again", "opens its S3 port");
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      ports.mark("table.work-postponed", error.message);
    }
  }

  private *followerServes(): Task<boolean> {
    const { ports, placement } = this;
    for (const node of placement.sources(ports.members())) {
      if (node === ports.self) continue;
      const answer = ports.call(node, { kind: "chunk.serves" });
      const isAnswered = yield* within(ports, DEDICATE_MS, answer);
      if (isAnswered && answer.result().kind === "chunk.ack") return true;
    }
    return false;
  }

  private *expireAtLeader(): Task<void> {
    if (this.ports.leader() !== this.ports.self) return;
    yield* expire(this.ports, this.clock, this.isGone, { versions: 0, uploads: 0 });
  }

  /** All that the homes of chunks depend on, as text to compare. */
  private layout(): string {
    return JSON.stringify([this.placement.staying(), this.ports.places()]);
  }

  private *survey(): Task<void> {
    const { ports, lastSurvey } = this;
    if (!hasZones(ports.places())) {
      this.lastSurvey = null;
      return;
    }
    const layout = this.layout();
    const startMs = ports.upMs();
    if (lastSurvey?.layout === layout && startMs < lastSurvey.dueMs) return;
    const survey = yield* surveyZones(this);
    const restMs = Math.max(SURVEY_MS, SURVEY_REST_FACTOR * (ports.upMs() - startMs));
    this.lastSurvey = { ...survey, layout, dueMs: ports.upMs() + Math.min(restMs, AUDIT_MS) };
  }

  /** Runs after a start, when the layout changes, when a survey asks for it, and every few hours. */
  private *rebalance(): Task<void> {
    const { ports, placement, repairer, store, balanced } = this;
    const staying = placement.staying();
    const nodes = this.layout();
    const restMs = this.lastSurvey?.isWanted === true ? RETRY_MS : AUDIT_MS;
    if (staying.length <= COPY_COUNT || ports.settings.rebalanceBytesPerSecond === 0) return;
    if (nodes === balanced.nodes && ports.upMs() - balanced.atMs < restMs) return;
    if (!placement.isSettled || !store.isRoomy) return;
    yield* catchUp(ports);
    if (this.lastSurvey !== null) this.lastSurvey.isWanted = false;
    const isComplete = yield* rebalance({ ports, placement, repairer, store });
    this.balanced = { nodes, atMs: ports.upMs() - (isComplete ? 0 : AUDIT_MS - RETRY_MS) };
  }

  /** Walks all chunks after a start, when the usable nodes or disks change, and every few hours. */
  private *repair(): Task<void> {
    const { ports, repairer } = this;
    const report = emptyRepair();
    const changes = ports.diskChanges();
    const areDisksNew = changes !== this.disksSeen.audited;
    const isReviewDue = areDisksNew || ports.upMs() - this.reviewedMs >= RETRY_MS;
    if (isReviewDue) this.reviewedMs = ports.upMs();
    yield* repairer.review(isReviewDue ? emptyRepair() : null);
    yield* repairer.checkSuspects(report);
    yield* repairer.payOwed(report);
    yield* this.survey();
    const usable = ports.members().filter((node) => !this.isGone(node));
    const nodes = `${usable} ${ports.leaving()}`;
    const isSame = nodes === this.audited.nodes && !areDisksNew;
    if (isSame && ports.upMs() - this.audited.atMs < AUDIT_MS) return;
    yield* catchUp(ports);
    this.auditing ??= { report: emptyRepair(), sinceMs: ports.upMs() };
    const found = this.auditing.report;
    yield* repairer.pass(found, { reads: false });
    this.auditing = null;
    // A chunk that a lost disk had acknowledged may get its row only after this pass.
    const isRepeated = report.failed + found.failed > 0 || areDisksNew;
    this.audited = { nodes, atMs: ports.upMs() - (isRepeated ? AUDIT_MS - RETRY_MS : 0) };
    this.disksSeen.audited = changes;
  }

  /** Runs after the disks have changed, until a repeated pass finds nothing to do. */
  *settleDisks(): Task<void> {
    const { ports, disksSeen } = this;
    const changes = ports.diskChanges();
    const isRepeated = changes === disksSeen.tried;
    if (changes === disksSeen.settled) return;
    if (isRepeated && ports.upMs() - disksSeen.triedMs < RETRY_MS) return;
    const isDone = yield* settleChunks(ports, this.store, this.repairer.lock);
    disksSeen.tried = changes;
    disksSeen.triedMs = ports.upMs();
    if (isDone && isRepeated) disksSeen.settled = changes;
  }
}
