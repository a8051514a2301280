/**
 * The copier behind `s3 put`, `get`, `cp`, `mv` and `sync`: it lists both sides, compares them, and
 * copies in parallel. It deletes a source only after its copy succeeded, and an extra name of the target
 * only after everything else did.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { pluralized, sizeText } from "../../base/text.ts";
import { Comparison, foldersAbove } from "./comparison.ts";
import type { NameFilter } from "./filter.ts";
import {
  type Content,
  compareNames,
  type Entry,
  type Gap,
  isGap,
  isMarker,
  type Side,
  type Written,
} from "./side.ts";
import type { SourceDisks } from "./source-disks.ts";

/** Each transfer takes one slot for each `SLOT_BYTES`, and at most half of them. That bounds the memory. */
const SLOT_COUNT = 32;
const SLOT_BYTES = 2 * 1_024 * 1_024;
/** How many names are listed ahead of the transfers, so that the progress has a total. */
const LOOKAHEAD_COUNT = 50_000;
/** The limit of S3's DeleteObjects. */
const REMOVAL_COUNT_MAX = 1_000;
/** Some stores give an object's time in whole seconds. */
const TIME_GRAIN_MS = 1_000;
/** After these errors, the remaining names would fail too. */
const FATAL_CODES = ["UNAVAILABLE", "S3_QUOTA", "CHUNK_FULL", "STORE_FULL", "TLS_UNTRUSTED"];

export type CopyEvent =
  | ({ readonly kind: "copied"; readonly from: string; readonly to: string } & Written)
  | { readonly kind: "deleted"; readonly name: string }
  /** Only tags or locks have changed. */
  | { readonly kind: "updated"; readonly name: string }
  | { readonly kind: "skipped"; readonly name: string; readonly why: string }
  | { readonly kind: "failed"; readonly error: EngineError };

export type CopyPlan = {
  readonly source: Side;
  readonly target: Side;
  readonly filter: NameFilter;
  /** Which names of the target stay as they are. */
  readonly keeps: "none" | "same-content" | "same-size" | "all";
  /** Deletes each source after it is copied. */
  readonly moves: boolean;
  /** Deletes the names of the target that the source lacks. */
  readonly deletesExtra: boolean;
  /** Lets `deletesExtra` act although the source has no file. */
  readonly allowsEmptySource?: boolean;
  /** Lets `deletesExtra` act although the source lacks a known mount, which is then forgotten. */
  readonly allowsNewSource?: boolean;
  /** The most names that `deletesExtra` may delete. With more, nothing is copied or deleted. */
  readonly deletionsMax?: number | undefined;
  /** The disks of a source that is a directory. */
  readonly disks?: SourceDisks | undefined;
  readonly isDryRun: boolean;
  readonly signal: AbortSignal;
  report(event: CopyEvent): Promise<void>;
};

type Job = { readonly entry: Entry; readonly existing: Entry | null };

export class Copier {
  /** `found` counts the source's names so far, and `doneBytes` includes those that needed no copy. */
  readonly tally = {
    found: 0,
    copied: 0,
    unchanged: 0,
    deleted: 0,
    failed: 0,
    foundBytes: 0,
    doneBytes: 0,
    copiedBytes: 0,
  };
  private readonly plan: CopyPlan;

  constructor(plan: CopyPlan) {
    this.plan = plan;
  }

  /** Copies one name, and throws if that fails. */
  async copyOne(from: string, to: string): Promise<void> {
    const { source, target, keeps, isDryRun } = this.plan;
    this.tally.found++;
    if (keeps === "all" && (await target.find(to)) !== null) return void this.tally.unchanged++;
    const entry = isDryRun ? await source.find(from) : { size: null };
    if (entry === null)
      throw new EngineError("NOT_FOUND", `${source.placeOf(from)} does not exist`);
    await this.finish(from, to, await this.transfer(from, to, entry.size));
  }

  /** Copies all that the filter accepts. A name that fails is reported and counted, and the others go on. */
  async copyTree(): Promise<void> {
    const { source, target, filter, keeps, deletesExtra, signal } = this.plan;
    // The target is listed only if it matters what it has.
    const kept = keeps !== "none" || deletesExtra ? target.list(filter) : null;
    const comparison = new Comparison(deletesExtra);
    let jobs: Job[] = [];
    let mayCopy = !deletesExtra;
    for await (const [found, other] of pairsOf(source.list(filter), kept)) {
      signal.throwIfAborted();
      const existing = other === null || isGap(other) ? null : other;
      if (other !== null && isGap(other) && typeof other.why !== "string")
        await this.fail(other.why);
      comparison.add(found, other);
      if (found === null) continue;
      if (isGap(found)) {
        const { name, why } = found;
        if (typeof why === "string") await this.plan.report({ kind: "skipped", name, why });
        else await this.fail(why);
      } else {
        this.tally.found++;
        this.tally.foundBytes += found.size;
        if (jobs.push({ entry: found, existing }) < LOOKAHEAD_COUNT) continue;
        // A refusal comes before the first copy, so a long listing is first read to its end.
        if (!mayCopy) await this.checkSource(await this.compareAll());
        mayCopy = true;
        await this.runAll(jobs);
        jobs = [];
      }
    }
    await this.checkSource(comparison);
    await this.runAll(jobs);
    if (this.tally.failed === 0) await this.removeAll(target, comparison.absent());
  }

