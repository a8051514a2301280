/**
 * Chunk IDs and the commit floor of this node. A process takes a boot number through Paxos before
 * its first chunk, and counts its chunks within that boot. It raises its floor past the IDs that it
 * is done with. The leader refuses to commit an ID below the floor or of an earlier boot, so a
 * chunk without a row and below the floor is garbage for ever, however late a command arrives.
 */

import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { type Future, spawn, type Task } from "../../host/task.ts";
import {
  bootOf,
  type ChunkId,
  chunkIdOf,
  chunkName,
  counterOf,
  rowKeys,
} from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import { commit, type S3Deps } from "./deps.ts";

type Boot = {
  readonly number: number; // the stamp of the `boot` command
  next: number; // the counter of the next chunk
  floor: number; // the last floor that is known to be committed
  /** The counters of the chunk IDs that are allocated and may still be committed, in ascending order. */
  readonly open: Set<number>;
};

export class ChunkIdAllocator {
  private readonly deps: S3Deps;
  private boot: Boot | null = null;
  private booting: Future<Boot> | null = null; // the `boot` command that all callers await

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  /** This process's boot number, or null before it has one and after it was fenced. */
  get bootNumber(): number | null {
    return this.boot?.number ?? null;
  }

  /** Allocates a chunk ID. Until `close`, the chunk may be committed and is safe from garbage collection. */
  *open(): Task<ChunkId> {
    const boot = yield* this.booted();
    boot.open.add(boot.next);
    return chunkIdOf(boot.number, boot.next++);
  }

  close(id: ChunkId): void {
    if (this.boot?.number === bootOf(id)) this.boot.open.delete(counterOf(id));
  }

  /** Runs the commit that uses an open ID, and closes the ID whatever the outcome. */
  *commit(id: ChunkId, committing: Task<CommitResult>): Task<CommitResult> {
    try {
      const done = yield* committing;
      if (done.error !== "SessionOver") return done;
      this.forget(bootOf(id));
      this.deps.mark("table.fenced", `chunk ${chunkName(id)} is below the commit floor`);
      throw new EngineError("TABLE_SESSION_OVER", `${this.deps.self} was fenced during the write`);
    } finally {
      this.close(id);
    }
  }

  /**
   * Raises the commit floor, below which no chunk ID can be committed, to the oldest ID in use. After a
   * restart or a fence, it takes a new boot number instead.
   */
  *raiseFloor(): Task<void> {
    const { deps, bootNumber } = this;
    if (bootNumber !== null && !deps.read((rows) => rows.has(rowKeys.boot(bootNumber))))
      this.forget(bootNumber);
    const { boot } = this;
    if (boot === null) {
      if (deps.read((rows) => rows.has(rowKeys.node(deps.self)))) yield* this.booted();
      return;
    }
    const [floor = boot.next] = boot.open;
    invariant(boot.floor <= floor && floor <= boot.next, "no open chunk ID is below the floor");
    if (floor === boot.floor) return;
    const { error } = yield* commit(deps, { kind: "floor", boot: boot.number, floor });
    if (error === "") boot.floor = Math.max(boot.floor, floor);
    else this.forget(boot.number);
  }

  *booted(): Task<Boot> {
    if (this.boot !== null) return this.boot;
    if (this.booting === null || this.booting.isDone) this.booting = spawn(this.takeBoot());
    return yield* this.booting;
  }

  private *takeBoot(): Task<Boot> {
    const { stamp } = yield* commit(this.deps, { kind: "boot", node: this.deps.self });
    this.boot = { number: stamp, next: 1, floor: 1, open: new Set() };
    return this.boot;
  }

  private forget(number: number): void {
    if (this.boot?.number === number) this.boot = null;
  }
}
