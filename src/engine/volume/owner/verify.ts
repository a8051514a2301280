/**
 * Compares mirrors, one region a call, by the checksums in their block tables or by reading the
 * data. A block that is being written meanwhile is left out. Repair copies the newest good version
 * of a block to the mirrors that lack it.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { DATA, UNKNOWN } from "../../wire/volume-messages.ts";
import { reasonOf, type VolumeReply, type VolumeRpc } from "../calls.ts";
import { endBlockOf } from "../layers/tree.ts";
import { TABLE_QUERY_BLOCKS } from "../mirror/query-queue.ts";
import { compareAt, kindAt, stampAt, sumAt } from "../mirror/table-page.ts";
import { addBlock, type BlockRange, blocksIn, sumsMatch } from "../runs.ts";
import { LAST_STAMP, NO_STAMP, type Stamp } from "../stamp.ts";
import type { Peer } from "./peer.ts";
import { repairBlocks } from "./reads.ts";
import { type BlockSpan, batchesOf, coverWithSpans, entryWordsOf } from "./spans.ts";
import type { OwnerState } from "./state.ts";

/** A deep comparison reads 4 MiB a call on each mirror, and about 16 MiB a region. */
const DEEP_BLOCKS = 1_024;
const DEEP_REGION_BLOCKS = 4_096;
const CALL_MS = 10_000;

export type Comparison = {
  readonly first: number;
  readonly isDeep: boolean;
  readonly repairs: boolean;
};
export type RegionComparison = {
  /** The first block that is not compared yet. */
  readonly next: number;
  readonly differing: readonly BlockRange[];
  readonly repaired: number;
  /** Blocks of which none of these mirrors has a good copy. */
  readonly lost: number;
};

type Table = { readonly peer: Peer; readonly words: Uint32Array };

/** Compares the next blocks that any of the mirrors has ever written. Throws UNAVAILABLE. */
export function* compareRegion(
  owner: OwnerState,
  peers: readonly Peer[],
  { first, isDeep, repairs }: Comparison,
): Task<RegionComparison> {
  const settled = { epoch: owner.epoch, seq: owner.window.released };
  const unfenced = { volume: owner.map.id, link: 0 };
  const scan = { ...unfenced, first, after: NO_STAMP, upTo: LAST_STAMP };
  const scanned = yield* callAll(owner, peers, { kind: "volume.scan", ...scan });
  const scans = checked(owner, peers, scanned, "volume.ranges");
  let next = Math.min(endBlockOf(owner.map), ...scans.map((each) => each.next));
  const written = scans
    .flatMap(({ ranges }) => ranges)
    .map((range) => ({ first: range.first, count: Math.min(range.count, next - range.first) }));
  const spans: BlockSpan[] = [];
  let readBlocks = 0;
  for (const span of coverWithSpans(written, isDeep ? DEEP_BLOCKS : TABLE_QUERY_BLOCKS)) {
    if (isDeep && readBlocks >= DEEP_REGION_BLOCKS) {
      next = span.first;
      break;
    }
    spans.push(span);
    readBlocks += blocksIn(span.parts);
  }
  const replies = yield* owner.tasks.all(
    spans.map(({ first: from, count }) =>
      callAll(owner, peers, { kind: "volume.sums", ...unfenced, first: from, count, isDeep }),
    ),
  );
  const total = { next, differing: [] as BlockRange[], repaired: 0, lost: 0 };
  for (const [at, span] of spans.entries()) {
    const tables = checked(owner, peers, replies[at] ?? [], "volume.entries").map(
      ({ entries }, index): Table => ({ peer: peers[index] as Peer, words: entryWordsOf(entries) }),
    );
    const found = yield* compareTables(owner, tables, span, { settled, repairs });
    for (const range of found.differing) total.differing.push(range);
    total.repaired += found.repaired;
    total.lost += found.lost;
  }
  return total;
}

const callAll = (
  { node, tasks }: OwnerState,
  peers: readonly Peer[],
  call: VolumeRpc,
): Task<VolumeReply[]> =>
  tasks.all(peers.map((peer) => node.calls.reply(peer.node, call, CALL_MS)));

