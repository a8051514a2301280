/**
 * The audit of the simulated bucket: the production relay on each node, joined to the simulated log
 * of the same nodes, and the production auditor, which reads their disks.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { publicKeyOf } from "../../base/ed25519.ts";
import type { Snapshot } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import { bundleOffsets, entryAt } from "../../log/format/entry.ts";
import { LogReader } from "../../log/format/reader.ts";
import { publishedCount } from "../../log/merge/find.ts";
import { mergeRows as logRows } from "../../log/merge/records.ts";
import { Auditor, newAuditorState } from "../../s3/audit/auditor.ts";
import { compareVersions, type VersionListingEntry } from "../../s3/audit/comparison.ts";
import { AuditFindings, versionName } from "../../s3/audit/findings.ts";
import { LogClient } from "../../s3/audit/log-client.ts";
import { startAuditWork } from "../../s3/audit/work.ts";
import { chunkSpans, type LocatedVersion, locateData } from "../../s3/chunks/transfer/reader.ts";
import {
  auditHash,
  objectDigest,
  PieceHasher,
  verifyAuditLeaf,
} from "../../s3/metadata/audit/record.ts";
import { auditOf } from "../../s3/metadata/audit/trail.ts";
import { listVersions } from "../../s3/metadata/listing.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { type Audit, type Digest, rowKeys, versionIdOf } from "../../s3/metadata/schema.ts";
import type { S3Node } from "../../s3/service/node.ts";
import type { Answer, RequestOf } from "../../wire/messages.ts";
import type { MergeCluster } from "../log/world.ts";
import { BUCKET, bucketOf } from "./cluster.ts";
import { bucketRef } from "./command-parts.ts";
import type { AuditHooks } from "./node.ts";
import { AUDIT_LAGGING, failedReply, type SimS3Request } from "./replies.ts";
import type { S3Sim } from "./simulation.ts";

/** A bucket's audit key. The simulation has no cluster secret, so the key's seed is stored unencrypted. */
function keyOf(bucket: string): { id: string; sealedSeed: Uint8Array; saltKey: string } {
  const seed =
    bucket === BUCKET ? new Uint8Array(32).fill(7) : Uint8Array.fromHex(auditHash(bucket));
  return { id: publicKeyOf(seed).toHex(), sealedSeed: seed, saltKey: auditHash("salt") };
}

export function listAllVersions(rows: S3Rows, bucket: number): VersionListingEntry[] {
  const all = {
    bucket,
    prefix: "",
    delimiter: "",
    marker: "",
    stampMarker: null,
    countMax: Number.POSITIVE_INFINITY,
  };
  return listVersions(rows, all).entries.map(({ key, head, isLatest }) => ({
    key,
    version: versionIdOf(head),
    isLatest,
    dateS: Math.floor(head.modifiedMs / 1_000),
    ...(head.isMarker ? {} : { size: head.size, etag: head.etag }),
  }));
}

function* hashVersion(table: S3Node, { version, parts, inline }: LocatedVersion): Task<Digest[]> {
  const hasher = new PieceHasher(
    parts === null ? undefined : Array.from(parts, ({ size }) => size),
  );
  const reader = table.mover.openReader(chunkSpans(parts ?? [version], 0, version.size));
  for (let piece = inline ?? (yield* reader.next()); piece !== null; piece = yield* reader.next())
    hasher.update(piece);
  return hasher.finish();
}

export class SimulatedAudit implements AuditHooks {
  private readonly sim: S3Sim;
  private readonly log: MergeCluster;

  constructor(sim: S3Sim, log: MergeCluster) {
    this.sim = sim;
    this.log = log;
  }

  /** Begins a bucket's audit. No node runs a relay before the first call. */
  begin(via: NodeId, bucket = BUCKET): SimS3Request {
    const { cluster, clients } = this.sim;
    cluster.runAudit(this);
    return clients.operate(via, "audit on", function* (table) {
      const { error } = yield* table.commit({
        kind: "audit-start",
        ...bucketRef(table, bucket),
        ...keyOf(bucket),
        replaces: null,
        isKeyLost: null,
      });
      return error === "" ? "200" : failedReply("S3_CONFLICT", `409 ${error}`);
    });
  }

