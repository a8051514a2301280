/**
 * What lets two buckets copy to each other (docs/design/watch.md). A copy's writes name the places that
 * they came through, and a bucket tells which of its objects have not yet gone to the other one.
 */
import type { S3Rows } from "../rows.ts";
import type { Bucket, ObjectVersion } from "../schema.ts";
import { changesFrom, feedOf, GAP_EVENT, START_EVENT, subscribersIn } from "./read.ts";
import { type Change, changeRow, feedKeys, PLACE_COUNT_MAX, type Subscriber } from "./schema.ts";

/** The header of a copy's writes, which holds a `CopyMark`. An object keeps it, but passes it to no copy. */
export const MARK_HEADER = "x-cairn-copy";
/** Other stores keep a mark only as user metadata. */
export const MARK_METADATA = "x-amz-meta-cairn-copy";
/** The header in which a copy's requests name its source bucket. The following ones answer it. */
export const PEER_HEADER = "x-cairn-peer";
export const BUCKET_HEADER = "x-cairn-bucket";
/** The history of the cluster that answers. In a request it is that of the copy's source. */
export const HISTORY_HEADER = "x-cairn-history";
/** The header by which a trial restore says that it is one. */
export const TRIAL_HEADER = "x-cairn-trial";
export const WRITTEN_HEADER = "x-cairn-written-ms";
export const STAMP_HEADER = "x-cairn-stamp";
export const WATERMARK_HEADER = "x-cairn-watermark";
export const UNSENT_HEADER = "x-cairn-unsent";
export const COPIES_BACK_HEADER = "x-cairn-copies-back";
export const ELSEWHERE_HEADER = "x-cairn-sent-elsewhere";
export const BEHIND_HEADER = "x-cairn-behind";
/** How many copies have a bucket as their source, and the names of their subscriptions. */
export const WATCHER_COUNT_HEADER = "x-cairn-watcher-count";
export const WATCHERS_HEADER = "x-cairn-watchers";
/** The parameter of HeadBucket that asks about one key or prefix. */
export const UNSENT_PARAMETER = "cairn-key";
const MARK = new RegExp(`^\\d{1,15}( [\\da-f]{12}){1,${PLACE_COUNT_MAX}}$`);

/** When an object was first written, and the places that it has come through since. */
export type CopyMark = { readonly writtenMs: number; readonly via: readonly string[] };

export const markText = ({ writtenMs, via }: CopyMark): string =>
  [writtenMs, ...via.slice(-PLACE_COUNT_MAX)].join(" ");

export function parseMark(text: unknown): CopyMark | null {
  if (typeof text !== "string" || !MARK.test(text)) return null;
  const [writtenMs, ...via] = text.split(" ");
  return { writtenMs: Number(writtenMs), via };
}

/**
 * The mark of a request, or null. A mark is valid only for the write that a copy has made it for. So one
 * that comes from another client, which repeats an object's headers as a restore does, is ignored.
 */
export const markIn = (headers: ReadonlyMap<string, string>): CopyMark | null =>
  headers.has(PEER_HEADER) ? parseMark(headers.get(MARK_HEADER)) : null;

export const markOf = ({ headers }: Pick<ObjectVersion, "headers">): CopyMark | null =>
  parseMark(headers.find(({ name }) => name === MARK_HEADER)?.value);

/** A text that distinguishes a bucket from those of other clusters, whatever its name and address. */
export const identityOf = ({ id, createdMs }: Bucket): string => `${id}-${createdMs}`;

/** The identity that stands for every bucket of a store that is not Cairn. */
export const OTHER_STORE = "other";

const tagOf = (history: string): string => Bun.SHA256.hash(history, "hex").slice(0, 12);

/**
 * The `reader` of a copy's subscription: the history of its target, and the ID of its process. If the
 * history is unknown, that of the reader `before` stays.
 */
export const readerOf = (history: string | null, id: string, before: string): string =>
  history === null ? before.slice(0, before.indexOf("_") + 1) + id : `${tagOf(history)}_${id}`;