/** Throws UNAVAILABLE unless every mirror gave a reply of this kind. */
function checked<Kind extends VolumeReply["kind"]>(
  { map }: OwnerState,
  peers: readonly Peer[],
  replies: readonly VolumeReply[],
  kind: Kind,
): Extract<VolumeReply, { kind: Kind }>[] {
  return replies.map((reply, at) => {
    if (reply.kind === kind) return reply as Extract<VolumeReply, { kind: Kind }>;
    const mirror = `mirror ${peers[at]?.node} of ${map.name}`;
    throw new EngineError("UNAVAILABLE", `${mirror}: ${reasonOf(reply)}`);
  });
}

/** Compares the mirrors' table entries for a range, except blocks that were written after `settled`. */
function* compareTables(
  owner: OwnerState,
  tables: readonly Table[],
  { first, count }: BlockRange,
  { settled, repairs }: { settled: Stamp; repairs: boolean },
): Task<Omit<RegionComparison, "next">> {
  const differing: { first: number; count: number }[] = [];
  /** The ranges to copy, keyed by the mirror that has them and then by the one that lacks them. */
  const copies = new Map(
    tables.map((from) => [
      from,
      new Map(tables.map((to) => [to, [] as { first: number; count: number }[]])),
    ]),
  );
  let lost = 0;
  for (let index = 0; index < count; index++) {
    if (tables.every(({ words }) => isSameContent(words, (tables[0] as Table).words, index)))
      continue;
    if (tables.some(({ words }) => compareAt(words, index, settled) > 0)) continue;
    addBlock(differing, first + index);
    const best = newestGood(tables, index);
    if (best === null) lost++;
    else
      for (const to of tables)
        if (!isSameContent(to.words, best.words, index))
          addBlock(copies.get(best)?.get(to) ?? [], first + index);
  }
  const repaired = new Set<number>();
  for (const [from, targets] of repairs ? copies : [])
    for (const [to, ranges] of targets)
      for (const batch of batchesOf(ranges))
        for (const run of yield* copyBetween(owner, from.peer, to.peer, batch))
          for (let block = run.first; block < run.first + run.count; block++) repaired.add(block);
  return { differing, repaired: Math.min(repaired.size, blocksIn(differing)), lost };
}

/** Whether two entries have equal content. A hole equals zeros, and an unknown block equals nothing. */
export function isSameContent(a: Uint32Array, b: Uint32Array, index: number): boolean {
  const [left, right] = [kindAt(a, index), kindAt(b, index)];
  if (left === UNKNOWN || right === UNKNOWN) return false;
  return left === DATA || right === DATA
    ? left === right && sumAt(a, index) === sumAt(b, index)
    : true;
}

/** Picks a good copy of the newest version, or null. An older one must not replace even a damaged one. */
function newestGood(tables: readonly Table[], index: number): Table | null {
  const isNewest = (table: Table): boolean =>
    tables.every(({ words }) => compareAt(words, index, stampAt(table.words, index)) <= 0);
  const good = tables.filter((table) => kindAt(table.words, index) !== UNKNOWN && isNewest(table));
  const votes = (table: Table): number =>
    good.filter(({ words }) => isSameContent(words, table.words, index)).length;
  return good.toSorted((a, b) => votes(b) - votes(a))[0] ?? null;
}

/** Copies blocks from one mirror to another, and returns the ranges that were repaired. */
function* copyBetween(
  owner: OwnerState,
  from: Peer,
  to: Peer,
  ranges: readonly BlockRange[],
): Task<readonly BlockRange[]> {
  const { map, node } = owner;
  if (!from.isReadable || !to.isReadable) return [];
  const reply = yield* node.calls.reply(
    from.node,
    { kind: "volume.read", volume: map.id, link: from.link, ranges },
    CALL_MS,
  );
  const runs =
    reply.kind === "volume.data"
      ? reply.runs.filter((run) => run.kind !== UNKNOWN && sumsMatch(map.id, run))
      : [];
  return runs.length > 0 && (yield* repairBlocks(owner, to, to.link, runs)) ? runs : [];
}
