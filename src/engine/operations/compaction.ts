/**
 * When a node compacts its files and shortens the Paxos history (docs/design/storage.md): by itself while
 * its disk is short of space, and for etcd's Defragment, which must leave no compacted value behind.
 */
import { EngineError } from "../base/errors.ts";
import { sleep } from "../host/host.ts";
import type { Task } from "../host/task.ts";
import { expectKind } from "../kv/api/routes.ts";
import { kvStateIfAny } from "../kv/schema.ts";
import { KEEP_COUNT, trimDueCount } from "../paxos/trim.ts";
import { AMPLE_SPACE_BYTES, isShortOfSpace } from "../s3/chunks/storage/space.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { Space } from "../store/os/file-system.ts";
import type { NodeParts } from "./deps.ts";
import { attempt, joinTasks } from "./tasks.ts";

export const COMPACTION_CHECK_MS = 1_000;
/** Fewer bytes than this are not worth a compaction, or a shorter history. */
export const GAIN_BYTES_MIN = 4 * 1_024 * 1_024;
/** A compaction must free at least this share of what it copies, which bounds the work for each deleted byte. */
export const GAIN_SHARE_MIN = 1 / 4;
/** The space that a copy needs beyond its rows, for its preallocation and for the writes that go on. */
export const COPY_SPARE_BYTES = 12 * 1_024 * 1_024;
/** The pause after a compaction that failed, for example because a store sync was reading the file. */
const RETRY_MS = 10_000;
/** The timeout for erasing and trimming. It outlasts the minute in which a new leader trims nothing. */
const PURGE_MS = 75_000;
const POLL_MS = 20;
/** The counter that padding raises. No member can have this name. */
const PADDING_ID = "_padding";
const PADDING_IN_FLIGHT = 16;

const STILL_KEPT =
  "the files are compacted, but the history still holds deleted values: a member that is down or behind may need them, which `cairn kv status` shows";

export type CompactedFile = "store" | "small";
/** The bytes of a database file's pages that are in use, and of those that are free. */
export type FilePages = { readonly liveBytes: number; readonly freeBytes: number };

/** The files in a node's directory. */
export type CompactedFiles = {
  space(): Space;
  /** The pages of each file that is open. */
  pages(): Partial<Record<CompactedFile, FilePages>>;
  /** Rewrites these files without their free pages, while reads and writes go on. */
  compact(files: readonly CompactedFile[]): Task<unknown>;
  /** Overwrites all that the journal's files hold besides its current rows. */
  eraseJournal(): Task;
};

export type CompactorParts = Pick<
  NodeParts,
  "replica" | "ask" | "events" | "timer" | "monotonicMs"
>;

export class Compactor {
  private readonly parts: CompactorParts;
  private readonly files: CompactedFiles;
  private retryAtMs = 0;
  /** The newest version for whose trim this process has padded the history. */
  private paddedFor = 0;
  /** The oldest readable revision at the last Defragment, and a version after all the values below it. */
  private purged = { revision: 0, version: 0 };

  constructor(parts: CompactorParts, files: CompactedFiles) {
    this.parts = parts;
    this.files = files;
  }

  /** If the disk is short of space, gives back what deleted rows and old versions take. */
  *reclaim(): Task {
    const { parts, files } = this;
    const space = files.space();
    if (!isShortOfSpace(space) || parts.replica.sync().synchronizing) return;
    const file = (["small", "store"] as const).find((each) =>
      isWorthCompacting(files.pages()[each], space),
    );
    if (file !== undefined && parts.monotonicMs() >= this.retryAtMs) {
      const failure = yield* attempt(files.compact([file]));
      if (failure instanceof EngineError) {
        this.retryAtMs = parts.monotonicMs() + RETRY_MS;
        parts.events.warn("compaction postponed", { file, detail: failure.message });
      } else parts.events.info("file compacted", { file, freeBytes: files.space().freeBytes });
    }
    // If something holds the last trim back, more padding would not help.
    const { first, last } = parts.replica.facts();
    if (first > this.paddedFor && parts.replica.hasQuorum() && this.isHistoryLarge(space))
      yield* this.padFor(last);
  }

  /**
   * Compacts the node's files, after which none holds a value that an etcd compaction has dropped. If the
   * history cannot be shortened now, it still compacts, and then throws the reason.
   */
  *defragment(): Task {
    const { parts, files } = this;
    const failure = yield* attempt(this.purgeHistory());
    if (parts.replica.sync().synchronizing)
      throw new EngineError("NOT_READY", "this node is copying another node's store");
    yield* files.compact(["store", "small"]);
    yield* files.eraseJournal();
    if (failure instanceof EngineError) throw failure;
  }

  /** Waits until the store holds neither the compacted revisions nor the versions that wrote them. */
  private *purgeHistory(): Task {
    const { parts } = this;
    const { replica } = parts;
    const untilMs = parts.monotonicMs() + PURGE_MS;
    function* waitUntil(holds: () => boolean): Task {
      while (!holds()) {
        if (parts.monotonicMs() >= untilMs) throw new EngineError("TIMEOUT", STILL_KEPT);
        yield* sleep(parts, POLL_MS, "purge");
      }
    }
    // The compaction may have gone through another node.
    expectKind(yield* parts.ask({ kind: "cluster.read" }), "cluster.is");
    const revision = replica.chosen(kvStateIfAny)?.compacted ?? 0;
    if (revision === 0) return;
    if (revision > this.purged.revision) this.purged = { revision, version: replica.facts().last };
    const { version } = this.purged;
    yield* this.padFor(version);
    const isErased = (): boolean =>
      replica.facts().first > version && (replica.chosen(kvStateIfAny)?.swept ?? 0) >= revision;
    yield* waitUntil(isErased);
    const { last } = replica.facts();
    yield* waitUntil(() => replica.facts().applied >= last);
  }

  /**
   * Commits tiny versions until the leader's usual trim is due for `version`. The history thus keeps its
   * length, and all that holds a trim back for another member still does.
   */
  private *padFor(version: number): Task {
    const { replica, ask } = this.parts;
    function* pad(): Task {
      while (replica.facts().last < version + trimDueCount(KEEP_COUNT))
        expectKind(yield* ask({ kind: "cluster.boot", id: PADDING_ID }), "cluster.booted");
    }
    yield* joinTasks(Array.from({ length: PADDING_IN_FLIGHT }, pad));
    this.paddedFor = Math.max(this.paddedFor, version);
  }

  /** Whether little space is left, and the kept versions take some. It reads at most a few MiB of them. */
  private isHistoryLarge({ freeBytes }: Space): boolean {
    if (freeBytes > AMPLE_SPACE_BYTES) return false;
    const { replica } = this.parts;
    const { first } = replica.facts();
    return replica.chosen((view, last) => {
      let bytes = 0;
      for (let version = last; version >= first && bytes < GAIN_BYTES_MIN; version--) {
        if (last - version > trimDueCount(KEEP_COUNT)) break;
        bytes += view.get(replicatedKeys.version(version))?.value.length ?? 0;
      }
      return bytes >= GAIN_BYTES_MIN;
    });
  }
}

const isWorthCompacting = (pages: FilePages | undefined, space: Space): boolean =>
  pages !== undefined &&
  pages.freeBytes >= Math.max(GAIN_BYTES_MIN, pages.liveBytes * GAIN_SHARE_MIN) &&
  space.freeBytes >= pages.liveBytes + COPY_SPARE_BYTES;
