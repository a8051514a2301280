/**
 * The mark on an imported version, and what it proves: whether the source's bucket, as it is now, is
 * the one that the version was copied from (docs/design/import.md). Pure.
 */
import type { ListedVersion } from "../copier/listing.ts";

/** What a store tells of one of its buckets. */
export type Origin = {
  /** The store's address, and the ID of the account that lists its buckets. */
  readonly url: string;
  readonly account: string;
  /** The bucket's `CreationDate`, or null if the store does not list it. */
  readonly created: string | null;
  /** Whether that date is known never to change. AWS changes it when the bucket's policy is edited. */
  readonly hasFixedDate: boolean;
};

export type ImportMark = {
  /** The hash of the bucket's creation date, or else of its address, with the key. */
  readonly bucket: string;
  readonly version: string;
  /** The hash of the address and the account, with the key. Marks of 0.7.0 lack this and both times. */
  readonly place: string | null;
  /** When the version was written and when it was read, by the source's clock. */
  readonly modifiedMs: number | null;
  readonly readMs: number | null;
};

const hashOf = (...parts: unknown[]): string =>
  Bun.SHA256.hash(JSON.stringify(parts), "hex").slice(0, 24);
const placeOf = ({ url, account }: Origin, key: string): string => hashOf(url, account, key);

/** The version "null" can be written again, so its time is part of its identity. */
export const versionHash = ({ id, etag, modifiedMs }: ListedVersion): string =>
  hashOf(id === "null" ? [etag, modifiedMs] : id);

export function markText(origin: Origin, version: ListedVersion, readMs: number): string {
  const { key, modifiedMs } = version;
  const hashes = [hashOf(origin.created ?? origin.url, key), versionHash(version)];
  return [...hashes, placeOf(origin, key), Math.max(0, modifiedMs), Math.max(0, readMs)].join("-");
}

export function parseMark(text: unknown): ImportMark | null {
  const [, bucket, version, place, modified, read] =
    /^(\w{24})-(\w{24})(?:-(\w{24})-(\d+)-(\d+))?$/.exec(String(text)) ?? [];
  if (bucket === undefined || version === undefined) return null;
  if (place === undefined) return { bucket, version, place: null, modifiedMs: null, readMs: null };
  return { bucket, version, place, modifiedMs: Number(modified), readMs: Number(read) };
}

/**
 * Whether a copy came from this very bucket. Either the creation date is the same, or the copy was
 * read at this address when the bucket already existed, which it has since `existsSinceMs`.
 */
export function isFrom(
  origin: Origin,
  existsSinceMs: number,
  copy: ListedVersion,
  mark: ImportMark,
): boolean {
  if (origin.created !== null && mark.bucket === hashOf(origin.created, copy.key)) return true;
  const isSameAddress =
    mark.bucket === hashOf(origin.url, copy.key) ||
    (!origin.hasFixedDate && mark.place === placeOf(origin, copy.key));
  return isSameAddress && existsSinceMs < (mark.readMs ?? copy.modifiedMs);
}

/** Whether the source's only version is older than the one that was copied, as after its restore. */
export const isRolledBack = (current: ListedVersion, { modifiedMs }: ImportMark): boolean =>
  modifiedMs !== null && current.modifiedMs < modifiedMs;
