/**
 * Finds the copies that a node lacks after its disks or the members have changed, at full speed, and
 * goes on after a restart. A node whose disks are the same checks only a sample of its chunks, after
 * its start and every ten minutes. A copy that is missing there counts as a change of the disks.
 * One that a reader or the scrubber finds missing begins the check too. A node with data disks takes
 * no further sample while S3 is unchanged, so that they can spin down.
 */

import type { OwedWork } from "../../../base/backlog.ts";
import { SavedCursor } from "../../../host/saved-cursor.ts";
import { forEachTask, type Task } from "../../../host/task.ts";
import { flag, nullable, struct, text } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { chunkId } from "../../../wire/s3-messages.ts";
import { lastS3Version } from "../../metadata/format.ts";
import { nodesOf } from "../../metadata/layout.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import {
  bootOf,
  type Chunk,
  type ChunkId,
  COPY_COUNT,
  FIRST_CHUNK,
  keyParts,
  prefixes,
  rowKeys,
  versionOf,
} from "../../metadata/schema.ts";
import { commitFloors, decodeChunkRow, sampleChunks, scanChunks } from "../chunk-rows.ts";
import { changeDigest, disksDigest, readBarrier, type S3Deps, scanPages } from "../deps.ts";
import type { Placement } from "../placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import { CanaryChunks } from "./canaries.ts";
import { newRepairReport, RETRY_MS, type Repairer, type RepairReport } from "./repair.ts";

const SAMPLE_MS = 600_000;
const INHERITED_SAMPLE_COUNT = 256;
/** The start-up check for missing chunks is reported as a refill after this long, since it may be resuming one. */
const CHECK_MS_MAX = 10_000;

const checkRow = record("check of chunks", {
  /** Digests of the disks and of the members at the start of the last check. */
  disks: text(16),
  members: text(16),
  /** The unfinished check, or null. Without `looksAtDisks`, it only copies under-replicated chunks. */
  pass: nullable(struct({ from: chunkId, looksAtDisks: flag })),
});
type CheckRow = ReturnType<typeof checkRow.decode>;

/** A check's progress. `share` is from 0 to 1, and `remainingMs` is null until a rate is known. */
export type CheckProgress = { readonly share: number; readonly remainingMs: number | null };

type Running = {
  readonly report: RepairReport;
  readonly sinceMs: number;
  /** The chunk rows that this run has checked. */
  passedCount: number;
  /** The number of chunk rows before this check's starting point, and in all. Null until they are counted. */
  counts: { readonly before: number; readonly all: number } | null;
};

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly repairer: Repairer;
  readonly store: ChunkStore;
};

/** Whether one of the oldest chunks names this node as a holder, and was begun before the members last changed. */
const hasInherited = (deps: S3Deps, rows: S3Rows): boolean =>
  rows
    .page(prefixes.chunk, prefixes.chunk, INHERITED_SAMPLE_COUNT)
    .map(decodeChunkRow)
    .some(
      (chunk) =>
        nodesOf(chunk).includes(deps.self) && versionOf(bootOf(chunk.id)) < deps.mapVersion(),
    );

export class MissingCopyCheck {
  /** Whether this node has looked for its missing copies since its start, and fetched what it could. */
  hasChecked = false;
  private readonly parts: Parts;
  private readonly saved: SavedCursor<CheckRow>;
  private readonly canaries: CanaryChunks;
  /** Whether this process has begun the first check that its disk has ever had. */
  private hasBegunFirst = false;
  private running: Running | null = null;
  /** The disk change counter at the start of the latest check, and of the latest complete check. */
  private readonly changes = { begun: 0, checked: 0 };
  private sampledMs = -SAMPLE_MS; // when the last sample was checked
  private sampledVersion = -1; // the last version of S3 at that time
  private goneSeen = ""; // the last result of `goneText`
  /** Whether a missing copy was found that no running check will reach. */
  private hasSeenLoss = false;
  /**
   * A delayed second check of the chunk IDs from `floors` on. A chunk that a lost disk had acknowledged
   * may be committed only after the first check has passed its ID.
   */
  private late: { readonly floors: readonly ChunkId[]; readonly dueMs: number } | null = null;

  constructor(parts: Parts) {
    this.parts = parts;
    this.canaries = new CanaryChunks(parts.deps, parts.store);
    this.saved = new SavedCursor(parts.deps, "s3/check", checkRow, {
      disks: "",
      members: "",
      pass: null,
    });
    parts.repairer.onMissing = (chunk) => {
      this.hasSeenLoss ||= this.isPassed(chunk);
    };
  }

  /** Whether this node is fetching missing copies, or has yet to check for losses after a disk change. */
  get isRefilling(): boolean {
    const { running } = this;
    const { deps } = this.parts;
    if (running !== null && running.report.damaged + running.report.copied > 0) return true;
    if (this.hasChecked) return deps.diskChanges() !== this.changes.checked;
    // A replacement is known to lack its chunks, before its first check has found any of them missing.
    const isFirst = this.hasBegunFirst || this.saved.value.disks === "";
    if (isFirst && deps.read((rows) => hasInherited(deps, rows))) return true;
    return running !== null && deps.monotonicMs() - running.sinceMs > CHECK_MS_MAX;
  }

  /** The progress of the running check, or null if none has counted the chunks. */
  get progress(): CheckProgress | null {
    if (this.running?.counts == null) return null;
    const { counts, passedCount, sinceMs } = this.running;
    const leftCount = Math.max(0, counts.all - counts.before - passedCount);
    const eachMs = (this.parts.deps.monotonicMs() - sinceMs) / passedCount;
    const remainingMs = passedCount === 0 ? null : Math.round(leftCount * eachMs);
    return { share: 1 - leftCount / Math.max(1, counts.all), remainingMs };
  }

