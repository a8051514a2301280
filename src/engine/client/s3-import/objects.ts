/**
 * Compares the keys of a bucket with those of its source, and brings them up to date by `planHistory`.
 */

import type { IncomingHttpHeaders } from "node:http";
import { EngineError } from "../../base/errors.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { NO_RETENTION_HEADERS } from "../../s3/api/lock/headers.ts";
import { IMPORT_HEADER } from "../../s3/api/objects/attributes.ts";
import { ALGORITHM_NAMES, checksumHeaderOf } from "../../s3/protocol/checksums.ts";
import { putAttribute, tagUpdates } from "../copier/attributes.ts";
import { type BucketListing, type ListedVersion, listVersions } from "../copier/listing.ts";
import {
  activeLocksOf,
  copyBetweenStores,
  LEGAL_HOLD,
  LOCK_MODE,
  LOCK_UNTIL,
  type RemoteObject,
} from "../copier/remote-copy.ts";
import { ENCRYPTION, storedHeadersOf } from "../copier/server-copy.ts";
import { compareNames } from "../copier/side.ts";
import { readUnchanged } from "../copier/source-object.ts";
import { unlessRefused } from "../other-store.ts";
import { HttpRefusal, isTransient, withRetries } from "../retry.ts";
import { versionQuery } from "../s3.ts";
import { type HistoryPlan, type Original, type Present, planHistory } from "./history.ts";
import { attempt, type ImportJob } from "./job.ts";
import {
  type ImportMark,
  isFrom,
  isRolledBack,
  markText,
  parseMark,
  versionHash,
} from "./origin.ts";
import type { SourceBucket } from "./source.ts";

const VERSION_COUNT_MAX = 100_000;
const PARALLEL_HEAD_COUNT = 4;
/** How often a key that changes during its copy is read again, before the next run has to take it. */
const ROUND_COUNT_MAX = 3;
const UNAVAILABLE_COUNT_MAX = 100;
const STORAGE_CLASS = "x-amz-storage-class";
const NEVER = new AbortController().signal;

/** The versions of a key on both sides, oldest first. */
export type KeyHistories = {
  readonly key: string;
  readonly source: readonly ListedVersion[];
  readonly target: readonly ListedVersion[];
};

type Sides = {
  readonly source: SourceBucket;
  /** The bucket in Cairn, or null if it does not exist yet. */
  readonly target: BucketListing | null;
  /** Whether the bucket in Cairn would lock a copy that brings no retention of its own. */
  readonly hasDefaultRetention: boolean;
  beforeWrite(): Promise<void>;
};

type Heads = Map<string, IncomingHttpHeaders | null>;

type KeyPlan = HistoryPlan & {
  /** The foreign versions that an import wrote, but not from the source as it is now. */
  readonly orphans: readonly ListedVersion[];
};

const versionText = ({ id }: ListedVersion): string =>
  id === "null" ? "the object" : `version ${id}`;
/** Whether a request failed because its object has changed since it was listed. */
const isOutdated = (error: unknown): boolean =>
  error instanceof HttpRefusal && [404, 405, 412].includes(error.answer.status);

export class ObjectImporter {
  /** Whether a key shows an older version than the source's, because the newest could not be copied. */
  showsOldVersion = false;
  /** The number of copied versions for each thing that they lost. */
  readonly losses = new Map<string, number>();
  /** The keys whose differences are already reported. */
  private readonly reported = new Set<string>();
  private unavailableCount = 0;
  private readonly job: ImportJob;
  private readonly sides: Sides;

  constructor(job: ImportJob, sides: Sides) {
    this.job = job;
    this.sides = sides;
  }

  /** Joins the listings of both sides by key. */
  async *keys(prefix = ""): AsyncGenerator<KeyHistories> {
    const [source, target] = [this.sides.source.listing, this.sides.target].map((side) =>
      historiesOf(side, prefix),
    ) as [Histories, Histories];
    let [a, b] = [(await source.next()).value, (await target.next()).value];
    for (let first = a ?? b; first !== undefined; first = a ?? b) {
      const order = a === undefined ? 1 : b === undefined ? -1 : compareNames(a.key, b.key);
      const [from, to] = [order <= 0 ? a : undefined, order >= 0 ? b : undefined];
      const { key } = from ?? to ?? first;
      yield { key, source: from?.versions ?? [], target: to?.versions ?? [] };
      if (order <= 0) a = (await source.next()).value;
      if (order >= 0) b = (await target.next()).value;
    }
  }

