/**
 * One audit of a live bucket: feeds the `Auditor` with the log, the records, the listing and the
 * bytes. Clients may write meanwhile, so records are always read after what they must explain.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { equalBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { BUNDLE_COUNT } from "../../log/format/entry.ts";
import { verifyCheckpoint } from "../../log/format/log-key.ts";
import type { LogSource } from "../../log/format/verify.ts";
import { unquoted } from "../../s3/api/attributes.ts";
import { Auditor, finding, type Listed, noMemory, type Recorded } from "../../s3/audit/auditor.ts";
import { openLeafInPool } from "../../s3/audit/record.ts";
import { ProvenTiles } from "../proven-tiles.ts";
import type { S3Client } from "../s3.ts";
import { doubtAbout } from "./deep.ts";
import { ADOPTION_ADVICE, type AuditState, askAudit, recordPages } from "./records.ts";
import type { SavedAudit } from "./state-file.ts";
import type { Trust } from "./trust.ts";

const POLL_MS = 100;
const READS_AT_ONCE = 8;

export type AuditPlan = {
  readonly bucket: string;
  readonly client: S3Client;
  readonly log: LogSource;
  readonly trust: Trust;
  readonly saved: SavedAudit | null;
  readonly wantedId: string | undefined;
  readonly isDeep: boolean;
  /** For records to reach the log. */
  readonly waitMs: number;
};

export type AuditReport = {
  readonly saved: SavedAudit;
  readonly logSize: number;
  /** Of a deep audit: the versions that were read, and those under a customer key or replaced meanwhile. */
  readonly hashed: number;
  readonly skipped: number;
};

const isMissing = (error: unknown): error is EngineError =>
  error instanceof EngineError && error.code === "NOT_FOUND";

export async function auditBucket(plan: AuditPlan): Promise<AuditReport> {
  const { bucket, client, saved } = plan;
  const wantedId = saved?.id ?? plan.wantedId;
  const { state } = await askAudit(client, bucket).catch((error: unknown) => {
    throw wantedId !== undefined && isMissing(error)
      ? finding(`the audited bucket is gone: ${error.message}`)
      : error;
  });
  if ((wantedId ?? state.id) !== state.id)
    throw finding(`the bucket's audit has the ID ${state.id}, not ${wantedId}: it was begun again`);
  return new Run(plan, state).all();
}

class Run {
  private readonly plan: AuditPlan;
  private readonly auditor: Auditor;
  /** As the cluster last told it. */
  private state: AuditState;
  /** The log is scanned up to this checkpoint. */
  private note: string | null;
  private logSize = 0;

  constructor(plan: AuditPlan, state: AuditState) {
    this.plan = plan;
    this.state = state;
    this.auditor = new Auditor(plan.saved ?? noMemory(plan.bucket, state.id, state.first));
    this.note = plan.saved?.checkpoint ?? null;
  }

  async all(): Promise<AuditReport> {
    const { auditor, plan } = this;
    await this.followLog();
    if (!auditor.isReady)
      throw new EngineError(
        "NOT_READY",
        `the objects that ${plan.bucket} had before its audit are not all recorded yet; ${ADOPTION_ADVICE}`,
      );
    auditor.watch();
    const listing = await this.list();
    await this.readRecords();
    auditor.compare(listing);
    const counts = plan.isDeep ? await this.hashAll() : { hashed: 0, skipped: 0 };
    await this.awaitLeaves();
    return {
      saved: { ...auditor.memory(), checkpoint: this.note ?? "" },
      logSize: this.logSize,
      ...counts,
    };
  }

  private async readRecords(): Promise<void> {
    const { auditor, plan } = this;
    for await (const { state, records } of recordPages(plan.client, plan.bucket, auditor.count)) {
      this.state = state;
      if (state.count < auditor.count)
        throw finding(
          `record ${state.count} is gone: an earlier audit saw ${auditor.count} records`,
        );
      for (const text of records) auditor.addRecord(text);
    }
  }

  /** Takes the newest checkpoint, then the records, and then the entries that are new. */
  private async followLog(): Promise<void> {
    const { auditor } = this;
    const { log, trust } = this.plan;
    // Its witnesses were checked when it was new, and the policy may have changed since.
    const old =
      this.note === null ? null : verifyCheckpoint(utf8(this.note), trust.keyFor(this.note));
    const note = await this.newestNote(old?.size ?? 0);
    const head = trust.open(note);
    const tiles = await ProvenTiles.open(log, head);
    if (
      old !== null &&
      !equalBytes(await tiles.compute((reader) => reader.rootAt(old.size)), old.root)
    )
      throw new EngineError(
        "LOG_HEAD_FORK",
        `the log does not extend the checkpoint of size ${old.size} that was seen before`,
      );
    await this.readRecords();
    for (let at = old?.size ?? 0; at < head.size; ) {
      const end = Math.min(head.size, (Math.floor(at / BUNDLE_COUNT) + 1) * BUNDLE_COUNT);
      const entries = await tiles.entries(at, end);
      const leaves = await Promise.all(
        entries.map(({ entry }) => openLeafInPool(entry, auditor.id)),
      );
      for (const [offset, leaf] of leaves.entries()) auditor.addLeaf(leaf, at + offset);
      at = end;
    }
    [this.note, this.logSize] = [note, head.size];
  }

