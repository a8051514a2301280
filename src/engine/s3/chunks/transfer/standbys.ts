/**
 * Replaces a store that fails during a write, when only one other is left. The write goes on to that
 * store alone. Its finished chunk is then copied to a standby, before the client gets its answer.
 */

import type { NodeId } from "../../../base/ids.ts";
import { forEachTask, type Task } from "../../../host/task.ts";
import { chunkName } from "../../metadata/schema.ts";
import { blockCountOf, type ChunkRef } from "../blocks.ts";
import type { TransferContext } from "../deps.ts";
import { BlockReader } from "./block-reader.ts";

/** The stores that one write has left out or dropped as slow. They may have recovered since. */
export class Standbys {
  private readonly context: TransferContext;
  private readonly untried: NodeId[];
  /** The standby that has answered a ping and will get the copy, or null. */
  private chosen: NodeId | null = null;

  constructor(context: TransferContext, nodes: readonly NodeId[]) {
    this.context = context;
    this.untried = [...nodes];
  }

  get isChosen(): boolean {
    return this.chosen !== null;
  }

  /** Adds a store that was dropped as slow. It comes first, because it was picked for its zone. */
  addSlow(node: NodeId): void {
    this.untried.unshift(node);
  }

  /** Chooses the first standby that answers and has room. Returns false if there is none. */
  *choose(): Task<boolean> {
    this.chosen = null;
    for (let node = this.untried.shift(); node !== undefined; node = this.untried.shift()) {
      const answer = yield* this.context.deps.call(node, { kind: "chunk.ping" });
      if (answer.kind !== "chunk.ack") continue;
      this.chosen = node;
      return true;
    }
    return false;
  }

  /** Copies a finished chunk, `width` blocks at a time. Returns the standby on which it is durable, or null. */
  *copy(chunk: ChunkRef, holders: readonly NodeId[], width: number): Task<NodeId | null> {
    const { deps, router } = this.context;
    for (let node = this.chosen; node !== null; node = this.chosen) {
      deps.mark("table.standby", `${node} stands in for a store of ${chunkName(chunk.id)}`);
      if (yield* this.copyTo(node, chunk, holders, width)) return node;
      router.failed(node);
      deps.call(node, { kind: "chunk.abandon", id: chunk.id });
      yield* this.choose();
    }
    return null;
  }

  private *copyTo(
    node: NodeId,
    chunk: ChunkRef,
    holders: readonly NodeId[],
    width: number,
  ): Task<boolean> {
    const { deps } = this.context;
    const reader = new BlockReader(this.context);
    const last = blockCountOf(chunk.size, deps.settings.blockBytes) - 1;
    let isRefused = false;
    function* copyBlock(index: number): Task {
      if (isRefused) return;
      const block = yield* reader.read(chunk, index, holders);
      const write = { id: chunk.id, index, isLast: index === last, block };
      const answer = yield* deps.call(node, { kind: "chunk.write", ...write });
      if (answer.kind !== "chunk.ack") isRefused = true;
    }
    const earlier = Array.from({ length: last }, (_, index) => index);
    yield* forEachTask(earlier, width, copyBlock);
    // The last block seals the chunk, so it must follow all others.
    yield* copyBlock(last);
    return !isRefused;
  }
}
