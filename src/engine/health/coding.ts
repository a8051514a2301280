/**
 * What the stored objects survive, as copies and as shards, and the words for that.
 */
import { pluralized, sizeText } from "../base/text.ts";
import { COPY_COUNT } from "../s3/metadata/schema.ts";
import { sparesOf } from "../s3/metadata/spread-counts.ts";
import type { S3Overview } from "./overview.ts";
import type { S3Counts } from "./reports.ts";

/** The members that store chunks, and the nodes whose files can be read. Those may include one that is being removed. */
export type ChunkNodes = {
  readonly members: readonly string[];
  readonly serving: readonly string[];
};

type ChunkCounts = Pick<S3Counts, "spreads" | "coding" | "underReplicated">;

/**
 * How many more of the serving nodes may fail, so that every chunk can still be read. It is the least over the
 * counted spreads, and never more than a new chunk would survive.
 */
export function readMarginOf(nodes: ChunkNodes, s3: ChunkCounts | null): number {
  const serving = new Set(nodes.serving);
  const { counted = [], isComplete = false } = s3?.spreads ?? {};
  const margin = Math.min(
    COPY_COUNT - 1,
    ...counted.map((spread) => sparesOf(spread, (node) => serving.has(node))),
  );
  if (isComplete) return margin;
  // A worst case uses up the margin, but proves no loss where the counted chunks show none.
  const worst = worstMarginOf(nodes, s3);
  return Math.min(margin, counted.length > 0 ? Math.max(0, worst) : worst);
}

/** The margin of chunks that are not counted. Each may have a file on every node that is missing or removed. */
function worstMarginOf({ members, serving }: ChunkNodes, s3: ChunkCounts | null): number {
  const listed = s3?.spreads.counted.flatMap(({ forms }) => forms.flatMap(({ nodes }) => nodes));
  const missing = new Set([...members, ...(listed ?? [])]).difference(new Set(serving));
  const spareCount = Math.min(
    // Even an under-replicated chunk was committed with one file to spare.
    (s3?.underReplicated ?? 0) > 0 ? 1 : COPY_COUNT - 1,
    ...(s3?.coding?.codes ?? []).map(({ dataCount, parityCount }) =>
      Math.min(parityCount, members.length - dataCount),
    ),
  );
  return spareCount - missing.size;
}

/** Says what coding saves and still has to convert. There are no words for a cluster that has only copies. */
export function codingWords(coding: S3Overview["coding"]): string[] {
  if (coding === null) return [];
  const { codes, savedBytes, unconverted } = coding;
  return [
    ...(codes.length > 0 ? [`erasure coding saves ${sizeText(savedBytes)}`] : []),
    ...(unconverted.chunks > 0 ? [`${sizeText(unconverted.bytes)} to convert`] : []),
  ];
}

/** The advice for chunks with too few copies, which no wait repairs if a node stays down or the disks are full. */
export function fewCopiesAdvice(
  nodes: readonly { readonly id: string; readonly isReached: boolean }[],
): string {
  const absent = nodes.filter(({ isReached }) => !isReached).map(({ id }) => id);
  return absent.length === 0
    ? "`cairn debug waiting` says what the repairs wait for; if nodes are full, make room, then run `cairn s3 scrub`"
    : `bring back or replace ${absent.join(", ")}, or add a member or disk space, so that the others can rebuild them`;
}

export const survivalText = (count: number): string =>
  count < 0
    ? "some objects may be unreadable"
    : `the weakest object survives ${count === 0 ? "no lost disk" : pluralized(count, "lost disk")}`;
