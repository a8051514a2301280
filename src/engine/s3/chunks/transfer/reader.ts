/**
 * Reads byte ranges of chunks, block by block, with read-ahead. Every block is verified before it
 * is handed on. If a holder fails, is slow or returns a damaged block, the same block is read from
 * the next holder, so a download survives the loss of a replica in mid-stream.
 */

import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { adaptiveTimeout, decayedPeakMs, recordResponse } from "../../../base/progress.ts";
import { waitAtMost } from "../../../host/host.ts";
import { Future, spawn, type Task, waiterOf, whenAny } from "../../../host/task.ts";
import type { Answer } from "../../../wire/messages.ts";
import { manifestRow, PartList } from "../../metadata/manifest.ts";
import { inlineDataOf } from "../../metadata/objects.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import {
  type ChunkId,
  chunkName,
  type ObjectVersion,
  rowKeys,
  type S3Part,
} from "../../metadata/schema.ts";
import { blockLengthOf, type ChunkRef, dataOf, isValidBlock } from "../blocks.ts";
import type { TransferContext, WaitingTransfer } from "../deps.ts";
import type { TransferWindow } from "./transfer-window.ts";

/** After this long, a block is also requested from the next holder, unless that holder is as slow. */
const SLOW_MS = 1_000;
const REMEMBERED_BYTES_MAX = 16 * 1_024 * 1_024;
/** A part list is cached only from this length on. A shorter list costs no more to read than the object's row. */
const REMEMBERED_PARTS_MIN = 256;

/** Bytes `[from, to)` of a chunk. */
export type ChunkSpan = ChunkRef & { readonly from: number; readonly to: number };
type Piece = Pick<S3Part, "chunk" | "size">;

export const readManifestParts = (rows: S3Rows, { manifest }: ObjectVersion): PartList | null =>
  manifest === null
    ? null
    : (rows.get(rowKeys.manifest(manifest), manifestRow)?.parts ?? PartList.of([]));

/** An LRU cache of long manifests. A manifest never changes while a version names it. */
export class ManifestCache {
  private readonly remembered = new Map<number, PartList>();
  private bytes = 0;

  partsOf(rows: S3Rows, version: ObjectVersion): PartList | null {
    const { remembered } = this;
    if (version.manifest === null) return null;
    const parts = remembered.get(version.manifest) ?? readManifestParts(rows, version);
    if (parts === null || parts.length < REMEMBERED_PARTS_MIN) return parts;
    if (!remembered.delete(version.manifest)) this.bytes += parts.encoded.length;
    remembered.set(version.manifest, parts);
    for (const [oldest, { encoded }] of remembered) {
      if (this.bytes <= REMEMBERED_BYTES_MAX) break;
      remembered.delete(oldest);
      this.bytes -= encoded.length;
    }
    return parts;
  }
}

/** An object version and the location of its data, read from one consistent state. */
export type LocatedVersion = {
  readonly version: ObjectVersion;
  /** The object's parts, or null unless it came from a multipart upload. */
  readonly parts: PartList | null;
  readonly inline: Uint8Array | null;
};

export const locateData = (
  rows: S3Rows,
  version: ObjectVersion,
  manifests?: ManifestCache,
): LocatedVersion => ({
  version,
  parts: manifests?.partsOf(rows, version) ?? readManifestParts(rows, version),
  inline: inlineDataOf(rows, version),
});

/** Maps bytes `[from, to)` of an object to ranges of its chunks. `pieces` is its parts, or its only chunk. */
export function chunkSpans(
  pieces: PartList | readonly [Piece],
  from: number,
  to: number,
): ChunkSpan[] {
  const spans: ChunkSpan[] = [];
  const add = (id: ChunkId | null, start: number, size: number): void => {
    const span = { size, from: Math.max(from - start, 0), to: Math.min(to - start, size) };
    if (id !== null && span.from < span.to) spans.push({ id, ...span });
  };
  if (!(pieces instanceof PartList)) add(pieces[0].chunk, 0, pieces[0].size);
  else
    for (let at = pieces.indexOfByte(from); at < pieces.length && pieces.startOf(at) < to; at++)
      add(pieces.chunkAt(at), pieces.startOf(at), pieces.startOf(at + 1) - pieces.startOf(at));
  return spans;
}