  owed(): OwedWork[] {
    if (!this.isRefilling) return [];
    const share = Math.floor(100 * (this.progress?.share ?? 0));
    const reason = `it looks for the files that it lacks, and has been through ${share}% of the chunks`;
    return [{ job: "repair", subject: "its disks' chunks", reason }];
  }

  *run(): Task {
    yield* this.beginIfDue();
    const { pass } = this.saved.value;
    if (pass?.looksAtDisks !== true) this.hasChecked = true;
    if (pass === null) return yield* this.canaries.renew();
    const { deps } = this.parts;
    yield* readBarrier(deps);
    const report = this.running?.report ?? newRepairReport();
    const running: Running = { report, sinceMs: deps.monotonicMs(), passedCount: 0, counts: null };
    this.running = running;
    yield* forEachTask(
      [this.count(running, pass.from), this.walk(running, pass)],
      2,
      (task) => task,
    );
    yield* this.saved.save({ pass: null });
    this.running = null;
    this.changes.checked = this.changes.begun;
    this.hasChecked = true;
  }

  *checkLate(): Task {
    const { late } = this;
    const { deps, repairer } = this.parts;
    if (late === null || deps.monotonicMs() < late.dueMs) return;
    yield* readBarrier(deps);
    for (const floor of late.floors)
      yield* scanChunks(
        deps,
        (batch) => repairer.visit(batch, newRepairReport(), { reads: false }),
        floor,
        rowKeys.chunksOf(bootOf(floor)),
      );
    if (this.late === late) this.late = null;
  }

  private *beginIfDue(): Task {
    const { deps, repairer } = this.parts;
    const isSampleDue = this.isSampleDue();
    if (isSampleDue) yield* readBarrier(deps);
    const was = this.saved.value;
    this.hasBegunFirst ||= was.disks === "";
    const changes = deps.diskChanges();
    const disks = disksDigest(deps);
    const gone = this.goneText();
    const members = changeDigest([deps.members(), deps.leaving()]);
    let areDisksNew = changes !== this.changes.begun || disks !== was.disks;
    if (isSampleDue && !areDisksNew) {
      const sample = [...(yield* sampleChunks(deps)), ...this.canaries.chunks()];
      const passed = sample.filter((chunk) => this.isPassed(chunk));
      areDisksNew = (yield* repairer.newlyMissing(passed)).length > 0;
    }
    const looksAtDisks = repairer.takeOverflow() || areDisksNew || this.hasSeenLoss;
    this.hasSeenLoss = false;
    const arePlacesNew =
      repairer.widening.takeReopened() || (gone !== "" && gone !== this.goneSeen);
    if (looksAtDisks || members !== was.members || arePlacesNew) {
      const pass = {
        from: FIRST_CHUNK,
        looksAtDisks: looksAtDisks || was.pass?.looksAtDisks === true,
      };
      yield* this.saved.save({ disks, members, pass });
    }
    if (areDisksNew && was.disks !== "")
      this.late = { floors: deps.read(commitFloors), dueMs: deps.monotonicMs() + RETRY_MS };
    if (isSampleDue) {
      this.sampledMs = deps.monotonicMs();
      this.sampledVersion = deps.read(lastS3Version);
    }
    this.changes.begun = changes;
    this.goneSeen = gone;
  }

  private isSampleDue(): boolean {
    const { deps } = this.parts;
    if (deps.monotonicMs() - this.sampledMs < SAMPLE_MS) return false;
    const hasDataDisk = deps.chunkDisks().some(({ isApart }) => isApart);
    return !hasDataDisk || deps.read(lastS3Version) !== this.sampledVersion;
  }

  /** Whether no running disk check will still reach this chunk. */
  private isPassed({ id }: Chunk): boolean {
    const { pass } = this.saved.value;
    return pass?.looksAtDisks !== true || id < pass.from;
  }

  /** Names the members that are gone, silent or short of space, if the chunks of a gone one can move elsewhere. */
  private goneText(): string {
    const { deps, placement } = this.parts;
    const members = deps.members();
    const gone = members.filter((node) => placement.isGone(node));
    const isAnyCoded = gone.length > 0 && deps.read((rows) => rows.has(rowKeys.codingTotals()));
    if (gone.length === 0 || (members.length <= COPY_COUNT && !isAnyCoded)) return "";
    const away = members.filter((node) => placement.silent.has(node));
    return `${gone} ${away} ${members.map((node) => placement.roomGradeOf(node))}`;
  }

  private *walk(running: Running, pass: NonNullable<CheckRow["pass"]>): Task {
    const { saved } = this;
    const { deps, repairer } = this.parts;
    const depth = pass.looksAtDisks ? { reads: false } : null;
    yield* scanChunks(
      deps,
      function* (batch) {
        yield* saved.advance({ pass: { ...pass, from: batch[0].id } });
        yield* repairer.visit(batch, running.report, depth);
        running.passedCount += batch.length;
      },
      pass.from,
    );
  }

  private *count(running: Running, from: ChunkId): Task {
    const counts = { before: 0, all: 0 };
    yield* scanPages(this.parts.deps, prefixes.chunk, function* (page) {
      counts.all += page.length;
      counts.before += page.filter(({ key }) => keyParts.chunk(key) < from).length;
    });
    running.counts = counts;
  }
}
