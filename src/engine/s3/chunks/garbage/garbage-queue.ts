/**
 * One node's cursor in the queue of garbage (metadata/garbage.ts). It hands this node's chunks to
 * the collector, each with the start of its grace period, and commits its position once their
 * removal is durable.
 */
import { invariant } from "../../../base/invariant.ts";
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import { erasableStamps, gcCursorOf, gcQueueStart } from "../../metadata/garbage.ts";
import {
  type ChunkId,
  type FreedFile,
  garbageRow,
  keyParts,
  prefixes,
  rowKeys,
  stampOf,
  versionOf,
} from "../../metadata/schema.ts";
import { commit, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { ChunkStore } from "../storage/store.ts";

/** The bytes of rows that are read in one turn of the event loop. */
const PAGE_BYTES = 16 * 1_024;
/** The queue position is committed after this many pages, so a restart repeats no more than that. */
const PAGES_PER_REPORT = 256;

/** A chunk in the garbage queue, with its row's position and the time when this process first saw that row. */
export type QueuedGarbage = FreedFile & { readonly stamp: number; readonly sinceMs: number };

export class GarbageQueue {
  private readonly deps: S3Deps;
  private readonly store: ChunkStore;
  /** The local time and metadata version at each collection's start. They date queue rows without other clocks. */
  private rounds: { readonly version: number; readonly atMs: number }[] = [];

  constructor(deps: S3Deps, store: ChunkStore) {
    this.deps = deps;
    this.store = store;
  }

  /** Whether rows of the garbage queue were erased before this node read them. */
  get hasGap(): boolean {
    return this.deps.read((rows) => gcCursorOf(rows, this.deps.self) < gcQueueStart(rows));
  }

  /** The first of this node's files in the rows after a version, each with the start of its grace period or null. */
  peek(afterVersion: number): Map<ChunkId, number | null> {
    const { deps } = this;
    const page = deps.read((rows) => {
      const from = Math.max(gcCursorOf(rows, deps.self), stampOf(afterVersion + 1, 0) ?? 0);
      return rows.page(prefixes.garbage, rowKeys.garbage(from), PAGE_ROWS, PAGE_BYTES);
    });
    return new Map(
      page.flatMap(({ key, value }) => {
        const sinceMs = this.roundOf(keyParts.number(key))?.atMs ?? null;
        return this.ownFilesIn(value).map(({ id }) => [id, sinceMs] as const);
      }),
    );
  }

  /** Passes the queued chunks to `collect`. The cursor stops at the first chunk that `collect` returns. */
  *drain(collect: (chunks: readonly QueuedGarbage[]) => Task<readonly QueuedGarbage[]>): Task {
    const { deps } = this;
    const version = deps.read((rows) => rows.version);
    let below = deps.read((rows) => Math.max(gcCursorOf(rows, deps.self), gcQueueStart(rows)));
    this.rounds = this.rounds.filter((round) => round.version >= versionOf(below));
    this.rounds.push({ version, atMs: deps.monotonicMs() });
    let isStuck = false;
    for (let from = below, count = 1; ; count++) {
      const start = rowKeys.garbage(from);
      const page = deps
        .read((rows) => rows.page(prefixes.garbage, start, PAGE_ROWS, PAGE_BYTES))
        .map(({ key, value }) => ({ stamp: keyParts.number(key), value }))
        .filter(({ stamp }) => versionOf(stamp) <= version);
      const last = page.at(-1);
      if (last === undefined) break;
      const kept = yield* collect(page.flatMap(({ stamp, value }) => this.ownIn(stamp, value)));
      from = last.stamp + 1;
      if (!isStuck) below = Math.min(from, ...kept.map(({ stamp }) => stamp));
      isStuck ||= kept.length > 0;
      if (count % PAGES_PER_REPORT === 0) yield* this.report(below);
      yield* sleep(deps, 1, "collect");
    }
    if (!isStuck) this.rounds = [];
    yield* this.report(below);
  }

  private ownIn(stamp: number, value: Uint8Array): QueuedGarbage[] {
    const round = this.roundOf(stamp);
    invariant(round !== undefined, "a round reads no row that is newer than its start");
    return this.ownFilesIn(value).map((chunk) => ({ ...chunk, stamp, sinceMs: round.atMs }));
  }

  private roundOf(stamp: number): { readonly atMs: number } | undefined {
    return this.rounds.find(({ version }) => version >= versionOf(stamp));
  }

  private ownFilesIn(value: Uint8Array): FreedFile[] {
    return garbageRow
      .decode(value)
      .chunks.filter(({ holders }) => holders.includes(this.deps.self));
  }

  /** Makes the deletions durable, and commits this node's queue position, which erases rows that all have read. */
  private *report(below: number): Task {
    const { deps } = this;
    const isNew = (): boolean => deps.read((rows) => below > gcCursorOf(rows, deps.self));
    if (isNew()) yield* this.store.lane.call("syncRemovals");
    while (isNew() || deps.read((rows) => erasableStamps(rows, deps.members(), 1)).length > 0) {
      const { error } = yield* commit(deps, { kind: "collected", node: deps.self, below });
      if (error !== "") return;
    }
  }
}
