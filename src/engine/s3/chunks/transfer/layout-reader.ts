/**
 * Reads a chunk's blocks from whichever of its forms has them: a whole copy, a data shard, or the other
 * shards of a stripe, which are then decoded. It also computes the blocks of a file that a node builds.
 */
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { waitAtMost } from "../../../host/host.ts";
import { type Future, spawn, type Task, whenAll, whenAny } from "../../../host/task.ts";
import {
  type Code,
  codeName,
  codeOf,
  isParity,
  type ShardPlace,
  shardIdOf,
  shardPlaceOf,
} from "../../metadata/codes.ts";
import { type Form, formsOf, shardsIn, strongestForm } from "../../metadata/layout.ts";
import { chunkName, type Shard } from "../../metadata/schema.ts";
import { type ChunkFile, type ChunkRef, fileOf } from "../blocks.ts";
import { dataBlocksIn, decodeStripe, encodeStripe, type Stripe } from "../coding/stripes.ts";
import type { ChunkSources, TransferContext } from "../deps.ts";
import { BlockReader } from "./block-reader.ts";

/** The order in which a stripe's shards are asked. A node decodes with its own parity, which crosses no link. */
const RANKS = { own: 0, data: 1, parity: 2, doubted: 3 };

const rangeOf = (from: number, to: number): number[] =>
  Array.from({ length: to - from }, (_, at) => from + at);

/** Orders the forms for a read: whole copies, which need no decoding, and then the strongest code. */
function formsToRead(sources: ChunkSources): Form[] {
  const strongest = strongestForm({ holders: [], shards: sources.shards });
  const rankOf = (form: Form): number => (form === null ? 0 : form === strongest ? 1 : 2);
  return formsOf(sources).sort((a, b) => rankOf(a) - rankOf(b));
}

/** How many neighbouring blocks are best read together. */
export const stripeWidthOf = (sources: ChunkSources): number =>
  sources.shards.length === 0 ? 1 : (formsToRead(sources)[0]?.dataCount ?? 1);

/** Of two failures, keeps the one that may pass, since the data is then not known to be lost. */
function keptFailure(kept: EngineError | null, error: unknown): EngineError {
  if (!(error instanceof EngineError)) throw error;
  return kept?.code === "UNAVAILABLE" ? kept : error;
}

export class LayoutReader {
  readonly blocks: BlockReader;
  private readonly context: TransferContext;

  constructor(context: TransferContext) {
    this.context = context;
    this.blocks = new BlockReader(context);
  }

  /** Returns the verified blocks `[from, to)` of a chunk. Throws UNAVAILABLE or CHUNK_UNREADABLE. */
  *read(chunk: ChunkRef, from: number, to: number, sources: ChunkSources): Task<Uint8Array[]> {
    let failure: EngineError | null = null;
    for (const form of formsToRead(sources))
      try {
        if (form !== null) return yield* this.readCoded(chunk, form, from, to, sources);
        const readCopy = (index: number) => this.blocks.read(chunk, index, sources.holders);
        if (to === from + 1) return [yield* readCopy(from)];
        const reads = rangeOf(from, to).map((index) => spawn(readCopy(index)));
        yield* whenAll(reads);
        return reads.map((read) => read.result());
      } catch (error) {
        failure = keptFailure(failure, error);
      }
    throw failure;
  }

  /** Returns a block of a copy or of a shard. A shard that still exists is copied, and any other computed. */
  *blockOf(file: ChunkFile, index: number, sources: ChunkSources): Task<Uint8Array> {
    const place = shardPlaceOf(file.id);
    const { chunk } = file;
    const shard = sources.shards.find((each) => shardIdOf(file.id, each) === file.id);
    if (shard !== undefined && !this.isDoubted(shard.node, sources))
      try {
        return yield* this.blocks.read(file, index, [shard.node]);
      } catch (error) {
        if (!(error instanceof EngineError) || sources.holders.length + sources.shards.length === 1)
          throw error;
      }
    if (place !== null && isParity(place))
      return yield* this.parityOf(chunk, place, index, sources);
    const blockIndex = place === null ? index : index * place.dataCount + place.position;
    const [block] = yield* this.read(chunk, blockIndex, blockIndex + 1, sources);
    invariant(block !== undefined, "a read returns every block of its range");
    return block;
  }

  /** Computes a block of parity from the data, and proves it by decoding the stripe's first block through it. */
  private *parityOf(
    chunk: ChunkRef,
    place: ShardPlace,
    index: number,
    sources: ChunkSources,
  ): Task<Uint8Array> {
    const { spare } = this.context;
    const stripe = this.stripeAt(chunk, codeOf(place), index);
    const from = index * place.dataCount;
    const data = yield* this.read(chunk, from, from + dataBlocksIn(stripe), sources);
    const [parity] = encodeStripe(chunk.id, index, data, [place], spare.take);
    invariant(parity !== undefined, "a stripe has a block for each parity shard");
    const others = new Map([...data.entries().drop(1), [place.position, parity] as const]);
    const decoded = decodeStripe(stripe, others, [0], spare.take);
    invariant(decoded !== null, "new parity decodes the data that it was computed from");
    for (const block of [...data, ...decoded]) spare.release(block);
    return parity;
  }

