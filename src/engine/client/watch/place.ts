/**
 * One end of a watched copy: a prefix of a bucket, and what tells that bucket from a rebuilt or restored one.
 */

import type { IncomingHttpHeaders } from "node:http";
import { EngineError } from "../../base/errors.ts";
import { belowFloorError } from "../../operations/floor.ts";
import {
  BUCKET_HEADER,
  HISTORY_HEADER,
  PEER_HEADER,
  TRIAL_HEADER,
} from "../../s3/metadata/feed/copies.ts";
import type { BucketPrefix } from "../copier/bucket.ts";
import { listBuckets, listVersions } from "../copier/listing.ts";
import type { RemoteObject } from "../copier/remote-copy.ts";
import { OtherStore } from "../other-store.ts";
import type { S3Client } from "../s3.ts";

/** The history of a cluster that was never restored. */
export const FIRST_HISTORY = "0";

export type Head = IncomingHttpHeaders;
export type PlaceAddress = BucketPrefix & { readonly client: S3Client };

export type WatchedPlace = PlaceAddress & {
  /** The identity of the bucket, or null if its store is not Cairn. */
  readonly identity: string | null;
  /** A text that changes when a Cairn is restored, or when another store's bucket is created again. Null if unknown. */
  readonly history: string | null;
  /** Set if the bucket is in a trial restore. */
  readonly isTrial?: true;
};

/** Ends what a copy is doing, so that it looks at both buckets again and goes on from the stored cursor. */
export class StartOver extends Error {}

export async function openPlace({ client, bucket, prefix }: PlaceAddress): Promise<WatchedPlace> {
  const head = await client.headersOf({
    method: "HEAD",
    path: bucket,
    headers: { [PEER_HEADER]: "" },
  });
  const identity = head[BUCKET_HEADER]?.toString() ?? null;
  const history = identity === null ? await creationOf(client, bucket) : head[HISTORY_HEADER];
  if (history === undefined) throw belowFloorError(`the node that serves the bucket ${bucket}`);
  return {
    client,
    bucket,
    prefix,
    identity,
    history: history?.toString() ?? null,
    ...(TRIAL_HEADER in head && { isTrial: true }),
  };
}

/** The bucket's creation date, or null. A copy must work where the store's root is refused, or is a web page. */
async function creationOf(client: S3Client, bucket: string): Promise<string | null> {
  if (client instanceof OtherStore && client.url.includes("{bucket}")) return null;
  try {
    return (await listBuckets(client)).dates.get(bucket) ?? null;
  } catch (error) {
    if (error instanceof EngineError) return null;
    throw error;
  }
}

type Identity = Pick<WatchedPlace, "identity" | "history">;

export const isSamePlace = (one: Identity, other: Identity): boolean =>
  one.identity === other.identity &&
  (one.history === other.history || one.history === null || other.history === null);

/** Throws StartOver if the place has been rebuilt or restored since it was opened, or only now tells its history. */
export async function mustBeUnchanged(place: WatchedPlace): Promise<Identity> {
  const now = await openPlace(place);
  const isNewlyKnown = place.history === null && now.history !== null;
  if (isNewlyKnown || !isSamePlace(place, now)) throw new StartOver();
  return now;
}

/** The same check, on the response to a read of an object. */
export function mustComeFrom(place: WatchedPlace, head: Head): void {
  const identity = head[BUCKET_HEADER]?.toString() ?? place.identity;
  const history = head[HISTORY_HEADER]?.toString() ?? null;
  if (!isSamePlace(place, { identity, history })) throw new StartOver();
}

export const objectIn = ({ client, bucket, prefix }: PlaceAddress, name: string): RemoteObject => ({
  client,
  path: `${bucket}/${prefix}${name}`,
});

export const headOf = ({ client, path }: RemoteObject): Promise<Head | null> =>
  client.headersOf({ method: "HEAD", path }).catch((error: unknown) => {
    if (error instanceof EngineError && error.code === "NOT_FOUND") return null;
    throw error;
  });

/** The first key that begins with `name` below the place, or null if the store's listing has none. */
export async function firstKeyOf(
  { client, bucket, prefix }: PlaceAddress,
  name = "",
): Promise<string | null> {
  const listing = listVersions({ client, bucket, hasVersions: false, pageSize: 1 }, prefix + name);
  return (await listing.next()).value?.key ?? null;
}

/** The condition that the place still holds what was read. Only Cairn is known to accept it on every write. */
export function conditionOf({ identity }: WatchedPlace, has: Head | null): Record<string, string> {
  if (identity === null) return {};
  return has === null ? { "if-none-match": "*" } : { "if-match": has.etag ?? "" };
}
