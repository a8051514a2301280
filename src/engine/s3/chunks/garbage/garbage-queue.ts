/**
 * One node's cursor in the queue of garbage (metadata/garbage.ts). It hands this node's chunks to
 * the collector, each with the start of its grace period, and commits its position once their
 * removal is durable.
 */
import { invariant } from "../../../base/invariant.ts";
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import { collectedBelow, erasableStamps, erasedBelow } from "../../metadata/garbage.ts";
import {
  type Chunk,
  garbageRow,
  keyParts,
  prefixes,
  rowKeys,
  versionOf,
} from "../../metadata/schema.ts";
import { commit, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { ChunkStore } from "../storage/store.ts";

/** The bytes of rows that are read in one turn of the event loop. */
const PAGE_BYTES = 16 * 1_024;
/** A restart repeats at most this many pages. */
const PAGES_PER_REPORT = 256;

/** A chunk of the queue, and when this process first knew of its row. */
export type QueuedGarbage = Chunk & { readonly stamp: number; readonly sinceMs: number };

export class GarbageQueue {
  private readonly deps: S3Deps;
  private readonly store: ChunkStore;
  /** When each round began, and the version that the replica had. No clock of another node is used. */
  private rounds: { readonly version: number; readonly atMs: number }[] = [];

  constructor(deps: S3Deps, store: ChunkStore) {
    this.deps = deps;
    this.store = store;
  }

  /** Whether rows were erased that this node has not read. */
  get hasGap(): boolean {
    return this.deps.read((rows) => collectedBelow(rows, this.deps.self) < erasedBelow(rows));
  }

  /** Passes the queued chunks to `collect`. The cursor stops at the first chunk that `collect` returns. */
  *drain(collect: (chunks: readonly QueuedGarbage[]) => Task<readonly QueuedGarbage[]>): Task {
    const { deps } = this;
    const version = deps.read((rows) => rows.version);
    let below = deps.read((rows) => Math.max(collectedBelow(rows, deps.self), erasedBelow(rows)));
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
    const round = this.rounds.find(({ version }) => version >= versionOf(stamp));
    invariant(round !== undefined, "a round reads no row that is newer than its start");
    return garbageRow
      .decode(value)
      .chunks.filter(({ holders }) => holders.includes(this.deps.self))
      .map((chunk) => ({ ...chunk, stamp, sinceMs: round.atMs }));
  }

  /** Syncs the removals and commits the position. Each command also erases rows that all nodes have read. */
  private *report(below: number): Task {
    const { deps } = this;
    const isNew = (): boolean => deps.read((rows) => below > collectedBelow(rows, deps.self));
    if (isNew()) yield* this.store.lane.call("syncRemovals");
    while (isNew() || deps.read((rows) => erasableStamps(rows, deps.members(), 1)).length > 0) {
      const { error } = yield* commit(deps, { kind: "collected", node: deps.self, below });
      if (error !== "") return;
    }
  }
}
