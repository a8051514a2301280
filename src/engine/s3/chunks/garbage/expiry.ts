/**
 * The metadata half of garbage collection: lifecycle expiry, abandoned multipart uploads, and what
 * large deletes left for later. Any node may run it; the leader does so periodically. Every
 * command is conditional on what the scan saw, so a concurrent write is never expired by mistake.
 * Every age is measured by a time that a majority of the clocks has reached.
 */

import { EngineError, withoutSubject } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { sleep } from "../../../host/host.ts";
import { catching, type Task } from "../../../host/task.ts";
import type { NewLine } from "../../../requests/line.ts";
import { type Deletion, deletionOf } from "../../metadata/commands.ts";
import {
  DAY_MS,
  expiringPrefixes,
  expiryOf,
  type LifecycleRule,
  lifecycleOf,
  midnightAfterDays,
  oldExpiryMs,
  ruleApplies,
} from "../../metadata/lifecycle.ts";
import { type ListedVersion, type ListQuery, listVersions } from "../../metadata/listing.ts";
import { blockingLock } from "../../metadata/locks.ts";
import { nextRowKey, type S3Rows } from "../../metadata/rows.ts";
import {
  type Bucket,
  bootRow,
  bucketRow,
  completedRow,
  keyParts,
  objectRow,
  prefixes,
  rowKeys,
  uploadRow,
  versionIdOf,
  versionOf,
} from "../../metadata/schema.ts";
import type { AgreedClock } from "../clock.ts";
import { commit, type S3Deps, scanPages } from "../deps.ts";
import { ExpiryThrottle } from "./expiry-throttle.ts";

const PAGE_VERSIONS = 256;
/** The pause between the commands that free a deleted upload's chunks, which spreads out the nodes' writes. */
const SWEEP_PAUSE_MS = 10;

export type ExpiryReport = { versions: number; uploads: number };
type Ruled = Bucket & { readonly name: string; readonly rules: readonly LifecycleRule[] };
/** What a lifecycle scan has seen of the current key's newer versions: their count, and the last one's date. */
type Newer = { key: string; noncurrentCount: number; modifiedMs: number };

/** A deletion, with the ID of the rule that asks for it. */
type DueDeletion = { readonly deletion: Deletion; readonly rule: string };