  private *readCoded(
    chunk: ChunkRef,
    code: Code,
    from: number,
    to: number,
    sources: ChunkSources,
  ): Task<Uint8Array[]> {
    const { dataCount } = code;
    const blocks: Uint8Array[] = [];
    for (let index = Math.floor(from / dataCount); index * dataCount < to; index++) {
      const start = index * dataCount;
      const wanted = rangeOf(Math.max(from - start, 0), Math.min(to - start, dataCount));
      blocks.push(...(yield* this.readStripe(this.stripeAt(chunk, code, index), wanted, sources)));
    }
    return blocks;
  }

  /** Reads the data blocks at the positions `wanted`. If a shard fails or is slow, it asks enough others to decode. */
  private *readStripe(
    stripe: Stripe,
    wanted: readonly number[],
    sources: ChunkSources,
  ): Task<Uint8Array[]> {
    const { deps, spare } = this.context;
    const neededCount = dataBlocksIn(stripe);
    const { untried, firstCount } = this.orderOf(stripe, wanted, sources);
    const known = new Map<number, Uint8Array>();
    const waiting = new Map<Shard, Future<Uint8Array>>();
    let failure: EngineError | null = null;
    for (let askedCount = firstCount; !wanted.every((position) => known.has(position));) {
      for (const shard of untried.splice(0, askedCount - known.size - waiting.size))
        waiting.set(shard, spawn(this.readShard(stripe, shard)));
      if (waiting.size === 0) throw undecodable(stripe, known.size, failure);
      const any = whenAny([...waiting.values()]);
      const [next] = untried;
      if (next === undefined || any.isDone) yield* any;
      else if (!(yield* waitAtMost(deps, this.blocks.slowMs(next.node), any)))
        askedCount = Math.max(askedCount, neededCount) + 1;
      for (const [shard, read] of waiting) {
        if (!read.isDone) continue;
        waiting.delete(shard);
        try {
          known.set(shard.position, read.result());
        } catch (error) {
          failure = keptFailure(failure, error);
          askedCount = Math.max(askedCount, neededCount);
        }
      }
      this.decodeInto(known, stripe, wanted);
    }
    for (const [position, block] of known) if (!wanted.includes(position)) spare.release(block);
    return wanted.flatMap((position) => known.get(position) ?? []);
  }

  /** Adds the wanted blocks to `known`, if that has enough others. Parity that gives a wrong block is discarded. */
  private decodeInto(
    known: Map<number, Uint8Array>,
    stripe: Stripe,
    wanted: readonly number[],
  ): void {
    const { deps, spare } = this.context;
    const missing = wanted.filter((position) => !known.has(position));
    if (missing.length === 0 || known.size < dataBlocksIn(stripe)) return;
    const decoded = decodeStripe(stripe, known, missing, spare.take);
    if (decoded === null) {
      known.delete(Math.min(...known.keys().filter((position) => position >= stripe.dataCount)));
      this.decodeInto(known, stripe, wanted);
      return;
    }
    for (const [at, block] of decoded.entries()) known.set(missing[at] ?? 0, block);
    deps.mark("table.decoded", `decodes stripe ${stripe.index} of ${chunkName(stripe.chunk.id)}`);
  }

  /** Orders the shards that have a block in the stripe, and says how many to ask at first. */
  private orderOf(
    stripe: Stripe,
    wanted: readonly number[],
    sources: ChunkSources,
  ): { readonly untried: Shard[]; readonly firstCount: number } {
    const neededCount = dataBlocksIn(stripe);
    const rankOf = (shard: Shard): number => {
      if (this.isDoubted(shard.node, sources)) return RANKS.doubted;
      if (shard.node === this.context.deps.self) return RANKS.own;
      return isParity(shard) ? RANKS.parity : RANKS.data;
    };
    const ranked = shardsIn(sources, codeOf(stripe))
      .filter((shard) => isParity(shard) || shard.position < neededCount)
      .sort((a, b) => rankOf(a) - rankOf(b));
    const direct = ranked.filter(
      (shard) => wanted.includes(shard.position) && rankOf(shard) !== RANKS.doubted,
    );
    if (wanted.length === neededCount || direct.length < wanted.length)
      return { untried: ranked, firstCount: neededCount };
    const others = ranked.filter((shard) => !direct.includes(shard));
    return { untried: [...direct, ...others], firstCount: direct.length };
  }

  private *readShard({ chunk, index, blockBytes }: Stripe, shard: Shard): Task<Uint8Array> {
    const file = fileOf(chunk, shardIdOf(chunk.id, shard), blockBytes);
    const cached = shard.node === this.context.deps.self ? this.blocks.cached(file, index) : null;
    return cached ?? (yield* this.blocks.read(file, index, [shard.node]));
  }

  private isDoubted(node: NodeId, { doubted }: ChunkSources): boolean {
    return doubted.includes(node) || this.blocks.avoided.has(node);
  }

  private stripeAt(chunk: ChunkRef, { dataCount }: Code, index: number): Stripe {
    return { chunk, dataCount, index, blockBytes: this.context.deps.settings.blockBytes };
  }
}

const undecodable = (stripe: Stripe, count: number, failure: EngineError | null): EngineError =>
  new EngineError(
    failure?.code ?? "CHUNK_UNREADABLE",
    `stripe ${stripe.index} of chunk ${chunkName(stripe.chunk.id)} (${codeName(codeOf(stripe))}) needs ${dataBlocksIn(stripe)} intact blocks, and only ${count} could be read`,
  );
