/**
 * Reads byte ranges of chunks, block by block, with read-ahead. Every block is verified before it
 * is handed on. If a holder fails, is slow or returns a damaged block, the same block is read from
 * the next holder, so a download survives the loss of a replica in mid-stream.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { within } from "../../host/host.ts";
import { Future, firstOf, spawn, type Task } from "../../host/task.ts";
import type { Answer } from "../../wire/messages.ts";
import { manifestRow, PartList } from "../metadata/manifest.ts";
import { inlineOf } from "../metadata/objects.ts";
import type { Rows } from "../metadata/rows.ts";
import {
  type ChunkId,
  chunkName,
  type ObjectVersion,
  type Part,
  rowKeys,
} from "../metadata/schema.ts";
import { dataOf, isBlockOf, type Sized } from "./blocks.ts";
import type { MoverPorts, Router } from "./ports.ts";

/** A holder that takes longer for one block is not waited for alone. */
const SLOW_MS = 1_000;
const REMEMBERED_BYTES_MAX = 16 * 1_024 * 1_024;
/** A shorter manifest costs no more than the object's own row. */
const REMEMBERED_PARTS_MIN = 256;

/** Bytes `[from, to)` of a chunk. */
export type Span = Sized & { readonly from: number; readonly to: number };
type Piece = Pick<Part, "chunk" | "size">;

export const partsOf = (rows: Rows, { manifest }: ObjectVersion): PartList | null =>
  manifest === null
    ? null
    : (rows.get(rowKeys.manifest(manifest), manifestRow)?.parts ?? PartList.of([]));

/** The long manifests that were read last. A manifest never changes while a version names it. */
export class Manifests {
  private readonly remembered = new Map<number, PartList>();
  private bytes = 0;

  partsOf(rows: Rows, version: ObjectVersion): PartList | null {
    const { remembered } = this;
    if (version.manifest === null) return null;
    const parts = remembered.get(version.manifest) ?? partsOf(rows, version);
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

/** A version with what says where its data is, all read from one state. */
export type Located = {
  readonly version: ObjectVersion;
  /** Null unless the object came from a multipart upload. */
  readonly parts: PartList | null;
  readonly inline: Uint8Array | null;
};

export const locate = (rows: Rows, version: ObjectVersion, manifests?: Manifests): Located => ({
  version,
  parts: manifests?.partsOf(rows, version) ?? partsOf(rows, version),
  inline: inlineOf(rows, version),
});

/** The spans that hold bytes `[from, to)` of an object made of these parts, or of one piece. */
export function spansOf(pieces: PartList | readonly [Piece], from: number, to: number): Span[] {
  const spans: Span[] = [];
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

/** One verified block, from the first of these nodes that has it. Throws if none has. */
export function* readBlock(
  ports: MoverPorts,
  router: Pick<Router, "failed">,
  chunk: Sized,
  index: number,
  sources: readonly NodeId[],
): Task<Uint8Array> {
  const { id } = chunk;
  const waiting = new Map<NodeId, Future<Answer>>();
  let isUnreachable = false;
  for (let next = 0; next < sources.length || waiting.size > 0; next++) {
    const source = sources[next];
    if (source !== undefined)
      waiting.set(source, ports.call(source, { kind: "chunk.read", id, index }));
    const any = firstOf([...waiting.values()]);
    if (source === undefined) yield* any;
    else if (!(yield* within(ports, SLOW_MS, any))) router.failed(source);
    for (const [node, call] of waiting) {
      if (!call.isDone) continue;
      waiting.delete(node);
      const answer = call.result();
      if (answer.kind !== "chunk.block") {
        isUnreachable = true;
        router.failed(node);
        continue;
      }
      const { block } = answer;
      if (block !== null && isBlockOf(chunk, index, block, ports.settings.blockBytes)) return block;
      const fault = block === null ? "missing" : "damaged";
      ports.mark("table.bad-block", `block ${index} of ${chunkName(id)} is ${fault} on ${node}`);
      ports.call(node, { kind: "chunk.suspect", id });
    }
  }
  throw new EngineError(
    isUnreachable ? "UNAVAILABLE" : "CHUNK_UNREADABLE",
    `no intact copy of block ${index} of chunk ${chunkName(id)} on ${sources.join(", ")}`,
  );
}

export class ChunkReader {
  private readonly ports: MoverPorts;
  private readonly router: Router;
  /** The other nodes that have failed this reader. It asks them last. */
  private readonly avoided = new Set<NodeId>();
  private readonly window: () => number;
  private readonly planned: Generator<Task<Uint8Array>>;
  private readonly ahead: Future<Uint8Array>[] = [];

  constructor(
    ports: MoverPorts,
    router: Router,
    spans: readonly Span[],
    window: () => number,
    firstSources?: readonly NodeId[],
  ) {
    this.ports = ports;
    this.router = router;
    this.window = window;
    this.planned = this.plan(spans, firstSources);
  }

  /** The next piece of data, or null after the last. Throws UNAVAILABLE or CHUNK_UNREADABLE. */
  *next(): Task<Uint8Array | null> {
    while (this.ahead.length < this.window()) {
      const { done, value } = this.planned.next();
      if (done === true) break;
      this.ahead.push(spawn(value));
    }
    const first = this.ahead.shift();
    return first === undefined ? null : yield* first;
  }

  failed(node: NodeId): void {
    if (node !== this.ports.self) this.avoided.add(node);
    this.router.failed(node);
  }

  private *plan(
    spans: readonly Span[],
    firstSources?: readonly NodeId[],
  ): Generator<Task<Uint8Array>> {
    const { blockBytes } = this.ports.settings;
    for (const span of spans) {
      const holders =
        span === spans[0] && firstSources !== undefined
          ? new Future<readonly NodeId[]>().resolve(firstSources)
          : spawn(this.router.sourcesOf(span.id));
      for (let index = Math.floor(span.from / blockBytes); index * blockBytes < span.to; index++)
        yield this.piece(span, index, holders);
    }
  }

  private *piece(span: Span, index: number, holders: Future<readonly NodeId[]>): Task<Uint8Array> {
    const { ports, avoided } = this;
    const sources = (yield* holders).toSorted(
      (a, b) => Number(avoided.has(a)) - Number(avoided.has(b)),
    );
    const block = yield* readBlock(ports, this, span, index, sources);
    const start = index * ports.settings.blockBytes;
    return dataOf(block).subarray(Math.max(span.from - start, 0), span.to - start);
  }
}
