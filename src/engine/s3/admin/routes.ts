/**
 * The S3 routes of the admin port (docs/http-api.md): status, and the long-running
 * jobs behind `cairn s3 gc`, `s3 scrub` and `node remove`. A job is started by a POST and polled by GET.
 * Also the metrics of the S3 service.
 */

import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { type Future, spawn, type Task } from "../../host/task.ts";
import type { Health } from "../../http/health.ts";
import { gauge, METRICS, type Metric, metric } from "../../http/metrics.ts";
import { rejectFields } from "../../http/writes.ts";
import { restartAudit } from "../api/audit/restart.ts";
import { type ResealReport, reseal } from "../api/data/reseal.ts";
import type { S3Gateway } from "../api/gateway.ts";
import {
  auditedBuckets,
  type BucketAuditInfo,
  backlogOf,
  type RelayBacklog,
} from "../audit/backlog.ts";
import type { S3Deps } from "../chunks/deps.ts";
import { type CollectReport, emptyGcReport } from "../chunks/garbage/collector.ts";
import type { ExpiryReport } from "../chunks/garbage/expiry.ts";
import { emptyCensus, type HolderCensus } from "../chunks/repair/census.ts";
import type { LostObjects } from "../chunks/repair/lost.ts";
import { newRepairReport, type RepairReport } from "../chunks/repair/repair.ts";
import { owedChunks } from "../metadata/chunk-table.ts";
import { type SubscriberLag, subscriberLags } from "../metadata/feed/read.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { prefixes, rowKeys } from "../metadata/schema.ts";
import type { ChunkSpreads } from "../metadata/spread-counts.ts";
import { spreadsIn } from "../metadata/spreads.ts";
import { type Keyring, REGION, type S3Credentials } from "../policy/keys.ts";
import type { S3Node } from "../service/node.ts";
import { codingSummaryOf, countLacking } from "./coding.ts";
import type { CodingSummary } from "./coding-summary.ts";

/** `/s3/status` counts rows of each kind up to this many. */
export const STATUS_ROWS_MAX = 10_000;

export type RotationResult = {
  readonly secretId: string;
  readonly rootKey: string;
  /** The former root keys that are not revoked yet, also of earlier rotations. */
  readonly oldRootKeys: readonly string[];
};

export type KeyringSource = {
  /** Returns the keyring, or null if this node lacks the cluster's current secret. */
  keyring(): Keyring | null;
  /** Whether the replicated store requires a cluster secret that this node does not have. */
  isWrong(): boolean;
};

export type S3AdminDeps = {
  url(): string | null;
  health(): Health;
  table(): S3Node | null;
  readonly secret: KeyringSource;
  random(length: number): Uint8Array;
};

type JobRequest = {
  readonly name: "expire" | "collect" | "scrub" | "census" | "relieve" | "reseal";
  /** The ID of the node whose chunks a `census` job counts, or a `relieve` job moves away. */
  readonly node: string | undefined;
  readonly graceMs: number | undefined;
  readonly isDryRun: boolean | undefined;
};
type JobReport =
  ExpiryReport | CollectReport | ResealReport | HolderCensus | (RepairReport & LostObjects);
type Job = { readonly name: string; readonly report: JobReport; readonly done: Future<void> };
type JobStatus = Omit<Job, "done"> & { readonly isDone: boolean };
type Counts = RelayBacklog &
  Record<"version" | "buckets" | "uploads" | "underReplicated", number> & {
    isGcHeld: boolean;
    audited: BucketAuditInfo[];
    subscribers: SubscriberLag[];
    confined: Record<string, number> | null;
    coding: CodingSummary;
    spreads: ChunkSpreads;
  };
type S3Status = { [Name in keyof Counts]: Counts[Name] | undefined } & {
  readonly id: string;
  readonly url: string | null;
  readonly gate: "off" | "withdrawn" | "open" | "shut";
  readonly missing: Health["missing"];
  readonly isMaster: boolean;
  readonly down: readonly string[];
  readonly away: readonly string[];
  readonly isRefilling: boolean;
} & Record<"transfers" | "heldChunks" | "lostChunks" | "suspects" | "copyCount", number>;

/** The empty row counts of a node that is not ready. */
const UNCOUNTED: Record<keyof Counts, undefined> = {
  version: undefined,
  buckets: undefined,
  uploads: undefined,
  underReplicated: undefined,
  isGcHeld: undefined,
  confined: undefined,
  coding: undefined,
  spreads: undefined,
  audited: undefined,
  subscribers: undefined,
  auditBacklog: undefined,
  auditWaitsSinceMs: undefined,
};

export class S3Admin {
  readonly view: S3AdminDeps;
  private job: Job | null = null;

  constructor(view: S3AdminDeps) {
    this.view = view;
  }