/** The end of a reader whose process acknowledges regularly, also without changes. Readers that were stored before 0.9.0 lack it. */
export const REPORTING_READER = "-live";
/** A copy that has not acknowledged for this long has stopped. */
export const COPY_SILENCE_MS_MAX = 60_000;

/** Whether a reader is known to have copied to another history of its target. */
export const isReaderOfOther = (reader: string, history: string | null): boolean =>
  history !== null && reader.includes("_") && !reader.startsWith(tagOf(history));

/** The names of the subscriptions by which copies watch a bucket. */
export const watcherNames = (rows: S3Rows, { id }: Bucket): string[] =>
  subscribersIn(rows, id, ["subscription"]).flatMap(({ name, copy }) => (copy ? [name] : []));

/** The subscriptions of the copies that take this key to the bucket `peer`. */
export const copiesToward = (
  rows: S3Rows,
  { id }: Bucket,
  peer: string,
  key: string,
): Subscriber[] =>
  subscribersIn(rows, id, ["subscription"]).filter(
    ({ copy }) => copy?.target === peer && key.startsWith(copy.prefix),
  );

/** Whether keys with this prefix are copied to some bucket of Cairn, but not to `peer`. */
export function isSentElsewhere(
  rows: S3Rows,
  { id }: Bucket,
  peer: string,
  prefix: string,
): boolean {
  const targets = subscribersIn(rows, id, ["subscription"]).flatMap(({ copy }) =>
    copy && (prefix.startsWith(copy.prefix) || copy.prefix.startsWith(prefix)) ? copy.target : [],
  );
  return !targets.includes(peer) && targets.some((each) => each !== OTHER_STORE);
}

/** A trial's changes have this in place of the places that they came through. No copy gets them. */
export const IN_TRIAL = "trial";
export const isOfTrial = ({ via }: Pick<Change, "via">): boolean => via?.[0] === IN_TRIAL;

/** The objects that a page of changes has deleted or replaced, and the number of the change after it. */
export type RemovalPage = {
  readonly removals: readonly { key: string; etag: string; via: readonly string[] }[];
  readonly next: number;
  readonly hasMore: boolean;
};

/** The source of the copy that asks. */
export type CopyPeer = { readonly identity: string; readonly history: string | null };

/** Whether a copy of this bucket to the bucket `peer` has yet to deal with this version. */
export function isUnsent(
  rows: S3Rows,
  bucket: Bucket,
  peer: CopyPeer,
  key: string,
  version: ObjectVersion,
): boolean {
  return copiesToward(rows, bucket, peer.identity, key).some(({ cursor, copy }) => {
    // What was sent before the peer was restored may be lost there.
    if (isReaderOfOther(copy?.reader ?? "", peer.history)) return true;
    const next = rows.get(feedKeys.change(bucket.id, cursor), changeRow);
    if (next === null) return cursor < (feedOf(rows, bucket.id)?.first ?? 0);
    return [START_EVENT, GAP_EVENT].includes(next.event) || next.stamp <= version.stamp;
  });
}

/** Whether such a copy may have a change of this key ahead that a user made. It reads only one page of them. */
export function hasUnsentChange(rows: S3Rows, bucket: Bucket, peer: string, key: string): boolean {
  const count = feedOf(rows, bucket.id)?.count ?? 0;
  return copiesToward(rows, bucket, peer, key).some(({ cursor }) => {
    const page = changesFrom(rows, bucket.id, cursor);
    return cursor + page.length < count || page.some((each) => each.key === key && !each.via);
  });
}

/** Whether such a copy may still bring a deletion of this key, with a comparison or a change from a third site. */
export const isBehind = (rows: S3Rows, bucket: Bucket, peer: CopyPeer, key: string): boolean =>
  copiesToward(rows, bucket, peer.identity, key).some(
    ({ cursor, copy }) =>
      isReaderOfOther(copy?.reader ?? "", peer.history) ||
      changesFrom(rows, bucket.id, cursor).some(
        (each) => each.key === key || [START_EVENT, GAP_EVENT].includes(each.event),
      ),
  );