export function* runExpiry(
  deps: S3Deps,
  clock: AgreedClock,
  isGone: (node: NodeId) => boolean,
  report: ExpiryReport,
  rests = new ExpiryThrottle(),
): Task<void> {
  const knownVersion = deps.read(({ version }) => version);
  const nowMs = yield* passedMs(deps, clock);
  rests.advanceTo(nowMs);
  const buckets = new Map<number, Ruled>();
  yield* scanPages(deps, prefixes.bucket, function* (page) {
    for (const { key, value } of page) {
      const row = bucketRow.decode(value);
      const rules = deps.read((rows) => lifecycleOf(rows, row.id));
      const bucket = { ...row, name: keyParts.name(key), rules };
      buckets.set(row.id, bucket);
      if (nowMs === 0 || rests.isResting(bucket)) continue;
      let keptCount = 0;
      for (const [at, prefix] of expiringPrefixes(rules).entries()) {
        if (at > 0) yield* sleep(deps, 1, "expire");
        keptCount += yield* expireVersions(deps, clock, { ...bucket, prefix }, nowMs, report);
      }
      rests.scanned(bucket, nowMs, keptCount);
    }
  });
  const open = new Set<number>();
  yield* scanPages(deps, prefixes.upload, function* (page) {
    for (const row of page) {
      const bucketId = keyParts.number(row.key);
      const key = keyParts.stampedKey(row.key);
      const dates = uploadRow.decode(row.value);
      const { activeMs } = dates;
      const bucket = buckets.get(bucketId);
      const rules = bucket?.rules;
      const begunMs = Math.max(dates.begunMs, earliestIn(bucket, nowMs));
      const isOver = ({ abortDays, prefix }: LifecycleRule): boolean =>
        abortDays !== null &&
        key.startsWith(prefix) &&
        midnightAfterDays(begunMs, abortDays) <= nowMs;
      // A bucket that the scan did not find is deleted, unless it was created during the scan.
      const isOrphan = rules === undefined && versionOf(bucketId) <= knownVersion;
      const isIdle = nowMs - Math.max(activeMs, begunMs) >= deps.settings.uploadExpiryMs;
      const upload = keyParts.upload(row.key);
      open.add(upload);
      if (!isOrphan && !isIdle && rules?.some(isOver) !== true) continue;
      const done = yield* commit(deps, { kind: "expire-upload", bucketId, key, upload, activeMs });
      if (done.error !== "") continue;
      report.uploads++;
      open.delete(upload);
    }
  });
  yield* scanPages(deps, prefixes.dropped, function* (page) {
    for (const { key } of page)
      while (deps.read((rows) => rows.has(key))) yield* sweep(deps, keyParts.number(key));
  });
  yield* sweepParts(deps, (upload) => versionOf(upload) <= knownVersion && !open.has(upload));
  yield* scanPages(deps, prefixes.completed, function* (page) {
    const uploads = page
      .filter(({ value }) => nowMs - completedRow.decode(value).timeMs >= DAY_MS)
      .map(({ key }) => keyParts.number(key));
    if (uploads.length > 0) yield* commit(deps, { kind: "forget-completed", uploads });
  });
  yield* scanPages(deps, prefixes.boot, function* (page) {
    for (const { key, value } of page)
      if (isGone(bootRow.decode(value).node))
        yield* commit(deps, { kind: "fence", boot: keyParts.number(key) });
  });
}

/** Returns the agreed time, or 0 if too few nodes reply. Nothing expires then, and the other work continues. */
function* passedMs(deps: S3Deps, clock: AgreedClock): Task<number> {
  try {
    return yield* clock.passedMs();
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    deps.mark(
      "table.work-postponed",
      `postpones its upkeep: ${withoutSubject(deps.self, error.message)}`,
    );
    return 0;
  }
}

/** Returns a bucket's creation time, as a floor for object dates that a leader with a slow clock may have set. */
const earliestIn = (bucket: Bucket | undefined, nowMs: number): number =>
  bucket === undefined || bucket.createdMs > nowMs ? 0 : bucket.createdMs;

function* sweep(deps: S3Deps, upload: number): Task<void> {
  yield* commit(deps, { kind: "drop-manifest", upload });
  yield* sleep(deps, SWEEP_PAUSE_MS, "sweep");
}

/** Removes the rows of parts that have outlasted their upload. */
function* sweepParts(deps: S3Deps, isClosed: (upload: number) => boolean): Task<void> {
  for (let from = prefixes.part, count = 1; ; count++) {
    const first = deps.read((rows) => rows.first(prefixes.part, from));
    if (first === null) return;
    const upload = keyParts.number(first.key);
    if (isClosed(upload)) yield* sweep(deps, upload);
    // Skip to the next upload if the row remains, as it does while the upload is open.
    if (deps.read((rows) => rows.has(first.key))) from = rowKeys.partsOf(upload + 1);
    if (count % PAGE_VERSIONS === 0) yield* sleep(deps, 1, "scan");
  }
}