  /** Plans by the listings alone if they agree, and otherwise reads the marks. */
  async survey(histories: KeyHistories): Promise<KeyPlan> {
    const plan = await this.planOf(histories, new Map());
    if (plan.foreign.length + plan.holes.length === 0) return plan;
    const heads = await withRetries(this.job.retry, () => this.headsOf(histories));
    return this.planOf(histories, heads);
  }

  /** Brings one key up to date. A failed write may have taken effect, so each further try lists it again. */
  async update(listed: KeyHistories): Promise<void> {
    const { key } = listed;
    this.job.tally.keys++;
    let unused: KeyHistories | null = listed;
    const once = async (): Promise<void> => {
      const [given, isFresh] = [unused, unused === null];
      unused = null;
      const histories = given ?? (await this.listAgain(key));
      const heads = await this.headsOf(histories);
      const plan = await this.planOf(histories, heads);
      // A long listing of a busy bucket may skip a version, so it is no evidence for a removal.
      if (plan.removals.length > 0 && !isFresh) return once();
      if (plan.foreign.length > 0) return;
      const isUnlisted = plan.removals.length > 0 && histories.source.length === 0;
      if (!isUnlisted || (await this.isGone(histories)))
        await this.carryOut(histories, plan, heads);
    };
    for (let round = 1; round <= ROUND_COUNT_MAX; round++)
      try {
        return await withRetries(this.job.retry, once);
      } catch (error) {
        if (isOutdated(error)) continue;
        await this.giveUp(key, error);
        break;
      }
    this.showsOldVersion ||= listed.source.length > 1;
  }

  /** Whether the source itself says that it has no version of a key. MinIO lists no `a/b` beside an `a`. */
  private async isGone({ key, target }: KeyHistories): Promise<boolean> {
    const path = this.pathOf(key);
    const answer = await headOf({ client: this.job.source, path }).catch((error: unknown) => {
      if (error instanceof HttpRefusal && !isTransient(error)) return error;
      throw error;
    });
    const refusal = answer instanceof HttpRefusal ? answer.answer : null;
    if (refusal?.status === 404 && refusal.isDeleteMarker !== true) return true;
    const newest = target.at(-1);
    const isEqual =
      answer instanceof HttpRefusal
        ? refusal?.isDeleteMarker === true && newest?.isMarker
        : answer.etag === newest?.etag;
    this.reported.add(key);
    const text = "the source does not list it, but has not deleted it, so its copy stays as it is";
    await this.job.report(isEqual ? "note" : "difference", path, text);
    return false;
  }

  /** Reports a key whose requests keep failing, as with a damaged object. Throws if a whole store may be down. */
  private async giveUp(key: string, error: unknown): Promise<void> {
    if (!(error instanceof EngineError) || error.code !== "UNAVAILABLE") throw error;
    if (++this.unavailableCount > UNAVAILABLE_COUNT_MAX) throw error;
    await this.listAgain(key);
    this.reported.add(key);
    await this.job.report("difference", this.pathOf(key), `it was not copied: ${error.message}`);
  }

  /** Reports how a key differs. In a dry run, what an import would mend is no difference. */
  async compare(histories: KeyHistories): Promise<void> {
    const { key } = histories;
    let plan = await this.survey(histories);
    // A long listing may skip a key that a listing of its own shows.
    if (plan.removals.length > 0) plan = await this.survey(await this.listAgain(key));
    const { pairs, writes, removals, holes, foreign, orphans } = plan;
    this.job.tally.equal += pairs.length;
    if (this.reported.has(key)) return;
    // The orphans are reported once for the bucket.
    const unmarked = foreign.filter((each) => !orphans.includes(each));
    const lists: (readonly [readonly ListedVersion[], string])[] = [
      [unmarked, "is only in Cairn, and no import wrote it, so this key stays as it is"],
      [holes, "is missing, and cannot be put before the later versions that Cairn has"],
      [this.job.isDryRun ? [] : writes, "is only in the source"],
      [this.job.isDryRun ? [] : removals, "is only in Cairn"],
    ];
    for (const [versions, text] of lists)
      for (const each of versions)
        await this.job.report("difference", this.pathOf(key), `${versionText(each)} ${text}`);
  }

  private pathOf(key: string): string {
    return `${this.sides.source.listing.bucket}/${key}`;
  }

  private async listAgain(key: string): Promise<KeyHistories> {
    const { value } = await this.keys(key).next();
    return value?.key === key ? value : { key, source: [], target: [] };
  }

  private objectOf(side: "source" | "target", { key, id }: ListedVersion): RemoteObject {
    const listing = side === "source" ? this.sides.source.listing : this.sides.target;
    const versionId = listing?.hasVersions ? id : undefined;
    return { client: this.job[side], path: this.pathOf(key), versionId };
  }

