/**
 * Carries the records of audited buckets into the log. The leader signs a leaf for each record after
 * a bucket's cursor, adds it, and moves the cursor once the leaf is published. Signatures are
 * deterministic and the log holds equal bytes once, so any leader may send any leaf again.
 */

import { EngineError } from "../../base/errors.ts";
import type { Hash } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { leafHash } from "../../log/format/merkle.ts";
import { AUDIT_ITEMS_MAX, LEAF_COUNT_MAX } from "../../wire/s3-messages.ts";
import { commit, type S3Deps } from "../chunks/deps.ts";
import { auditHash, signLeaf } from "../metadata/audit/record.ts";
import { auditOf } from "../metadata/audit/trail.ts";
import { nextRowKey, RAW_CODEC, type S3Rows } from "../metadata/rows.ts";
import { type Audit, keyParts, prefixes, rowKeys } from "../metadata/schema.ts";
import type { LogClient } from "./log-client.ts";

/** The most leaves in flight: added to the log, but not yet published. */
const WINDOW_COUNT = 8_192;
/** The most leaves that are signed in one event-loop iteration. */
const BATCH_COUNT = 64;
/** If the log publishes no leaf for this long, all leaves in flight are sent again. */
const STALL_MS = 5_000;
const SAVE_MS = 1_000;
/** After sending this many leaves at once, the relay pauses to batch: a log merge costs as much as dozens of PUTs. */
const BUSY_COUNT = 8;
const GATHER_MS_MAX = 1_000;
/** The shortest batching delay. The delay shrinks if a batch would otherwise exceed one request. */
const GATHER_MS_MIN = 500;
const GATHERED_COUNT = 0.9 * LEAF_COUNT_MAX;

/** Opens the signing key of a bucket. Throws an EngineError if this node cannot. */
export type AuditKeySource = (audit: Audit) => Uint8Array;
type Signed = { readonly bucketId: number; readonly seq: number; readonly leaf: Uint8Array };
type Sent = { readonly bucketId: number; readonly seq: number; readonly hash: Hash };

export function signedLeafOf(
  rows: S3Rows,
  bucketId: number,
  seq: number,
  audit: Audit,
  seed: Uint8Array,
): Uint8Array {
  const text = rows.get(rowKeys.record(bucketId, seq), RAW_CODEC);
  if (text === null) throw new EngineError("NOT_FOUND", `record ${seq} of ${audit.id} is missing`);
  return signLeaf(seed, { id: audit.id, seq, hash: auditHash(text) });
}

export class AuditRelay {
  private readonly deps: S3Deps;
  private readonly log: LogClient;
  private readonly seedOf: AuditKeySource;
  /** The leaves that were added to the log but are not published yet, in the order of sending. */
  private flight: Sent[] = [];
  /** For each bucket, the number of the next record to send. `published` has the next to appear in the log. */
  private readonly sent = new Map<number, number>();
  private readonly published = new Map<number, number>();
  /** The buckets take turns: the next batch begins at this row. */
  private from: Uint8Array = prefixes.auditWork;
  private progressMs = 0;
  private sentMs = 0;
  private gathersUntilMs = 0;
  private savedMs = Number.NEGATIVE_INFINITY;

  constructor(deps: S3Deps, log: LogClient, seedOf: AuditKeySource) {
    this.deps = deps;
    this.log = log;
    this.seedOf = seedOf;
  }

  *turn(): Task {
    const { deps } = this;
    if (deps.leader() !== deps.self) {
      this.forget();
      this.published.clear();
      return;
    }
    yield* this.confirm();
    if (deps.monotonicMs() - this.savedMs >= SAVE_MS) yield* this.save();
    if (deps.monotonicMs() < this.gathersUntilMs) return;
    const [startMs, before] = [deps.monotonicMs(), this.flight.length];
    while (this.flight.length < WINDOW_COUNT && (yield* this.send()) === LEAF_COUNT_MAX);
    const count = this.flight.length - before;
    if (count >= BUSY_COUNT) {
      const fillMs = ((startMs - this.sentMs) * GATHERED_COUNT) / count;
      this.gathersUntilMs = startMs + Math.min(GATHER_MS_MAX, Math.max(GATHER_MS_MIN, fillMs));
    }
    this.sentMs = startMs;
  }

  private forget(): void {
    this.flight = [];
    this.sent.clear();
  }