/** Expires a bucket's versions. Returns how many it read and kept, or zero if a deletion was refused. */
function* expireVersions(
  deps: S3Deps,
  clock: AgreedClock,
  bucket: Ruled & { readonly prefix: string },
  nowMs: number,
  report: ExpiryReport,
): Task<number> {
  const { id: bucketId, name, prefix } = bucket;
  let keptCount = 0;
  const newer: Newer = { key: "", noncurrentCount: 0, modifiedMs: 0 };
  const fixed = { bucket: bucketId, prefix, delimiter: "", countMax: PAGE_VERSIONS };
  for (let query: ListQuery = { ...fixed, marker: "", stampMarker: null }; ;) {
    const { items, next, count } = deps.read((rows) => {
      const page = listVersions(rows, query);
      const due = (entry: ListedVersion): DueDeletion[] =>
        dueDeletion(rows, bucket, entry, newer, nowMs);
      return { items: page.entries.flatMap(due), next: page.next, count: page.entries.length };
    });
    keptCount += count - items.length;
    while (items.length > 0) {
      const committing = clock.commit({
        kind: "delete",
        via: null,
        by: "",
        bucket: name,
        bucketId,
        items: items.map(({ deletion }) => deletion),
        agreedMs: null,
        bypasses: null,
      });
      const done = yield* catching(committing, (error) => {
        if (error instanceof EngineError && error.code === "PAXOS_OUTCOME_UNKNOWN")
          for (const item of items) addLine(deps, name, item, { status: 503, code: error.code });
        throw error;
      });
      if (done.error !== "") return 0;
      for (const [at, { error, versionId }] of done.items.entries())
        if (error === "")
          addLine(deps, name, items[at] as DueDeletion, {
            status: 200,
            ...(versionId && { version: versionId }),
          });
      report.versions += done.items.filter(({ error }) => error === "").length;
      items.splice(0, done.items.length);
    }
    if (next === null) return keptCount;
    query = { ...fixed, marker: next.marker, stampMarker: next.entry?.head.stamp ?? null };
    yield* sleep(deps, 1, "expire");
  }
}

function addLine(
  { requests }: S3Deps,
  bucket: string,
  { deletion, rule }: DueDeletion,
  outcome: Pick<NewLine, "status" | "code" | "version">,
): void {
  requests?.add({
    kind: "delete",
    service: "s3",
    owner: "lifecycle",
    operation: "ExpireObject",
    bucket,
    object: deletion.key,
    version: deletion.versionId ?? undefined,
    rule: `the lifecycle rule ${JSON.stringify(rule)}`,
    ...outcome,
  });
}

function dueDeletion(
  rows: S3Rows,
  bucket: Ruled,
  { key, row, head, isLatest }: ListedVersion,
  newer: Newer,
  nowMs: number,
): DueDeletion[] {
  const { rules } = bucket;
  const modifiedMs = Math.max(head.modifiedMs, earliestIn(bucket, nowMs));
  const version = { ...objectRow.decode(row.value), modifiedMs };
  const matching = rules.filter((rule) => ruleApplies(rule, key, version));
  const { noncurrentCount } = newer;
  const replacedMs = Math.max(newer.modifiedMs, modifiedMs);
  const hasNewer = newer.key === key;
  newer.key = key;
  newer.noncurrentCount = hasNewer ? noncurrentCount + 1 : 0;
  newer.modifiedMs = modifiedMs;
  const ifStamp = head.stamp;
  const dueBy = (rule: { id: string } | undefined, versionId: string | null): DueDeletion[] =>
    rule ? [{ deletion: { ...deletionOf(key, versionId), ifStamp }, rule: rule.id }] : [];
  const expiry = expiryOf(rules, key, version);
  const expiring = expiry !== null && expiry.atMs <= nowMs ? { id: expiry.rule } : undefined;
  if (isLatest && !head.isMarker) return dueBy(expiring, null);
  if (isLatest) {
    const isAlone = rows.first(rowKeys.olderOf(bucket.id, key), nextRowKey(row.key)) === null;
    const rule = expiring ?? matching.find(({ expiresMarkers }) => expiresMarkers === true);
    return isAlone ? dueBy(rule, versionIdOf(head)) : [];
  }
  const isOld = (rule: LifecycleRule): boolean =>
    oldExpiryMs(rule, replacedMs, noncurrentCount) <= nowMs;
  const isFree = blockingLock(version, { agreedMs: nowMs, bypasses: null }) === null;
  return hasNewer && isFree ? dueBy(matching.find(isOld), versionIdOf(head)) : [];
}