  private async headsOf({ target }: KeyHistories): Promise<Heads> {
    const objects = target.filter(({ isMarker }) => !isMarker);
    const read = async (each: ListedVersion) =>
      [each.id, await unlessRefused(headOf(this.objectOf("target", each)))] as const;
    return new Map(await Array.fromAsync(mapInOrder(objects, PARALLEL_HEAD_COUNT, read)));
  }

  private async planOf({ source, target }: KeyHistories, heads: Heads): Promise<KeyPlan> {
    const originals = source.map((each): Original => ({ ...each, mark: versionHash(each) }));
    const markOf = ({ id }: ListedVersion) => parseMark(heads.get(id)?.[IMPORT_HEADER]);
    const presents: Present[] = [];
    for (const each of target) {
      const mark = markOf(each);
      const isOurs = mark !== null && (await this.follows(source, each, mark));
      presents.push({ ...each, mark: isOurs ? mark.version : null });
    }
    const plan = planHistory(originals, presents);
    return { ...plan, orphans: plan.foreign.filter((each) => markOf(each) !== null) };
  }

  /** Whether the source's history, of which `versions` are left, goes on from this copy. */
  private async follows(
    versions: readonly ListedVersion[],
    copy: ListedVersion,
    mark: ImportMark,
  ): Promise<boolean> {
    if (this.job.adopts) return true;
    const { source } = this.sides;
    if (!source.listing.hasVersions && versions.some((each) => isRolledBack(each, mark)))
      source.isRestored = true;
    if (source.isRestored) return false;
    return (
      isFrom(source.origin, source.createdMs, copy, mark) ||
      isFrom(source.origin, await source.existsSinceMs(), copy, mark)
    );
  }

  /** Writes before it removes, so that a reader never sees an older version in between. */
  private async carryOut(histories: KeyHistories, plan: HistoryPlan, heads: Heads): Promise<void> {
    const { job } = this;
    const { key } = histories;
    /** Reports a lasting refusal, and goes on. The other errors make `update` try again. */
    const tolerate = (what: string, work: Promise<unknown>): Promise<boolean> =>
      work.then(
        () => true,
        async (error: unknown) => {
          if (isOutdated(error) || (error instanceof EngineError && isTransient(error)))
            throw error;
          this.reported.add(key);
          return attempt(job, this.pathOf(key), what, () => Promise.reject(error));
        },
      );
    for (const [original, present] of plan.pairs) {
      const head = heads.get(present.id);
      if (head) await tolerate(versionText(original), this.updateVersion(original, present, head));
    }
    if (job.isDryRun) {
      job.tally.removed += plan.removals.length;
      return;
    }
    const newest = histories.target.at(-1);
    const current = { etag: newest === undefined || newest.isMarker ? null : newest.etag };
    for (const original of plan.writes) {
      const writing = this.write(original, current, plan.removals.length > 0);
      const isCopied = await tolerate(`${versionText(original)} was not copied`, writing);
      if (!isCopied && original === plan.writes.at(-1) && current.etag !== null)
        this.showsOldVersion = true;
    }
    // Without versioning, the write has replaced the old copy. If it failed, that copy is all there is.
    if (this.sides.target?.hasVersions !== true && plan.writes.length > 0) return;
    if (plan.removals.length > 0) await this.sides.source.confirm();
    for (const present of plan.removals) {
      const query = versionQuery(this.objectOf("target", present).versionId);
      const headers = present.isMarker ? {} : { "if-match": present.etag };
      const request = { method: "DELETE", path: this.pathOf(key), query, headers };
      const what = `${versionText(present)} is only in Cairn, and was not removed`;
      if (await tolerate(what, job.target.headersOf(request))) job.tally.removed++;
    }
  }