  /** Deletes entries as they are listed. */
  async removeAll(side: Side, entries: Iterable<Entry> | AsyncIterable<Entry>): Promise<void> {
    const { isDryRun, signal, report } = this.plan;
    const batch: Entry[] = [];
    const flush = async (): Promise<void> => {
      signal.throwIfAborted();
      const taken = batch.splice(0);
      const planned = taken.map(({ name }) => ({ name, error: null }));
      for (const { name, error } of isDryRun ? planned : await side.remove(taken)) {
        if (error === null) this.tally.deleted++;
        await (error === null ? report({ kind: "deleted", name }) : this.fail(error));
      }
    };
    for await (const entry of entries) if (batch.push(entry) === REMOVAL_COUNT_MAX) await flush();
    if (batch.length > 0) await flush();
  }

  private async compareAll(): Promise<Comparison> {
    const { source, target, filter, deletesExtra, signal } = this.plan;
    const comparison = new Comparison(deletesExtra);
    for await (const [found, other] of pairsOf(source.list(filter), target.list(filter))) {
      signal.throwIfAborted();
      comparison.add(found, other);
    }
    return comparison;
  }

  /** Throws if a guard forbids the deletions. Otherwise it records the source's disks. */
  private async checkSource(comparison: Comparison): Promise<void> {
    const { disks, allowsNewSource = false, deletesExtra, isDryRun } = this.plan;
    disks?.look();
    const absent = comparison.absent();
    if (!allowsNewSource) this.refuseMissingMount(absent);
    this.refuseDeletions(absent, comparison.folders.size > 0);
    if (!isDryRun) await disks?.remember(comparison.folders, deletesExtra && allowsNewSource);
  }

  private refuseMissingMount(absent: readonly Entry[]): void {
    const { disks } = this.plan;
    if (disks === undefined) return;
    for (const folder of new Set(absent.flatMap(({ name }) => foldersAbove(name)))) {
      const cause = disks.missingMountOf(folder);
      if (cause === null) continue;
      const lost = absent.filter(({ name }) => name.startsWith(folder));
      throw new EngineError("UNKNOWN_SOURCE", `${cause}, and ${this.lossText(lost, folder)}`);
    }
  }

  private refuseDeletions(absent: readonly Entry[], hasFiles: boolean): void {
    const {
      source,
      allowsEmptySource = false,
      deletionsMax = Number.POSITIVE_INFINITY,
    } = this.plan;
    if (absent.length > 0 && !hasFiles && !allowsEmptySource)
      throw new EngineError(
        "EMPTY_SOURCE",
        `${source.placeOf("")} has no file to copy, and ${this.lossText(absent, "")}`,
      );
    if (absent.length > deletionsMax)
      throw new EngineError(
        "TOO_MANY_DELETIONS",
        `${this.lossText(absent, "")}, and --max-delete is ${deletionsMax}`,
      );
  }

  private lossText(lost: readonly Entry[], folder: string): string {
    const bytes = lost.reduce((sum, { size }) => sum + size, 0);
    const amount = `${pluralized(lost.length, "file")} (${sizeText(bytes)})`;
    return `--delete would remove ${amount} from ${this.plan.target.placeOf(folder)}`;
  }

  private async runAll(jobs: readonly Job[]): Promise<void> {
    const fatal: unknown[] = [];
    let freeCount = SLOT_COUNT;
    let freed = Promise.withResolvers<void>();
    const untilFree = async (count: number): Promise<void> => {
      for (; freeCount < count; freed = Promise.withResolvers()) await freed.promise;
    };
    for (const job of jobs) {
      const slotCount = Math.min(SLOT_COUNT / 2, 1 + Math.floor(job.entry.size / SLOT_BYTES));
      await untilFree(slotCount);
      if (fatal.length > 0 || this.plan.signal.aborted) break;
      freeCount -= slotCount;
      void this.run(job)
        .catch((error: unknown) => this.fail(error))
        .catch((error: unknown) => fatal.push(error))
        .finally(() => {
          freeCount += slotCount;
          freed.resolve();
        });
    }
    await untilFree(SLOT_COUNT);
    this.plan.signal.throwIfAborted();
    if (fatal.length > 0) throw fatal[0];
  }

