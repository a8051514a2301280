/**
 * What the stored objects survive, as copies and as shards, and the words for that.
 */
import { pluralized, sizeText } from "../base/text.ts";
import { COPY_COUNT } from "../s3/metadata/schema.ts";
import type { S3Overview } from "./overview.ts";

type Placed = { readonly id: string; readonly zone: string | null };

/**
 * How many more of the nodes that store chunks may fail, so that every chunk can still be read. Any nodes may
 * share a chunk. But of three or more zones each has one copy, and no zone has more shards than their parity.
 * A removal can leave fewer members than a code has shards, and its chunks lack the rest until they are converted.
 */
export function readMarginOf(
  holders: readonly Placed[],
  missing: readonly Placed[],
  s3: Pick<S3Overview, "underReplicated" | "coding"> | null,
): number {
  const byZone = (nodes: readonly Placed[]): number[] =>
    Array.from(
      Map.groupBy(nodes, ({ id, zone }) => zone ?? `node ${id}`).values(),
      ({ length }) => length,
    );
  const lostOf = (zoneLimit: number): number =>
    byZone(missing).reduce((sum, count) => sum + Math.min(zoneLimit, count), 0);
  // Even an under-replicated chunk was committed with one file to spare.
  const lackingCount = Math.sign(s3?.underReplicated ?? 0);
  const marginOf = (spareCount: number, lostCount: number): number =>
    spareCount - Math.max(lostCount, Math.min(spareCount - 1, lackingCount));
  const lostCopies = byZone(holders).length >= COPY_COUNT ? lostOf(1) : missing.length;
  const { codes = [], unconverted } = s3?.coding ?? {};
  const areSpread = unconverted?.chunks === 0 && s3?.coding?.isReviewing === false;
  return Math.min(
    marginOf(COPY_COUNT - 1, lostCopies),
    ...codes.map(({ parityCount }) =>
      marginOf(parityCount, areSpread ? lostOf(parityCount) : missing.length),
    ),
    ...codes.flatMap(({ dataCount, parityCount }) =>
      holders.length < dataCount + parityCount ? holders.length - missing.length - dataCount : [],
    ),
  );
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

export const survivalText = (count: number): string =>
  count < 0
    ? "some objects may be unreadable"
    : `the weakest object survives ${count === 0 ? "no lost disk" : pluralized(count, "lost disk")}`;
