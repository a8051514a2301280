/**
 * A mirror's queue of queries. Those that must wait for the disk do so concurrently, off the event
 * loop, and each is answered in one step once its pages are in the cache.
 */
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { END_BLOCK } from "../../wire/volume-layers.ts";
import { DATA_BLOCKS_MAX, type VolumeMessageOf } from "../../wire/volume-messages.ts";
import { type VolumeReply, volumeFailed } from "../calls.ts";
import type { MirrorHost } from "../host.ts";
import { blocksIn } from "../runs.ts";
import type { OpenMirror } from "./attachment.ts";
import {
  entriesOf,
  extentsOf,
  findChangedBlocks,
  hashesOf,
  prefetchTable,
  readBlockRuns,
} from "./queries.ts";
import type { BlockStore } from "./store.ts";

export type MirrorQuery = VolumeMessageOf<
  "volume.read" | "volume.extents" | "volume.sums" | "volume.hashes" | "volume.scan"
>;

/** The most blocks whose table entries one `volume.sums` query may request. */
export const TABLE_QUERY_BLOCKS = 16_384;
const WAITING_MAX = 32_768;
const AT_ONCE_MAX = 32;
/** A task that answers from the cache yields to the event loop after this long. */
const TURN_MS = 5;

export class QueryQueue {
  private readonly host: MirrorHost;
  /** Returns the ID of the mirror's current session with its owner. Queries with another ID are refused. */
  private readonly linkOf: () => number | undefined;
  private readonly waiting: { from: NodeId; query: MirrorQuery }[] = [];
  private open: OpenMirror | null = null;
  private runningCount = 0; // the tasks that take queries from `waiting`

  constructor(host: MirrorHost, linkOf: () => number | undefined) {
    this.host = host;
    this.linkOf = linkOf;
  }

  add(from: NodeId, query: MirrorQuery): void {
    if (this.waiting.length >= WAITING_MAX)
      this.host.send(from, volumeFailed(query.call, "too many reads are waiting"));
    else this.waiting.push({ from, query });
    this.startMore();
  }

  /** Sets the store to answer from: null once the mirror is closed and its tasks are stopped. */
  use(open: OpenMirror | null): void {
    this.open = open;
    this.runningCount = 0;
    this.startMore();
  }

  refuseAll(reason: string): void {
    for (const { from, query } of this.waiting.splice(0))
      this.host.send(from, volumeFailed(query.call, reason));
  }

  private startMore(): void {
    while (this.open !== null && this.waiting.length > 0 && this.runningCount < AT_ONCE_MAX) {
      this.runningCount++;
      this.open.tasks.run(this.answering(this.open.store));
    }
  }

  private *answering(store: BlockStore): Task {
    const { host } = this;
    let untilMs = host.monotonicMs() + TURN_MS;
    for (let next = this.waiting.shift(); next !== undefined; next = this.waiting.shift()) {
      const { from, query } = next;
      const isValid = isWithin(query);
      if (isValid) yield* prefetch(store, query);
      const isFenced = query.link !== 0 && query.link !== this.linkOf();
      const refusal = isFenced
        ? "not attached"
        : "the range is too long or ends outside the volume";
      host.send(
        from,
        isValid && !isFenced ? answer(store, query) : volumeFailed(query.call, refusal),
      );
      if (host.monotonicMs() < untilMs || this.waiting.length === 0) continue;
      yield* sleep(host, 0, "read");
      untilMs = host.monotonicMs() + TURN_MS;
    }
    this.runningCount--;
  }
}

function isWithin(query: MirrorQuery): boolean {
  if (query.kind === "volume.scan") return true;
  const ranges = query.kind === "volume.read" ? query.ranges : [query];
  const blocksMax = {
    "volume.read": DATA_BLOCKS_MAX,
    "volume.sums": TABLE_QUERY_BLOCKS,
    "volume.hashes": DATA_BLOCKS_MAX,
    "volume.extents": END_BLOCK,
  }[query.kind];
  return (
    blocksIn(ranges) <= blocksMax && ranges.every(({ first, count }) => first + count <= END_BLOCK)
  );
}

function* prefetch(store: BlockStore, query: MirrorQuery): Task {
  if (query.kind === "volume.scan") yield* prefetchTable(store, query.first, query.after);
  else if (query.kind === "volume.read") yield* store.prefetch(query.ranges);
  else if (query.kind === "volume.hashes" || (query.kind === "volume.sums" && query.isDeep))
    yield* store.prefetch([query]);
  else yield* prefetchTable(store, query.first, null, query.first + query.count);
}

function answer(store: BlockStore, query: MirrorQuery): VolumeReply {
  const { call } = query;
  if (query.kind === "volume.scan")
    return {
      kind: "volume.ranges",
      call,
      ...findChangedBlocks(store, query.first, query.after, query.upTo),
    };
  if (query.kind === "volume.read")
    return {
      kind: "volume.data",
      call,
      runs: query.ranges.flatMap((range) => readBlockRuns(store, range)),
    };
  if (query.kind === "volume.extents")
    return { kind: "volume.kinds", call, extents: extentsOf(store, query) };
  const next = store.table.nextTouched(query.first + query.count, END_BLOCK);
  const entries =
    query.kind === "volume.hashes" ? hashesOf(store, query) : entriesOf(store, query, query.isDeep);
  return { kind: "volume.entries", call, entries, next };
}