  /** A frontend or a cache may lag for a moment. */
  private async newestNote(sizeMin: number): Promise<string> {
    const { log, trust, waitMs } = this.plan;
    for (const untilMs = performance.now() + waitMs; ; await sleep(POLL_MS)) {
      const bytes = await log.read("checkpoint");
      if (bytes === null) throw new EngineError("NOT_FOUND", "the log has no checkpoint");
      const { size } = trust.open(fromUtf8(bytes));
      if (size >= sizeMin) return fromUtf8(bytes);
      if (performance.now() >= untilMs)
        throw new EngineError(
          "LOG_HEAD_ROLLBACK",
          `the log has ${size} entries, and had ${sizeMin} before`,
        );
    }
  }

  /** Whatever the audit has relied on must be in the log before it passes. */
  private async awaitLeaves(): Promise<void> {
    const { auditor, plan } = this;
    const { count } = auditor;
    const { logged } = this.state;
    for (const untilMs = performance.now() + plan.waitMs; ; await sleep(POLL_MS)) {
      const [seq = count] = auditor.awaited.keys();
      if (seq >= count) return;
      if (performance.now() < untilMs) await this.followLog();
      else if (seq < logged)
        throw finding(`record ${seq} is not in the log, although the cluster says that it is`);
      else
        throw new EngineError(
          "TIMEOUT",
          `record ${seq} of ${plan.bucket} is not in the log yet; see \`cairn status\``,
        );
    }
  }

  private async list(): Promise<Listed[]> {
    const { client, bucket } = this.plan;
    const listing: Listed[] = [];
    for (let next = {}; ; ) {
      const query = { versions: "", "encoding-type": "url", ...next };
      const page = await client.xml({ method: "GET", path: bucket, query }, "ListVersionsResult");
      for (const each of [...page.all("Version"), ...page.all("DeleteMarker")]) {
        const [size, etag] = [each.text("Size"), each.text("ETag")];
        listing.push({
          key: decodeURIComponent(each.required("Key")),
          version: each.required("VersionId"),
          isLatest: each.text("IsLatest") === "true",
          size: size === null ? undefined : Number(size),
          etag: etag === null ? undefined : unquoted(etag),
        });
      }
      if (page.text("IsTruncated") !== "true") return listing;
      next = {
        "key-marker": decodeURIComponent(page.required("NextKeyMarker")),
        "version-id-marker": page.text("NextVersionIdMarker") ?? "",
      };
    }
  }

  /** The newest version is read as other clients read it, and by its ID if one wrote meanwhile. */
  private async hashAll(): Promise<Pick<AuditReport, "hashed" | "skipped">> {
    const { auditor } = this;
    auditor.watch();
    const latest = auditor.latest();
    const objects = auditor.versions().filter(({ etag }) => etag !== undefined);
    const readable = objects.filter(({ sha256 }) => sha256 !== undefined);
    const doubts = await this.doubtsAbout(readable, (each) => !latest.has(each));
    const overtaken = [...doubts.keys()].filter(
      (each) => latest.has(each) && auditor.hasKeyChanged(each.key) && !auditor.hasChanged(each),
    );
    for (const each of overtaken) doubts.delete(each);
    for (const [each, doubt] of await this.doubtsAbout(overtaken, () => true))
      doubts.set(each, doubt);
    for (const [each, doubt] of [...doubts].sort(([a], [b]) => a.seq - b.seq))
      if (!auditor.hasChanged(each)) throw doubt;
    const hashed = readable.length - doubts.size;
    return { hashed, skipped: objects.length - hashed };
  }

  /** Reads the versions, and then the records that could excuse them. */
  private async doubtsAbout(
    versions: readonly Recorded[],
    isById: (recorded: Recorded) => boolean,
  ): Promise<Map<Recorded, EngineError>> {
    const { client, bucket } = this.plan;
    const [queue, doubts] = [versions.values(), new Map<Recorded, EngineError>()];
    const work = async (): Promise<void> => {
      for (const recorded of queue) {
        const doubt = await doubtAbout(client, bucket, recorded, isById(recorded));
        if (doubt !== null) doubts.set(recorded, doubt);
      }
    };
    await Promise.all(Array.from({ length: READS_AT_ONCE }, work));
    if (doubts.size > 0) await this.readRecords();
    return doubts;
  }
}