  /** Adds a version on condition that the key's current ETag is still `current.etag`, and updates that. */
  private async write(
    original: Original,
    current: { etag: string | null },
    replaces: boolean,
  ): Promise<void> {
    const { target: client, tally } = this.job;
    const path = this.pathOf(original.key);
    const ifMatch = current.etag === null ? null : { "if-match": current.etag };
    if (original.isMarker) {
      await this.sides.beforeWrite();
      await client.headersOf({ method: "DELETE", path, headers: { ...ifMatch } });
      current.etag = null;
    } else {
      const headers: Record<string, string> = {};
      const losses: string[] = [];
      const source = { ...this.objectOf("source", original), etag: original.etag };
      const copied = await copyBetweenStores(source, {
        client,
        path,
        headers,
        conditions: ifMatch ?? { "if-none-match": "*" },
        signal: NEVER,
        retry: this.job.retry,
        onBytes: (count) => {
          tally.doneBytes += count;
        },
        beforeWrite: async (head) => {
          if (replaces) await this.sides.source.confirm();
          const readMs = Date.parse(head.date ?? "") || original.modifiedMs;
          headers[IMPORT_HEADER] = markText(this.sides.source.origin, original, readMs);
          if (head[STORAGE_CLASS] === "REDUCED_REDUNDANCY")
            headers[STORAGE_CLASS] = head[STORAGE_CLASS];
          losses.push(...lossesOf(head));
          if (this.sides.hasDefaultRetention && !(LOCK_MODE in activeLocksOf(head)))
            Object.assign(headers, NO_RETENTION_HEADERS);
          return this.sides.beforeWrite();
        },
      });
      current.etag = copied.etag;
      if (copied.etag !== original.etag) losses.push("the ETag is new");
      for (const loss of losses) this.losses.set(loss, (this.losses.get(loss) ?? 0) + 1);
    }
    tally.copied++;
  }

  /** Updates the tags and locks of a copy. Throws if it differs in a way that cannot, or must not, be mended. */
  private async updateVersion(
    original: Original,
    present: Present,
    has: IncomingHttpHeaders,
  ): Promise<void> {
    const [from, to] = [this.objectOf("source", original), this.objectOf("target", present)];
    const wants = (
      await readUnchanged({ ...from, etag: original.etag }, { method: "HEAD" })
    ).resume().headers;
    const copied = { from, to, wants, has };
    const put = async (resource: string, body: string): Promise<void> => {
      if (!this.job.isDryRun) await putAttribute(copied, { resource, body });
      this.job.tally.updated++;
    };
    for (const { resource, body } of await tagUpdates(copied)) await put(resource, body);
    // No request bypasses a retention, so Cairn refuses one that is weaker than its own.
    const [wanted, held] = [activeLocksOf(wants), activeLocksOf(has)];
    if (LEGAL_HOLD in wanted && !(LEGAL_HOLD in held))
      await put("legal-hold", element("LegalHold", leaf("Status", "ON")));
    if (wanted[LOCK_MODE] !== held[LOCK_MODE] || wanted[LOCK_UNTIL] !== held[LOCK_UNTIL]) {
      const until = leaf("RetainUntilDate", wanted[LOCK_UNTIL]);
      await put("retention", element("Retention", leaf("Mode", wanted[LOCK_MODE]), until));
    }
    const kept = storedHeadersOf(has);
    const faults = [
      LEGAL_HOLD in held && !(LEGAL_HOLD in wanted) && "has a legal hold that the source lacks",
      ENCRYPTION in wants && !(ENCRYPTION in has) && "is not encrypted",
      ...Object.entries(storedHeadersOf(wants)).map(
        ([name, value]) => value !== (kept[name] ?? "") && `has another ${name}`,
      ),
    ].filter((fault) => fault !== false);
    if (faults.length > 0)
      throw new EngineError("DIFFERENCES", `its copy ${faults.join(", and ")}`);
  }
}

const headOf = ({ client, path, versionId }: RemoteObject) =>
  client.headersOf({ method: "HEAD", path, query: versionQuery(versionId) });

function lossesOf(head: IncomingHttpHeaders): string[] {
  const storageClass = String(head[STORAGE_CLASS] ?? "STANDARD");
  const hasChecksum = ALGORITHM_NAMES.some((name) => checksumHeaderOf(name) in head);
  return [
    (head[ENCRYPTION] ?? "AES256") !== "AES256" && "a key of Cairn replaces that of the KMS",
    !["STANDARD", "REDUCED_REDUNDANCY"].includes(storageClass) &&
      `the storage class STANDARD replaces ${storageClass}`,
    hasChecksum && head.etag?.includes("-") && "the checksum of the parts is not kept",
  ].filter((loss) => typeof loss === "string");
}

type Histories = AsyncGenerator<{ key: string; versions: ListedVersion[] }, undefined>;

async function* historiesOf(listing: BucketListing | null, prefix: string): Histories {
  let [key, versions]: [string, ListedVersion[]] = ["", []];
  for await (const each of listing === null ? [] : listVersions(listing, prefix)) {
    if (each.key !== key && versions.length > 0) {
      yield { key, versions: versions.reverse() };
      versions = [];
    }
    key = each.key;
    if (versions.push(each) > VERSION_COUNT_MAX)
      throw new EngineError(
        "FAILED",
        `${JSON.stringify(key)} has over ${VERSION_COUNT_MAX} versions`,
      );
  }
  if (versions.length > 0) yield { key, versions: versions.reverse() };
}
