/**
 * A saved cursor: a row of the `local` database in which background work keeps its position across
 * restarts. It is only an optimisation: without it, the work starts over.
 */
import { equalBytes } from "../base/bytes.ts";
import type { WriteBatch } from "../base/effects.ts";
import { unlessDamaged } from "../base/errors.ts";
import { localKeys } from "../store/keys.ts";
import type { RecordCodec } from "../wire/record.ts";
import type { Future, Task } from "./task.ts";

/** The interval between saves, and so the most work that a restart repeats. */
const SAVE_MS = 10_000;

export type CursorStore = {
  get(key: Uint8Array): Uint8Array | undefined;
  /** Commits a batch, and completes when it is durable. Returns false if the disk is full. */
  commit(batch: WriteBatch): Future<boolean>;
};

export type CursorDeps = { readonly notes: CursorStore; monotonicMs(): number };

export class SavedCursor<T> {
  private readonly deps: CursorDeps;
  private readonly key: Uint8Array;
  private readonly codec: RecordCodec<T>;
  private readonly blank: T;
  private known: T | null = null;
  private saved: Uint8Array = new Uint8Array(0);
  private savedMs = Number.NEGATIVE_INFINITY;

  /** `blank` is the cursor's value if its stored row is missing or unreadable. */
  constructor(deps: CursorDeps, name: string, codec: RecordCodec<T>, blank: T) {
    this.deps = deps;
    this.key = localKeys.note(name);
    this.codec = codec;
    this.blank = blank;
  }

  get value(): T {
    if (this.known === null) {
      this.known = unlessDamaged(() => this.read()) ?? this.blank;
      this.saved = this.codec.encode(this.known);
    }
    return this.known;
  }

  /** Updates the cursor in memory. The next save persists the change. */
  set(change: Partial<T>): void {
    this.known = { ...this.value, ...change };
  }

  /** Updates the cursor and waits until it is durable. On a full disk the change stays in memory only. */
  *save(change: Partial<T> = {}): Task {
    this.set(change);
    const value = this.codec.encode(this.value);
    if (equalBytes(value, this.saved)) return;
    this.savedMs = this.deps.monotonicMs();
    this.saved = value;
    if (!(yield* this.deps.notes.commit([{ op: "put", key: this.key, value }])))
      this.saved = new Uint8Array(0);
  }

  /** Records progress, and saves it if the last save is at least `SAVE_MS` old. */
  *advance(change: Partial<T>): Task {
    this.set(change);
    if (this.deps.monotonicMs() - this.savedMs >= SAVE_MS) yield* this.save();
  }

  private read(): T | undefined {
    const raw = this.deps.notes.get(this.key);
    return raw && this.codec.decode(raw);
  }
}
