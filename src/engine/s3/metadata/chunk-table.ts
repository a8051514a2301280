/**
 * The rows of chunks, as the leader changes them. Every write goes through `ChunkTable`, which keeps the
 * marks of under-replicated and unconverted chunks, the totals of the codes and spreads and the command's
 * garbage in step with the rows. `layout.ts` decides what each chunk should have.
 */
import type { NodeId } from "../../base/ids.ts";
import { NO_TOPOLOGY } from "../../base/zones.ts";
import {
  allMembers,
  type ClusterMap,
  decodeMap,
  leavingMembers,
  placesOf,
} from "../../paxos/cluster/cluster-map.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { CODES, codeOf, type ShardPlace, shardIdOf } from "./codes.ts";
import type { CommandOf } from "./commands.ts";
import {
  copyCountAmong,
  filesOn,
  hasRoomInZone,
  isUnderReplicated,
  type Layout,
  type LayoutRules,
  needsConversion,
  nodesOf,
  shardsIn,
  strongestForm,
  vitalZones,
  withOnlyForms,
  withoutSurplus,
} from "./layout.ts";
import { NO_VALUE, type S3Rows } from "./rows.ts";
import {
  type Chunk,
  type ChunkId,
  COPY_COUNT,
  type Coding,
  type CodingTotals,
  chunkRow,
  codingRow,
  codingTotalsRow,
  type FreedFile,
  keyParts,
  prefixes,
  rowKeys,
} from "./schema.ts";
import { recountSpread } from "./spreads.ts";

const mapRow = { decode: decodeMap, encode: () => NO_VALUE };
const NONE = { count: 0, bytes: 0 };

export const clusterMapIn = (rows: S3Rows): ClusterMap | null =>
  rows.get(replicatedKeys.clusterMap(), mapRow);

export const codingIn = (rows: S3Rows): Coding | null => rows.get(rowKeys.coding(), codingRow);

export const codingTotalsIn = (rows: S3Rows): CodingTotals =>
  rows.get(rowKeys.codingTotals(), codingTotalsRow) ?? {
    codes: CODES.map(({ dataCount }) => ({ dataCount, ...NONE })),
    unconverted: NONE,
  };

export function layoutRulesIn(rows: S3Rows): LayoutRules {
  const map = clusterMapIn(rows);
  const coding = codingIn(rows);
  if (map === null) return { staying: [], places: NO_TOPOLOGY, coding };
  const leaving = leavingMembers(map);
  const members = allMembers(map).map(({ id }) => id);
  return { staying: members.filter((id) => !leaving.includes(id)), places: placesOf(map), coding };
}

export function chunkAt(rows: S3Rows, id: ChunkId): Chunk | null {
  const row = rows.get(rowKeys.chunk(id), chunkRow);
  return row && { id, ...row };
}

/**
 * Lists the first chunks that were short of a file when their rows were written. A cluster of fewer than
 * three members owes none, although its rows from before it shrank still say so.
 */
export function owedChunks(rows: S3Rows, countMax: number): ChunkId[] {
  const page = rows.page(prefixes.owed, prefixes.owed, countMax);
  if (page.length > 0 && layoutRulesIn(rows).staying.length < COPY_COUNT) return [];
  return page.map(({ key }) => keyParts.chunk(key));
}

export class ChunkTable {
  /** The files that this command frees, for the garbage queue. */
  readonly garbage: FreedFile[] = [];
  private readonly rows: S3Rows;
  private knownRules: LayoutRules | null = null;

  constructor(rows: S3Rows) {
    this.rows = rows;
  }

  get rules(): LayoutRules {
    this.knownRules ??= layoutRulesIn(this.rows);
    return this.knownRules;
  }

  /** Writes a chunk's row. `before` is the row that it replaces, or null for a new chunk. */
  put(given: Omit<Chunk, "isUnconverted">, before: Chunk | null): void {
    const { rows, rules } = this;
    const isReduced = given.isReduced && rules.coding !== null;
    const chunk = { ...given, isReduced, isUnconverted: false };
    chunk.isUnconverted = needsConversion(rules, chunk);
    const wasOwed = before !== null && rows.has(rowKeys.owed(chunk.id));
    const isOwed = isUnderReplicated(chunk, copyCountAmong(rules.staying));
    this.mark(rowKeys.owed, chunk.id, wasOwed, isOwed);
    if (before !== null && Bun.deepEquals(before, chunk)) return;
    recountSpread(rows, chunk.id, before, chunk);
    rows.put(rowKeys.chunk(chunk.id), chunkRow.encode(chunk));
    this.mark(rowKeys.unconverted, chunk.id, before?.isUnconverted === true, chunk.isUnconverted);
    this.account(chunk, 1);
    if (before === null) return;
    this.account(before, -1);
    this.free(before, chunk);
  }