  private async run({ entry, existing }: Job): Promise<void> {
    const { name, size } = entry;
    if (!(await this.isKept(entry, existing)))
      return this.finish(name, name, await this.transfer(name, name, size));
    this.tally.unchanged++;
    this.tally.doneBytes += size;
  }

  private async isKept(entry: Entry, existing: Entry | null): Promise<boolean> {
    const { source, target, keeps } = this.plan;
    if (keeps === "none") return false;
    // A directory's listing has no markers.
    if (existing === null)
      return isMarker(entry.name) && entry.size === 0 && (await target.find(entry.name)) !== null;
    if (keeps === "all") return true;
    if (entry.size !== existing.size) return false;
    if (keeps === "same-size") return true;
    const etag = await source.etagOf(entry, () => target.partSizesOf(existing), existing.stamp);
    if (etag !== (await target.etagOf(existing, () => source.partSizesOf(entry), etag)))
      return false;
    // Headers and encryption change only by a write, so an object that is older than its copy has kept them.
    const isRewritten =
      (entry.modifiedMs ?? Number.NaN) + TIME_GRAIN_MS > (existing.modifiedMs ?? Number.NaN);
    return !(isRewritten && (await target.lacksAttributes?.(source, entry.name)));
  }

  /** Copies the data. `size` is null if no listing gave it. */
  private async transfer(from: string, to: string, size: number | null): Promise<Copied> {
    const { source, target, isDryRun } = this.plan;
    const { tally } = this;
    let sentBytes = 0;
    const onBytes = (count: number): void => {
      sentBytes += count;
      tally.doneBytes += count;
    };
    let content: Content | undefined;
    try {
      const direct = isDryRun
        ? { size: size ?? 0, stamp: "" }
        : await target.copyFrom?.(source, from, to, onBytes);
      if (direct) {
        onBytes(direct.size - sentBytes);
        return direct;
      }
      content = await source.open(from);
      if (size === null) tally.foundBytes += content.size ?? 0;
      const written = await target.write(to, content, onBytes);
      if (written.etag !== undefined) content.noteEtag?.(written.etag);
      return { ...written, stamp: content.stamp };
    } catch (error) {
      tally.doneBytes -= sentBytes;
      throw error;
    } finally {
      content?.close();
    }
  }

  private async finish(from: string, to: string, { stamp, ...written }: Copied): Promise<void> {
    const { source, moves, isDryRun, report } = this.plan;
    if (moves && !isDryRun) {
      const [removal] = await source.remove([{ name: from, stamp }]);
      if (removal?.error)
        throw new EngineError("FAILED", `copied, but not deleted: ${removal.error.message}`);
    }
    this.tally.copied++;
    this.tally.copiedBytes += written.size;
    await report({ kind: "copied", from, to, ...written });
  }

  /** Counts and reports the failure of one name. Throws an error that ends the whole copy. */
  private async fail(error: unknown): Promise<void> {
    this.plan.signal.throwIfAborted();
    if (!(error instanceof EngineError) || FATAL_CODES.includes(error.code)) throw error;
    this.tally.failed++;
    await this.plan.report({ kind: "failed", error });
  }
}

/** The result of a transfer, with the stamp of the source that was read. */
type Copied = Written & Pick<Entry, "stamp">;

type Listing = AsyncIterable<Entry | Gap>;

/** Joins the listings of a source and a target by name. */
export async function* pairsOf(
  source: Listing,
  target: Listing | null,
): AsyncGenerator<[Entry | Gap | null, Entry | Gap | null]> {
  await using sources = inOrder(source);
  await using targets = inOrder(target ?? []);
  const nextOf = async (side: typeof sources) => (await side.next()).value ?? null;
  let [a, b] = [await nextOf(sources), await nextOf(targets)];
  while (a !== null || b !== null) {
    const order = a === null ? 1 : b === null ? -1 : compareNames(a.name, b.name);
    yield [order <= 0 ? a : null, order >= 0 ? b : null];
    if (order <= 0) a = await nextOf(sources);
    if (order >= 0) b = await nextOf(targets);
  }
}

/** In a wrong order, a name would seem to be missing. */
async function* inOrder(listing: Listing | []): AsyncGenerator<Entry | Gap, undefined> {
  let last = "";
  for await (const value of listing) {
    invariant(compareNames(last, value.name) <= 0, "a listing is in the order of its names");
    last = value.name;
    yield value;
  }
}
