/**
 * Reads byte ranges of chunks, block by block, with read-ahead. Every block is verified before it
 * is handed on. A download survives the loss of a node, and a move or a conversion of its chunk, in mid-stream.
 */

import { EngineError } from "../../../base/errors.ts";
import { invariant } from "../../../base/invariant.ts";
import { Future, spawn, type Task } from "../../../host/task.ts";
import { manifestRow, PartList } from "../../metadata/manifest.ts";
import { inlineDataOf } from "../../metadata/objects.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type ChunkId, type ObjectVersion, rowKeys, type S3Part } from "../../metadata/schema.ts";
import { blockCountOf, type ChunkRef, dataOf } from "../blocks.ts";
import type { ChunkSources, TransferContext } from "../deps.ts";
import { LayoutReader, stripeWidthOf } from "./layout-reader.ts";
import type { TransferWindow } from "./transfer-window.ts";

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

/** Where the chunk of a span is, and the newest read of its blocks `[from, to)`, which is at most a stripe. */
type Located = {
  sources: Future<ChunkSources>;
  run: { readonly from: number; readonly to: number; readonly blocks: Future<Uint8Array[]> } | null;
};

/** A block that a reader needs. */
type PlannedBlock = { readonly span: ChunkSpan; readonly index: number; readonly located: Located };

/** A text that is equal for the same files, in whichever order they are asked. */
const listingOf = ({ holders, shards }: ChunkSources): string =>
  [...holders, ...shards.map(({ dataCount, position, node }) => `${dataCount} ${position} ${node}`)]
    .sort()
    .join();

export class ChunkReader {
  private readonly parts: TransferContext;
  private readonly layouts: LayoutReader;
  private readonly window: TransferWindow;
  private readonly planned: Generator<PlannedBlock, void>; // the block reads that have not started
  private readonly ahead: Future<Uint8Array>[] = []; // the block reads in flight, in order

  constructor(
    parts: TransferContext,
    spans: readonly ChunkSpan[],
    window: TransferWindow,
    firstSources?: ChunkSources,
  ) {
    this.parts = parts;
    this.layouts = new LayoutReader(parts);
    this.window = window;
    this.planned = this.plan(spans, firstSources);
  }

  /** The next piece of data, or null after the last. Throws UNAVAILABLE or CHUNK_UNREADABLE. */
  *next(): Task<Uint8Array | null> {
    // Blocks in the page cache are not read ahead: each then stays in the CPU's cache until it is sent.
    if (this.ahead.length === 0 && this.parts.files !== null) {
      const { done, value } = this.planned.next();
      if (done === true) return null;
      const cached = this.cachedPiece(value, yield* value.located.sources);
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
    firstSources?: ChunkSources,
  ): Generator<PlannedBlock, void> {
    const { blockBytes } = this.parts.deps.settings;
    for (const span of spans) {
      const sources =
        span === spans[0] && firstSources !== undefined
          ? new Future<ChunkSources>().resolve(firstSources)
          : spawn(this.parts.router.sourcesOf(span.id));
      const located = { sources, run: null };
      for (let index = Math.floor(span.from / blockBytes); index * blockBytes < span.to; index++)
        yield { span, index, located };
    }
  }

  private cachedPiece(planned: PlannedBlock, { holders }: ChunkSources): Uint8Array | null {
    if (holders[0] !== this.parts.deps.self) return null;
    const block = this.layouts.blocks.cached(planned.span, planned.index);
    return block && this.wantedPartOf(block, planned);
  }

  private *piece(planned: PlannedBlock): Task<Uint8Array> {
    const { deps } = this.parts;
    const { span, index, located } = planned;
    const width = stripeWidthOf(yield* located.sources);
    const askedMs = deps.monotonicMs();
    if (located.run === null || index < located.run.from || index >= located.run.to) {
      const stripeEnd = (Math.floor(index / width) + 1) * width;
      const to = Math.min(stripeEnd, blockCountOf(span.to, deps.settings.blockBytes));
      located.run = { from: index, to, blocks: spawn(this.readRun(planned, to)) };
    }
    const { from, blocks } = located.run;
    const block = (yield* blocks)[index - from];
    invariant(block !== undefined, "a read returns every block of its range");
    this.window.arrived(askedMs);
    return this.wantedPartOf(block, planned);
  }

  /** Reads the blocks from a planned one up to `to`. After a failure it follows the chunk, if that has moved. */
  private *readRun({ span, index, located }: PlannedBlock, to: number): Task<Uint8Array[]> {
    for (let sources = yield* located.sources; ;)
      try {
        return yield* this.layouts.read(span, index, to, sources);
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        const newer = yield* this.parts.router.sourcesOf(span.id);
        if (listingOf(newer) === listingOf(sources)) throw error;
        sources = newer;
        located.sources = new Future<ChunkSources>().resolve(newer);
      }
  }

  private wantedPartOf(block: Uint8Array, { span, index }: PlannedBlock): Uint8Array {
    const start = index * this.parts.deps.settings.blockBytes;
    return dataOf(block).subarray(Math.max(span.from - start, 0), span.to - start);
  }
}