  delete(id: ChunkId): void {
    const { rows } = this;
    const before = chunkAt(rows, id);
    if (before !== null) recountSpread(rows, id, before, null);
    rows.delete(rowKeys.chunk(id));
    this.mark(rowKeys.owed, id, rows.has(rowKeys.owed(id)), false);
    if (before === null) return;
    this.mark(rowKeys.unconverted, id, before.isUnconverted, false);
    this.account(before, -1);
    this.free(before, { holders: [], shards: [] });
  }

  /** Lists a node's new copy or shard, and drops the other forms if that completes the wanted one. */
  place({ chunk: id, node, shard, replaces, down }: CommandOf<"placed">): void {
    const before = chunkAt(this.rows, id);
    if (before === null) return;
    const layout =
      shard === null
        ? withCopy(before, node, replaces)
        : withShard(this.rules, before, { ...shard, node }, replaces);
    if (layout !== null) this.putWithoutSurplus({ ...before, ...layout }, before, down);
  }

  /** Drops the surplus of chunks whose wanted form has become complete without a new file, or cannot. */
  tidy({ chunks: ids, keeps }: CommandOf<"tidy">): void {
    const kept = [null, ...CODES].filter((form) => keeps.includes(form?.dataCount ?? 1));
    for (const id of ids) {
      const chunk = chunkAt(this.rows, id);
      if (chunk === null) continue;
      if (keeps.length === 0) this.putWithoutSurplus(chunk, chunk, []);
      else this.put({ ...chunk, ...withOnlyForms(this.rules, chunk, kept) }, chunk);
    }
  }

  private putWithoutSurplus(chunk: Chunk, before: Chunk, doubted: readonly NodeId[]): void {
    const { holders, shards } = withoutSurplus(this.rules, chunk, doubted);
    this.put({ ...chunk, holders, shards }, before);
  }

  private mark(keyOf: (id: ChunkId) => Uint8Array, id: ChunkId, was: boolean, is: boolean): void {
    if (is && !was) this.rows.put(keyOf(id), NO_VALUE);
    if (was && !is) this.rows.delete(keyOf(id));
  }

  /** Adds a chunk to the totals, or takes it out. It counts for the code that protects it best. */
  account(chunk: Chunk, sign: 1 | -1): void {
    const code = strongestForm(chunk);
    if (code === null && !chunk.isUnconverted) return;
    const { codes, unconverted } = codingTotalsIn(this.rows);
    const plus = <Tally extends typeof NONE>(tally: Tally, applies: boolean): Tally =>
      applies
        ? { ...tally, count: tally.count + sign, bytes: tally.bytes + sign * chunk.size }
        : tally;
    const totals = {
      codes: codes.map((each) => plus(each, each.dataCount === code?.dataCount)),
      unconverted: plus(unconverted, chunk.isUnconverted),
    };
    this.rows.put(rowKeys.codingTotals(), codingTotalsRow.encode(totals));
  }

  /** Queues the files that `before` lists and `after` does not. */
  private free(before: Chunk, after: Layout): void {
    const { id, size } = before;
    const holders = before.holders.filter((node) => !after.holders.includes(node));
    if (holders.length > 0) this.garbage.push({ id, size, holders });
    for (const shard of before.shards) {
      const file = shardIdOf(id, shard);
      if (filesOn({ ...after, id }, shard.node).includes(file)) continue;
      const shardBytes = Math.ceil(size / shard.dataCount);
      this.garbage.push({ id: file, size: shardBytes, holders: [shard.node] });
    }
  }
}

/** Adds a holder, in the place of one of `replaces` if the chunk has all its copies. Null if it has no place. */
function withCopy(chunk: Chunk, node: NodeId, replaces: readonly NodeId[]): Layout | null {
  if (chunk.holders.includes(node)) return null;
  const isComplete = chunk.holders.length >= COPY_COUNT;
  const leaving = isComplete ? chunk.holders.find((each) => replaces.includes(each)) : null;
  if (leaving === undefined) return null;
  const holders = [...chunk.holders.filter((each) => each !== leaving), node];
  return { holders, shards: chunk.shards };
}

/** Adds a shard to a gap, or in the place of one of `replaces`. Null if its position, node or zone is taken. */
export function withShard(
  { places }: LayoutRules,
  chunk: Chunk,
  shard: ShardPlace & { readonly node: NodeId },
  replaces: readonly NodeId[],
): Layout | null {
  const code = codeOf(shard);
  const siblings = shardsIn(chunk, code);
  const leaving = siblings.find(({ position }) => position === shard.position);
  if (leaving !== undefined && !replaces.includes(leaving.node)) return null;
  if (siblings.some(({ node }) => node === shard.node)) return null;
  const others = nodesOf({ holders: [], shards: siblings.filter((each) => each !== leaving) });
  if (!hasRoomInZone(places, code, others, shard.node)) return null;
  const shards = [...chunk.shards.filter((each) => each !== leaving), shard];
  const after = { holders: chunk.holders, shards };
  // While a code has an empty position, a move into a shared zone can make that zone vital.
  return vitalZones(places, after).length > vitalZones(places, chunk).length ? null : after;
}