  /** The node's S3 service. Throws NOT_READY if it is not available yet. */
  get table(): S3Node {
    const table = this.view.table();
    if (table === null) throw new EngineError("NOT_READY", "the node's store is not open");
    return table;
  }

  /** The cluster's keyring. Throws NOT_READY if the node does not have it. */
  get keyring(): Keyring {
    const keyring = this.view.secret.keyring();
    if (keyring === null)
      throw new EngineError("NOT_READY", "this node does not have the cluster's secret");
    return keyring;
  }

  status(): S3Status {
    const { url, health, secret } = this.view;
    return s3StatusOf(this.table, {
      url: url(),
      health: health(),
      isSecretWrong: secret.isWrong(),
    });
  }

  access(): S3Credentials & Readonly<{ url: string | null; region: string; timeMs: number }> {
    const { accessKey, secretKey } = this.keyring.root;
    const { deps } = this.table;
    const url = deps.isGateOpen() ? this.view.url() : null;
    return { url, accessKey, secretKey, region: REGION, timeMs: Math.floor(deps.timeMs()) };
  }

  restartAudit(request: Parameters<typeof restartAudit>[2]): ReturnType<typeof restartAudit> {
    return restartAudit(this.table, { keyring: this.keyring, random: this.view.random }, request);
  }

  startJob(request: JobRequest): JobStatus {
    const { name, graceMs, isDryRun } = request;
    const isAboutNode = name === "census" || name === "relieve";
    if (name !== "collect") rejectFields(request, ["graceMs", "isDryRun"], `the job ${name}`);
    if (!isAboutNode) rejectFields(request, ["node"], `the job ${name}`);
    else if (request.node === undefined)
      throw new EngineError("USAGE", 'the field "node" is missing');
    const node = request.node === undefined ? undefined : nodeId(request.node);
    const { table } = this;
    if (this.job?.done.isDone === false)
      throw new EngineError("LOG_BUSY", `${table.deps.self} is still running ${this.job.name}`);
    const run = <Report extends JobReport>(
      report: Report,
      task: (r: Report) => Task<void>,
    ): Job => ({
      name,
      report,
      done: spawn(task(report)),
    });
    const options = {
      graceMs: graceMs ?? table.deps.settings.gcGraceMs,
      isDryRun: isDryRun === true,
    };
    const repairs = { ...newRepairReport(), lost: [], lostCount: 0 };
    if (name === "expire")
      this.job = run({ versions: 0, uploads: 0 }, (report) => table.prepareCollect(report));
    else if (name === "collect")
      this.job = run(emptyGcReport(), (report) => table.collect(report, options));
    else if (name === "reseal")
      this.job = run<ResealReport>({ keys: 0, objects: 0, rootAccounts: [] }, (report) =>
        reseal(table, () => this.keyring, this.view.random, report),
      );
    else if (node !== undefined && name === "census")
      this.job = run(emptyCensus(), (report) => table.census(node, report));
    else if (node !== undefined) this.job = run(repairs, (report) => table.relieve(node, report));
    else this.job = run(repairs, (report) => table.scrub(report));
    return this.jobStatus();
  }

  /** Returns the last job's status, or throws the error with which it failed. */
  jobStatus(): JobStatus {
    if (this.job === null) throw new EngineError("NOT_FOUND", "no job has run since the start");
    const { name, report, done } = this.job;
    if (done.isDone) done.result();
    return { name, isDone: done.isDone, report };
  }
}

type GatewayState = {
  readonly url: string | null;
  readonly health: Health;
  readonly isSecretWrong: boolean;
};

export function s3StatusOf(table: S3Node, { url, health, isSecretWrong }: GatewayState): S3Status {
  const { deps, placement, isWithdrawn, mover, store } = table;
  const { ready, missing } = health;
  const count = (rows: S3Rows, prefix: Uint8Array): number =>
    rows.page(prefix, prefix, STATUS_ROWS_MAX).length;
  const confined = ready ? table.rebalancer.confined : null;
  const counts = (rows: S3Rows, spreads = spreadsIn(rows)): Counts => ({
    version: rows.version,
    buckets: count(rows, prefixes.bucket),
    uploads: count(rows, prefixes.upload),
    underReplicated: Math.max(
      owedChunks(rows, STATUS_ROWS_MAX).length,
      countLacking(table, spreads),
    ),
    isGcHeld: rows.has(rowKeys.gcHold()),
    confined: confined && Object.fromEntries(confined),
    coding: codingSummaryOf(table, rows),
    spreads,
    ...backlogOf(rows),
    audited: auditedBuckets(rows),
    subscribers: subscriberLags(rows),
  });
  return {
    id: deps.self,
    url,
    gate:
      url === null ? "off" : isWithdrawn ? "withdrawn" : ready && !isSecretWrong ? "open" : "shut",
    missing,
    isMaster: deps.leader() === deps.self,
    ...(ready ? deps.read((rows) => counts(rows)) : UNCOUNTED),
    transfers: mover.transferCount,
    heldChunks: table.lastCollect?.held.chunks ?? 0,
    lostChunks: table.repairer.failures(true).length,
    suspects: store.suspects.size,
    copyCount: placement.copyCount,
    down: deps.members().filter((node) => placement.isDown(node)),
    away: deps.members().filter((node) => placement.silent.has(node)),
    isRefilling: ready && table.check.isRefilling,
  };
}