  startOn(table: S3Node): void {
    const client = new LogClient(table.deps, () => this.log.shape);
    const all = startAuditWork(
      table,
      client,
      ({ sealedSeed }) => sealedSeed,
      (located) => hashVersion(table, located),
    );
    for (const work of all) work.onDone(() => work.result());
  }

  /** Answers the audit relay. An add is acknowledged before its receipt, so it is lost more often than in reality. */
  answer(
    node: NodeId,
    snap: Snapshot,
    body: RequestOf<"chunk.log-add" | "chunk.log-find">,
  ): Answer {
    const { log } = this;
    if (body.kind === "chunk.log-find")
      return {
        kind: "chunk.log-has",
        count: publishedCount(snap, log.config(node), body.hashes).count,
        proof: "",
      };
    log.world.request(node, { kind: "add", bundle: body.bundle }, log.service);
    return { kind: "chunk.ack" };
  }

  /** A bucket's audit state on the most up-to-date node, or null if it is not audited. */
  state(bucket = BUCKET): Audit | null {
    const { cluster } = this.sim;
    const rows = cluster.rowsAt(cluster.newest());
    return rows && auditOf(rows, bucketOf(rows, bucket).id);
  }

  records(rows: S3Rows, bucket = BUCKET): string[] {
    return Array.from(rows.scan(rowKeys.recordTexts(bucketOf(rows, bucket).id)), ({ value }) =>
      fromUtf8(value),
    );
  }

  /** The log entries that the node has published. */
  entries(node: NodeId, snap: Snapshot): Uint8Array[] {
    const { log } = this.log.config(node);
    const size = logRows.published(snap, log)?.size ?? 0;
    if (size === 0) return [];
    const { bundle } = new LogReader(snap, log).entries(0, size, Number.MAX_SAFE_INTEGER);
    const offsets = bundleOffsets(bundle);
    return Array.from({ length: size }, (_, at) => entryAt(bundle, offsets, at));
  }

  /** Audits a bucket as `cairn s3 audit --deep` does. The outcome begins with `passes` if all is well. */
  check(via: NodeId, name = BUCKET): SimS3Request {
    const { cluster, clients } = this.sim;
    const findings = new AuditFindings();
    const memory = newAuditorState(name, this.state(name)?.id ?? keyOf(name).id);
    const rules = { nowMs: () => Number.POSITIVE_INFINITY, allowsBypass: true };
    const auditor = new Auditor(memory, rules, findings);
    const checkRows = (rows: S3Rows): Map<string, LocatedVersion> => {
      for (const text of this.records(rows, name)) auditor.addRecord(text);
      for (const [index, entry] of this.entries(via, cluster.snapOf(via)).entries())
        auditor.addLeaf(verifyAuditLeaf(entry, auditor.id), index);
      const bucket = bucketOf(rows, name);
      if (auditor.isReady) compareVersions(auditor, listAllVersions(rows, bucket.id));
      findings.throwFirst();
      return new Map(
        auditor.known.all().flatMap(({ key }) => {
          const found = findVersion(rows, bucket, key, null);
          return found === null ? [] : [[key, locateData(rows, found.version)]];
        }),
      );
    };
    return clients.operate(via, "audit check", function* (table) {
      const objects = table.deps.read(checkRows);
      const { loggedCount, count } = auditor;
      if (!auditor.isReady)
        return { ...AUDIT_LAGGING, message: "not all objects have a record yet" };
      if (loggedCount < count)
        return { ...AUDIT_LAGGING, message: `record ${loggedCount} is not in the log yet` };
      for (const recorded of auditor.known.all()) {
        const located = objects.get(recorded.key) as LocatedVersion;
        if (
          objectDigest(yield* hashVersion(table, located), located.parts !== null) !==
          recorded.sha256
        )
          findings.add(
            "different",
            `${versionName(recorded)} has other bytes than record ${recorded.seq}`,
          );
      }
      findings.throwFirst();
      return `passes: records ${count}, objects ${objects.size}`;
    });
  }
}
