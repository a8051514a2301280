/**
 * Group commit for chunk files. Sealing one costs two syncs, of its content and of its name. Chunks
 * that end at about the same time form a group, which shares two syncs of the whole file system.
 */
import type { Host } from "../../../host/host.ts";
import { Future, spawn, type Task, whenAll } from "../../../host/task.ts";

/** The fewest chunks that share their syncs. For fewer, separate syncs are faster. */
export const SYNC_BATCH_MIN = 4;
/** Once this many chunks wait for a shared sync, it starts without waiting for more. */
export const SYNC_BATCH_FULL = 8;
/** How many repair copies are collected for a shared sync. No client waits for them, so the group is larger. */
const COPIES_COUNT_FULL = 32;
/** The longest wait for other chunks. It is well below the time after which a writer drops a store. */
export const GROUP_WAIT_MS = 100;
/** A shared sync does not wait for a chunk whose upload has already taken this long. */
export const DRAFT_AGE_MS_MAX = 250;

/** The steps that make a chunk file durable, in order. Group commit replaces the two syncs with shared ones. */
export type SealSteps = {
  readonly isCopy?: boolean;
  syncContent(): Task;
  rename(): Task;
  syncName(): Task;
};

export type GroupDeps = Pick<Host, "files" | "monotonicMs" | "timer">;
type Member = { readonly seal: SealSteps; readonly turn: Future<Future<void>> };

export class SealBatcher {
  private readonly deps: GroupDeps;
  /** The start time of each unfinished chunk that may still join a shared sync, oldest first. */
  private readonly expected = new Map<SealSteps, number>();
  private waiting: Member[] = []; // the complete drafts that form the next group
  private cancelTimer: (() => void) | null = null;

  constructor(deps: GroupDeps) {
    this.deps = deps;
  }

  /** Announces a chunk being written, so that a shared sync may wait for it. `seal` or `forget` must follow. */
  expect(draft: SealSteps): void {
    this.expected.set(draft, this.deps.monotonicMs());
  }

  forget(draft: SealSteps): void {
    if (this.expected.delete(draft)) this.consider();
  }

  /** Returns when the chunk is durable under its name. */
  *seal(seal: SealSteps): Task {
    const turn = new Future<Future<void>>();
    this.expected.delete(seal);
    this.waiting.push({ seal, turn });
    this.consider();
    yield* yield* turn;
  }

  private consider(): void {
    const { deps, expected, waiting } = this;
    if (waiting.length === 0) return;
    for (const [draft, sinceMs] of expected) {
      if (deps.monotonicMs() - sinceMs < DRAFT_AGE_MS_MAX) break;
      expected.delete(draft);
    }
    const areCopies = waiting.every(({ seal }) => seal.isCopy === true);
    const isWorthWaiting =
      expected.size > 0 &&
      waiting.length < (areCopies ? COPIES_COUNT_FULL : SYNC_BATCH_FULL) &&
      waiting.length + expected.size >= SYNC_BATCH_MIN &&
      deps.files.canSyncAtOnce();
    if (isWorthWaiting) this.cancelTimer ??= deps.timer(GROUP_WAIT_MS, "group", () => this.start());
    else this.start();
  }

  private start(): void {
    const { files } = this.deps;
    const members = this.waiting;
    this.waiting = [];
    this.cancelTimer?.();
    this.cancelTimer = null;
    if (members.length < SYNC_BATCH_MIN || !files.canSyncAtOnce()) {
      for (const { seal, turn } of members) turn.resolve(spawn(alone(seal)));
      return;
    }
    const contents = files.syncAtOnce();
    const renames = members.map(({ seal }) => spawn(renameAfter(contents, seal)));
    const names = spawn(this.syncAfter(renames));
    for (const [at, { seal, turn }] of members.entries())
      turn.resolve(spawn(finish(renames[at] as Future<void>, names, seal)));
  }

  private *syncAfter(renames: readonly Future<void>[]): Task<boolean> {
    yield* whenAll(renames);
    return yield* this.deps.files.syncAtOnce();
  }
}

function* alone(seal: SealSteps): Task {
  yield* seal.syncContent();
  yield* seal.rename();
  yield* seal.syncName();
}

function* renameAfter(contents: Future<boolean>, seal: SealSteps): Task {
  if (!(yield* contents)) yield* seal.syncContent();
  yield* seal.rename();
}

function* finish(renamed: Future<void>, names: Future<boolean>, seal: SealSteps): Task {
  yield* renamed;
  if (!(yield* names)) yield* seal.syncName();
}
