/**
 * A simulated S3 cluster with its clients and checkers, and the operator's work on it. Scenarios
 * and seed runs both begin here.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { escapeLine, pluralized, sizeText } from "../../base/text.ts";
import type { Task } from "../../host/task.ts";
import { ALIVE, type Health } from "../../http/health.ts";
import { S3Admin } from "../../s3/admin/routes.ts";
import { readUsage, type UsagePage } from "../../s3/api/usage.ts";
import { emptyGcReport } from "../../s3/chunks/garbage/collector.ts";
import { newRepairReport } from "../../s3/chunks/repair/repair.ts";
import type { Layout } from "../../s3/metadata/layout.ts";
import type { ChunkId } from "../../s3/metadata/schema.ts";
import { runFor } from "../world/steer.ts";
import { S3Checkers } from "./checkers.ts";
import { beginCodingAt, S3Clients } from "./clients.ts";
import { S3Cluster, type S3ClusterOptions } from "./cluster.ts";
import { bucketsIn } from "./command-parts.ts";
import { simHostOf } from "./node.ts";
import { commitReply, failedReply, outcomeText, type SimS3Request } from "./replies.ts";

/** The bucket to which the probes of `whatif` and `rehearse` write. */
export const PROBE_BUCKET = "rehearsal";
/** Every request is answered within this time. */
const ANSWER_MS = 30_000;
const USAGE_NOUNS = { current: "object", older: "old version", parts: "part" };

/** The object that the verb `put` sent last. */
export type SentPut = {
  readonly bucket: string;
  readonly key: string;
  readonly gateway: NodeId;
  /** Where its data went, and when it was acknowledged, or null before that. */
  commit: (Layout & { readonly atMs: number }) | null;
};

export class S3Sim {
  readonly cluster: S3Cluster;
  readonly world: S3Cluster["world"];
  /** The clients of the bucket `docs`, which also run the operator's commands. */
  readonly clients: S3Clients;
  private readonly others = new Map<string, S3Clients>();
  readonly checkers: S3Checkers;
  lastPut: SentPut | null = null;

  constructor(options: S3ClusterOptions) {
    this.cluster = new S3Cluster(options);
    this.world = this.cluster.world;
    this.clients = new S3Clients(this.cluster);
    this.checkers = new S3Checkers(this.cluster);
    this.world.addCheck(() => {
      const { violation } = this.clients;
      this.clients.violation = null;
      return violation ?? this.checkers.check();
    });
  }

  clientsOf(bucket: string): S3Clients {
    if (bucket === this.clients.bucket) return this.clients;
    const clients = this.others.get(bucket) ?? new S3Clients(this.cluster, bucket, this.clients);
    this.others.set(bucket, clients);
    return clients;
  }

  /** The clients of every bucket but that of the probes. */
  userClients(): S3Clients[] {
    return [this.clients, ...this.others.values()].filter(({ bucket }) => bucket !== PROBE_BUCKET);
  }

  isProbeChunk(id: ChunkId): boolean {
    return this.others.get(PROBE_BUCKET)?.chunkIds.has(id) === true;
  }

  /** The buckets that the node with the most versions has. */
  buckets(): string[] {
    const rows = this.cluster.rowsAt(this.cluster.newest());
    return rows === null ? [] : bucketsIn(rows);
  }

  wait(requests: readonly SimS3Request[]): void {
    runFor(this.world, ANSWER_MS, () => requests.every((each) => outcomeText(each) !== null));
  }

  /** Runs the expiry pass on a node, and raises its commit floor, below which its chunks can no longer commit. */
  expire(id: NodeId, onExpired?: (uploadCount: number) => void): SimS3Request {
    return this.clients.operate(id, "expire", function* (table) {
      const report = { versions: 0, uploads: 0 };
      yield* table.prepareCollect(report);
      onExpired?.(report.uploads);
      return `${pluralized(report.uploads, "upload")} expired`;
    });
  }

  /** Collects garbage on a node. With `isStale`, it relies on its own replica without asking the leader. */
  collect(id: NodeId, isStale = false, graceMs = 0): SimS3Request {
    return this.clients.operate(id, "gc", function* (table) {
      const report = emptyGcReport();
      const options = { graceMs, isDryRun: false };
      yield* isStale ? table.collector.pass(report, options) : table.collect(report, options);
      const { live, pending, deleted } = report;
      return `${pluralized(live.chunks, "live chunk")}, ${pending.chunks} pending, ${deleted.chunks} deleted`;
    });
  }

  /** Runs the collector's periodic round now. */
  round(id: NodeId, isStale = false, graceMs = 0): SimS3Request {
    return this.clients.operate(id, "gc", function* (table) {
      const report = emptyGcReport();
      const options = { graceMs, isDryRun: false };
      yield* isStale
        ? table.collector.round(report, options)
        : table.collect(report, options, "round");
      return `${report.waiting.chunks} waiting, ${report.deleted.chunks} deleted`;
    });
  }

  /** Runs one of the operator's routes, which take the admin token. */
  administer(id: NodeId, text: string, work: (admin: S3Admin) => Task<unknown>): SimS3Request {
    return this.clients.operate(id, text, function* (table) {
      const { keyring, random } = simHostOf(table).gateway;
      const secret = { keyring: () => keyring, isWrong: () => false };
      const health = (): Health => ALIVE;
      try {
        yield* work(new S3Admin({ url: () => null, health, table: () => table, secret, random }));
      } catch (error) {
        if (error instanceof EngineError) return failedReply(error.code, error.message);
        throw error;
      }
      return "200";
    });
  }

  /** Says whether the cluster codes its standard class. */
  setCoding(id: NodeId, isStandardCoded: boolean): SimS3Request {
    return this.clients.operate(id, "coding", function* (table) {
      yield* beginCodingAt(table);
      return commitReply(yield* table.commit({ kind: "set-coding", isStandardCoded }), "200");
    });
  }

  /** Runs a node's part of the conversions now. */
  convert(id: NodeId): SimS3Request {
    return this.clients.operate(id, "convert", function* ({ converter }) {
      yield* converter.review();
      yield* converter.run();
      return "200";
    });
  }

  /** Counts what these buckets hold below the prefix. */
  usage(id: NodeId, buckets: readonly string[], prefix: string): SimS3Request {
    return this.clients.operate(id, "du", function* (table) {
      const texts: string[] = [];
      for (const bucket of buckets) {
        const pages: UsagePage[] = [];
        for (let from: string | null = ""; from !== null; from = pages.at(-1)?.next ?? null)
          pages.push(yield* readUsage(table, new URLSearchParams({ bucket, prefix, from })));
        const tallies = Object.entries(USAGE_NOUNS).map(([kind, noun]) => {
          const sum = (of: "count" | "bytes"): number =>
            pages.reduce((total, page) => total + page[kind as keyof typeof USAGE_NOUNS][of], 0);
          return `${pluralized(sum("count"), noun)} (${sizeText(sum("bytes"))})`;
        });
        texts.push(`${bucket}/${escapeLine(prefix)} has ${tallies.join(", ")}`);
      }
      return texts.join("; ") || "no buckets";
    });
  }

  scrub(id: NodeId): SimS3Request {
    return this.clients.operate(id, "scrub", function* (table) {
      const report = newRepairReport();
      yield* table.scrub(report);
      const { chunks, damaged, repaired, copied, failed } = report;
      const message = `${chunks} read, ${damaged} damaged, ${repaired} repaired, ${copied} copied, ${failed} failed`;
      return failed === 0 ? message : { code: "CHUNK_UNREADABLE", message };
    });
  }
}