  private *confirm(): Task {
    const { deps, log } = this;
    while (this.flight.length > 0) {
      const requests = this.flight.slice(0, LEAF_COUNT_MAX);
      const { count } = yield* log.find(requests.map(({ hash }) => hash));
      for (const { bucketId, seq } of this.flight.splice(0, count)) {
        const next = this.published.get(bucketId) ?? 0;
        invariant(seq >= next, "audit: the leaves of a bucket are confirmed in order");
        this.published.set(bucketId, seq + 1);
      }
      if (count > 0) this.progressMs = deps.monotonicMs();
      if (count < requests.length) break;
    }
    if (this.flight.length === 0 || deps.monotonicMs() - this.progressMs < STALL_MS) return;
    deps.mark(
      "table.work-postponed",
      `${this.flight.length} leaves are not published yet, and are sent again`,
    );
    this.forget();
    log.rotateNodes();
  }

  /** Adds as many leaves as fit in one request, since each request starts a merge round. Returns their number. */
  private *send(): Task<number> {
    const batch: Signed[] = [];
    const signed = new Map(this.sent);
    for (;;) {
      const more = this.deps.read((rows) => this.nextBatch(rows, signed));
      for (const { bucketId, seq } of more) signed.set(bucketId, seq + 1);
      batch.push(...more);
      if (more.length < BATCH_COUNT || batch.length + BATCH_COUNT > LEAF_COUNT_MAX) break;
      yield* sleep(this.deps, 1, "relay");
    }
    if (batch.length === 0) return 0;
    yield* this.log.add(batch.map(({ leaf }) => leaf));
    if (this.flight.length === 0) this.progressMs = this.deps.monotonicMs();
    for (const { bucketId, seq, leaf } of batch) {
      this.flight.push({ bucketId, seq, hash: leafHash(leaf) });
      this.sent.set(bucketId, seq + 1);
    }
    return batch.length;
  }

  /** Signs the next batch of leaves. `signed` has each bucket's first record that is not signed yet. */
  private nextBatch(rows: S3Rows, signed: ReadonlyMap<number, number>): Signed[] {
    const batch: Signed[] = [];
    const page = rows.page(prefixes.auditWork, this.from, AUDIT_ITEMS_MAX);
    const isResumed = this.from !== prefixes.auditWork;
    for (const { key } of page) {
      this.from = nextRowKey(key);
      const bucketId = keyParts.number(key);
      const audit = auditOf(rows, bucketId);
      if (audit === null) continue;
      const known = [signed, this.published].map((counts) => counts.get(bucketId) ?? 0);
      const from = Math.max(audit.logged, ...known);
      const to = Math.min(audit.count, from + BATCH_COUNT - batch.length);
      if (from >= to) continue;
      try {
        const seed = this.seedOf(audit);
        for (let seq = from; seq < to; seq++)
          batch.push({ bucketId, seq, leaf: signedLeafOf(rows, bucketId, seq, audit, seed) });
      } catch (error) {
        // A lost key or record holds up only its own bucket.
        if (!(error instanceof EngineError)) throw error;
        this.deps.mark("table.work-postponed", error.message);
      }
      if (batch.length === BATCH_COUNT) return batch;
    }
    if (page.length === AUDIT_ITEMS_MAX) return batch;
    this.from = prefixes.auditWork;
    return batch.length === 0 && isResumed ? this.nextBatch(rows, signed) : batch;
  }

  /** Commits how many of each bucket's records are published, so that those of deleted buckets can be removed. */
  private *save(): Task {
    const { deps, published, sent } = this;
    const items = deps.read((rows) => {
      const ended = rows
        .page(prefixes.auditWork, prefixes.auditWork, AUDIT_ITEMS_MAX)
        .map(({ key }) => keyParts.number(key))
        .filter((bucketId) => {
          const audit = auditOf(rows, bucketId);
          return audit?.phase === "deleted" && audit.logged === audit.count;
        });
      return [...new Set([...published.keys(), ...ended])]
        .slice(0, AUDIT_ITEMS_MAX)
        .map((bucketId) => ({ bucketId, count: published.get(bucketId) ?? 0 }));
    });
    this.savedMs = deps.monotonicMs();
    if (items.length === 0) return;
    yield* commit(deps, { kind: "audit-logged", items });
    for (const { bucketId, count } of items) {
      published.delete(bucketId);
      if (sent.get(bucketId) === count) sent.delete(bucketId);
    }
  }
}