/** Reads the blocks of one download or copy. */
export class BlockReader {
  private readonly parts: TransferContext;
  /** The other nodes that have failed this reader. It asks them last. */
  private readonly avoided = new Set<NodeId>();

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
    let isUnreachable = false;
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
          isUnreachable = true;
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
    throw new EngineError(
      isUnreachable ? "UNAVAILABLE" : "CHUNK_UNREADABLE",
      `no intact copy of block ${index} of chunk ${chunkName(id)} on ${sources.join(", ")}`,
    );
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
  private slowMs(next: NodeId): number {
    const { deps, paces } = this.parts;
    return adaptiveTimeout(SLOW_MS, decayedPeakMs(paces.of(next).readTime, deps.monotonicMs()));
  }

  private failed(node: NodeId, isSlow = false): void {
    if (node !== this.parts.deps.self) this.avoided.add(node);
    this.parts.router.failed(node, isSlow);
  }
}

/** A block that a reader needs, and the nodes that have its chunk. */
type PlannedBlock = {
  readonly span: ChunkSpan;
  readonly index: number;
  readonly holders: Future<readonly NodeId[]>;
};

export class ChunkReader {
  private readonly parts: TransferContext;
  private readonly blocks: BlockReader;
  private readonly window: TransferWindow;
  private readonly planned: Generator<PlannedBlock, void>; // the block reads that have not started
  private readonly ahead: Future<Uint8Array>[] = []; // the block reads in flight, in order

  constructor(
    parts: TransferContext,
    spans: readonly ChunkSpan[],
    window: TransferWindow,
    firstSources?: readonly NodeId[],
  ) {
    this.parts = parts;
    this.blocks = new BlockReader(parts);
    this.window = window;
    this.planned = this.plan(spans, firstSources);
  }

  /** The next piece of data, or null after the last. Throws UNAVAILABLE or CHUNK_UNREADABLE. */
  *next(): Task<Uint8Array | null> {
    // Blocks in the page cache are not read ahead: each then stays in the CPU's cache until it is sent.
    if (this.ahead.length === 0 && this.parts.files !== null) {
      const { done, value } = this.planned.next();
      if (done === true) return null;
      const cached = this.cachedPiece(value, yield* value.holders);
      if (cached !== null) return cached;
      this.ahead.push(spawn(this.piece(value)));
    }
    while (this.ahead.length < this.window.blockCount) {
      const { done, value } = this.planned.next();
      if (done === true) break;
      this.ahead.push(spawn(this.piece(value)));
    }
    const first = this.ahead.shift();
    return first === undefined ? null : yield* first;
  }

  private *plan(
    spans: readonly ChunkSpan[],
    firstSources?: readonly NodeId[],
  ): Generator<PlannedBlock, void> {
    const { blockBytes } = this.parts.deps.settings;
    for (const span of spans) {
      const holders =
        span === spans[0] && firstSources !== undefined
          ? new Future<readonly NodeId[]>().resolve(firstSources)
          : spawn(this.parts.router.sourcesOf(span.id));
      for (let index = Math.floor(span.from / blockBytes); index * blockBytes < span.to; index++)
        yield { span, index, holders };
    }
  }

  private cachedPiece(planned: PlannedBlock, sources: readonly NodeId[]): Uint8Array | null {
    const { deps, files } = this.parts;
    const { span, index } = planned;
    const { blockBytes } = deps.settings;
    if (files === null || sources[0] !== deps.self) return null;
    const block = files.readCached(span.id, index, blockLengthOf(span.size, index, blockBytes));
    const isGood = block !== null && isValidBlock(span, index, block, blockBytes);
    return isGood ? this.wantedPartOf(block, planned) : null;
  }

  private *piece(planned: PlannedBlock): Task<Uint8Array> {
    const sources = yield* planned.holders;
    const askedMs = this.parts.deps.monotonicMs();
    const block = yield* this.blocks.read(planned.span, planned.index, sources);
    this.window.arrived(askedMs);
    return this.wantedPartOf(block, planned);
  }

  private wantedPartOf(block: Uint8Array, { span, index }: PlannedBlock): Uint8Array {
    const start = index * this.parts.deps.settings.blockBytes;
    return dataOf(block).subarray(Math.max(span.from - start, 0), span.to - start);
  }
}
