/**
 * The main thread's part in storing one body: it gives the chunk its ID and its targets, and commits
 * the command that names it. A `ChunkWriter` moves the data in between, in any thread.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { Task } from "../../host/task.ts";
import type { S3Command } from "../metadata/commands.ts";
import { codesFor } from "../metadata/layout.ts";
import type { Chunk, ChunkId, WrittenChunk } from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import type { ChunkIdAllocator } from "./chunk-ids.ts";
import type { AgreedClock } from "./clock.ts";
import type { Placement } from "./placement.ts";
import { fillShards } from "./shard-placement.ts";
import type { NewChunk } from "./transfer/writer.ts";
import type { FormatUpgrader } from "./upgrade.ts";

type Parts = {
  readonly placement: Placement;
  readonly chunkIds: ChunkIdAllocator;
  readonly upgrader: FormatUpgrader;
  readonly clock: AgreedClock;
};

/** What is known of a chunk before its data comes. `size` is the least that it will have. */
export type ExpectedChunk = Pick<Chunk, "size" | "isReduced">;

/** Tracks one uploaded body from the allocation of its chunk ID to its commit. The caller must `close` it. */
export class PendingWrite {
  private readonly parts: Parts;
  private id: ChunkId | null = null;
  private targets: readonly NodeId[] = [];

  constructor(parts: Parts) {
    this.parts = parts;
  }

  /** Allocates the chunk's ID and picks its stores. It may be called only once. */
  *open(expected: ExpectedChunk): Task<NewChunk> {
    const { placement, chunkIds } = this.parts;
    const id = yield* chunkIds.open();
    invariant(this.id === null, "a write opens one chunk");
    this.id = id;
    const targets = placement.targets(id);
    this.targets = targets;
    return {
      id,
      targets,
      standbys: placement.standbys(id, targets),
      ackCount: placement.ackCount,
      requiredTarget: placement.vitalAmong(targets),
      coded: this.shardsFor(id, expected),
    };
  }

  /** Forwards the command to the leader. `chunk` must be durable, or null for an empty or inline body. */
  *commit(chunk: WrittenChunk | null, command: () => S3Command): Task<CommitResult> {
    const { placement, chunkIds, upgrader, clock } = this.parts;
    const missed = chunk && (yield* placement.missedZone(chunk.holders, this.targets));
    if (missed !== null)
      throw new EngineError(
        "UNAVAILABLE",
        `the data reached only one zone, although ${missed} answers in another`,
      );
    // The clock and the format come first, so that nothing waits after `command` has checked that its client is
    // connected.
    yield* clock.refresh();
    yield* upgrader.require();
    const body = command();
    return yield* chunk === null
      ? clock.commit(body)
      : chunkIds.commit(chunk.id, clock.commit(body));
  }

  close(): void {
    if (this.id !== null) this.parts.chunkIds.close(this.id);
  }

  /** Picks the stores of a chunk's shards, in the thriftiest code for which enough are up and have room. */
  private shardsFor(id: ChunkId, expected: ExpectedChunk): NewChunk["coded"] {
    const { placement } = this.parts;
    const rules = placement.rules();
    const chunk = { id, holders: [], shards: [] };
    const takes = (node: NodeId): boolean =>
      !placement.isDown(node) && !placement.isLowOnSpace(node);
    for (const code of codesFor(rules, expected)) {
      const { added, isComplete } = fillShards(placement, rules, chunk, code, takes);
      if (isComplete) return { shards: added, places: rules.places };
    }
    return null;
  }
}
