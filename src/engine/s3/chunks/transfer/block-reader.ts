/**
 * Reads single blocks of a copy or a shard, and verifies them. If a holder fails, is slow or returns a
 * damaged block, the same block is read from the next holder.
 */
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { adaptiveTimeout, decayedPeakMs, recordResponse } from "../../../base/progress.ts";
import { waitAtMost } from "../../../host/host.ts";
import { type Future, type Task, waiterOf, whenAny } from "../../../host/task.ts";
import type { Answer } from "../../../wire/messages.ts";
import { type ChunkId, chunkName } from "../../metadata/schema.ts";
import { blockBytesIn, blockLengthOf, type ChunkRef, isValidBlock } from "../blocks.ts";
import type { TransferContext, WaitingTransfer } from "../deps.ts";

/** After this long, a block is also requested from the next holder, unless that holder is as slow. */
const SLOW_MS = 1_000;

/** Reads the blocks of one download or copy. */
export class BlockReader {
  private readonly parts: TransferContext;
  /** The other nodes that have failed this reader. It asks them last. */
  readonly avoided = new Set<NodeId>();

  constructor(parts: TransferContext) {
    this.parts = parts;
  }

  /** One verified block, from the first of these nodes that has it. Throws if none has. */
  *read(chunk: ChunkRef, index: number, holders: readonly NodeId[]): Task<Uint8Array> {
    const { avoided } = this;
    const { deps } = this.parts;
    const { id } = chunk;
    const sources = holders.toSorted((a, b) => Number(avoided.has(a)) - Number(avoided.has(b)));
    const waiting = new Map<NodeId, Future<Answer>>();
    const listed: WaitingTransfer = {
      request: "S3 read",
      sinceMs: deps.monotonicMs(),
      wait: () => ({
        reason: "chunk-block",
        subject: `${index} of chunk ${chunkName(id)}`,
        from: [...waiting.keys()],
        leftMs: waiterOf([...waiting.values()]).wait()?.leftMs ?? null,
      }),
    };
    const silent: NodeId[] = [];
    for (let next = 0; next < sources.length || waiting.size > 0; next++) {
      const source = sources[next];
      if (source !== undefined) waiting.set(source, this.ask(source, id, index));
      const any = whenAny([...waiting.values()]);
      any.awaits = listed;
      this.parts.waiting.add(listed);
      if (source === undefined) yield* any;
      else if (!(yield* waitAtMost(deps, this.slowMs(sources[next + 1] ?? source), any)))
        this.failed(source, true);
      this.parts.waiting.delete(listed);
      for (const [node, call] of waiting) {
        if (!call.isDone) continue;
        waiting.delete(node);
        const answer = call.result();
        if (answer.kind !== "chunk.block") {
          silent.push(node);
          this.failed(node);
          continue;
        }
        const { block } = answer;
        if (block !== null && isValidBlock(chunk, index, block, deps.settings.blockBytes))
          return block;
        const fault = block === null ? "missing" : "damaged";
        deps.mark("table.bad-block", `block ${index} of ${chunkName(id)} is ${fault} on ${node}`);
        deps.call(node, { kind: "chunk.suspect", id });
      }
    }
    const what = `block ${index} of chunk ${chunkName(id)}`;
    if (silent.length > 0)
      throw new EngineError(
        "UNAVAILABLE",
        `${what} cannot be read: no answer from ${silent.join(", ")}`,
      );
    throw new EngineError(
      "CHUNK_UNREADABLE",
      `no intact copy of ${what} on ${sources.join(", ") || "any member"}`,
    );
  }

  /** Returns a verified block of this node's own file, if that needs no wait for a disk. */
  cached(file: ChunkRef, index: number): Uint8Array | null {
    const { deps, files } = this.parts;
    const { blockBytes } = deps.settings;
    const length = blockLengthOf(file.size, index, blockBytesIn(file.id, blockBytes));
    const block = files?.readCached(file.id, index, length) ?? null;
    return block !== null && isValidBlock(file, index, block, blockBytes) ? block : null;
  }

  private ask(source: NodeId, id: ChunkId, index: number): Future<Answer> {
    const { deps, paces } = this.parts;
    const askedMs = deps.monotonicMs();
    const call = deps.call(source, { kind: "chunk.read", id, index });
    call.onDone(() => {
      const nowMs = deps.monotonicMs();
      if (call.result().kind === "chunk.block")
        recordResponse(paces.of(source).readTime, nowMs - askedMs, nowMs);
    });
    return call;
  }

  /** Returns how long to wait for a block before also requesting it from the holder `next`. */
  slowMs(next: NodeId): number {
    const { deps, paces } = this.parts;
    return adaptiveTimeout(SLOW_MS, decayedPeakMs(paces.of(next).readTime, deps.monotonicMs()));
  }

  private failed(node: NodeId, isSlow = false): void {
    if (node !== this.parts.deps.self) this.avoided.add(node);
    this.parts.router.failed(node, isSlow);
  }
}
