/**
 * Remembers which keys changed in runs of revisions that a lagging watch has read in vain, so that other
 * watches can skip those runs without reading them (docs/design/revisions.md).
 */
import { binarySearch } from "../base/search.ts";
import type { HexSpan } from "./spans.ts";

/** The memory limit. At the limit all runs are dropped, and watches that are close together still share new ones. */
const KEPT_BYTES_MAX = 32 * 1_024 * 1_024;
const RUN_BYTES = 100;
/** The runs are dropped after this many calls of `age` without a use. */
const IDLE_BEATS_MAX = 20;

/**
 * The revisions `[from, to)`. `names` has their keys in hex, sorted, each followed by a space. It is one
 * string, because an object for each key would lengthen a full garbage collection.
 */
type Run = { readonly from: number; readonly to: number; readonly names: string };

export class HistoryRuns {
  /** The runs by their first revision. They may overlap. */
  private runs: Run[] = [];
  private bytes = 0;
  private idleBeats = 0;

  /** Records that `names` are all the keys that changed in the revisions `[from, to)`. */
  add(from: number, to: number, names: readonly string[]): void {
    const run = { from, to, names: [...[...new Set(names)].sort(), ""].join(" ") };
    if (this.bytes > KEPT_BYTES_MAX) this.clear();
    this.runs.splice(this.countUpTo(from), 0, run);
    this.bytes += RUN_BYTES + run.names.length;
    this.idleBeats = 0;
  }

  /** Returns the end of a run that has `revision` and none of the span's keys, or null if none is known. */
  skipFrom(revision: number, span: HexSpan): number | null {
    const run = this.runAt(revision);
    if (run === null) return null;
    this.idleBeats = 0;
    const { names } = run;
    const nameAround = (at: number): string =>
      names.slice(names.lastIndexOf(" ", at - 1) + 1, names.indexOf(" ", at));
    const first = binarySearch(0, names.length, (at) => nameAround(at) >= span.from);
    return first < names.length && nameAround(first) < span.to ? null : run.to;
  }

  has(revision: number): boolean {
    return this.runAt(revision) !== null;
  }

  /** Frees the runs once no watch uses them. Call it a few times a second. */
  age(): void {
    if (++this.idleBeats === IDLE_BEATS_MAX) this.clear();
  }

  private runAt(revision: number): Run | null {
    const run = this.runs[this.countUpTo(revision) - 1];
    return run !== undefined && revision < run.to ? run : null;
  }

  private countUpTo(revision: number): number {
    const { runs } = this;
    return binarySearch(0, runs.length, (at) => (runs[at] as Run).from > revision);
  }

  private clear(): void {
    this.runs = [];
    this.bytes = 0;
  }
}