function subscriberMetrics(lags: readonly SubscriberLag[], deps: S3Deps): Metric[] {
  const nowMs = lags.length === 0 ? 0 : deps.timeMs();
  const gaugeOf = (name: string, help: string, of: (lag: SubscriberLag) => number): Metric =>
    metric(
      "gauge",
      name,
      help,
      lags.map((lag) => ({
        labels: { bucket: lag.bucket, type: lag.type, name: lag.name },
        value: of(lag),
      })),
    );
  return [
    gaugeOf(
      "cairn_s3_subscriber_backlog",
      "Changes that wait for a webhook or a subscription.",
      (lag) => lag.backlog,
    ),
    gaugeOf(
      "cairn_s3_subscriber_lag_seconds",
      "The age of the oldest of them.",
      (lag) => Math.max(0, nowMs - (lag.waitsSinceMs ?? nowMs)) / 1_000,
    ),
    gaugeOf(
      "cairn_s3_subscriber_missed",
      "Changes that were dropped before it got them, until it is told.",
      (lag) => lag.missed,
    ),
  ];
}

export function s3Metrics(
  table: S3Node,
  gateway: Pick<S3Gateway, "counts">,
  isListening: boolean,
  isReady: boolean,
): Metric[] {
  const { traffic, suspects } = table.store;
  const requests = [...gateway.counts].map(([counted, value]) => {
    const [operation = "", status = ""] = counted.split(" ");
    return { labels: { operation, status }, value };
  });
  const { progress } = table.check;
  const states = Object.entries(table.lastCollect ?? {});
  return [
    gauge(METRICS.s3Listening, "1 while the S3 port is open.", isListening),
    metric("counter", METRICS.s3Requests, "S3 requests answered.", requests),
    metric(
      "counter",
      "cairn_s3_rows_read_total",
      "Rows of S3's metadata that requests and background work have read here.",
      [{ value: table.deps.rowReadCount ?? 0 }],
    ),
    gauge("cairn_s3_transfers", "Uploads and downloads in progress.", table.mover.transferCount),
    metric(
      "gauge",
      "cairn_s3_audit_backlog",
      "Records of audited buckets that are not in the log yet.",
      isReady ? [{ value: table.deps.read(backlogOf).auditBacklog }] : [],
    ),
    ...subscriberMetrics(isReady ? table.deps.read(subscriberLags) : [], table.deps),
    metric("counter", METRICS.chunkIoBytes, "Bytes that the chunk store took and gave.", [
      { labels: { direction: "written" }, value: traffic.writtenBytes },
      { labels: { direction: "read" }, value: traffic.readBytes },
    ]),
    metric(
      "gauge",
      METRICS.chunkBytes,
      "Chunk bytes on this node by state, as of the last garbage collection.",
      states.map(([state, { bytes }]) => ({ labels: { state }, value: bytes })),
    ),
    gauge(
      METRICS.chunkStoredBytes,
      "About how many bytes of chunks this node has now, with their garbage.",
      table.collector.storedBytes,
    ),
    gauge(
      METRICS.chunkStoreFull,
      "1 while this node has no room for a new chunk.",
      !table.store.hasRoomForFile(table.deps.settings.blockBytes),
    ),
    gauge(
      METRICS.chunksLost,
      "Chunks of which this node found no intact copy.",
      table.repairer.failures(true).length,
    ),
    gauge(
      METRICS.chunkCopiesMissing,
      "Other copies that it could not restore.",
      table.repairer.failures(false).length,
    ),
    gauge(
      METRICS.chunkCopiesNotAdded,
      "Those of the missing copies that it never had, and failed to add.",
      table.repairer.failedAdditions().length,
    ),
    gauge(
      METRICS.chunksUnchecked,
      "1 until this node has looked for its missing copies after its start.",
      isReady && !table.hasRefilled,
    ),
    gauge(
      METRICS.chunksRefilling,
      "1 while this node looks for and fetches copies that its disks lack.",
      table.check.isRefilling,
    ),
    metric(
      "gauge",
      METRICS.refillRatio,
      "The share of the chunks that a refill has passed.",
      progress === null ? [] : [{ value: progress.share }],
    ),
    metric(
      "gauge",
      METRICS.refillRemaining,
      "The time that it still needs at its pace so far.",
      progress?.remainingMs == null ? [] : [{ value: progress.remainingMs / 1_000 }],
    ),
    gauge("cairn_chunk_suspects", "Copies reported as bad and not checked yet.", suspects.size),
  ];
}
