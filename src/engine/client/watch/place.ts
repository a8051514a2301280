/**
 * One end of a watched copy: a prefix of a bucket, and what tells that bucket from a rebuilt or restored one.
 */
import type { IncomingHttpHeaders } from "node:http";
import { EngineError } from "../../base/errors.ts";
import { BUCKET_HEADER, HISTORY_HEADER, PEER_HEADER } from "../../s3/feed/copies.ts";
import type { BucketPrefix } from "../copier/bucket.ts";
import { listVersions } from "../copier/listing.ts";
import type { RemoteObject } from "../copier/remote-copy.ts";
import { OtherStore, unlessRefused } from "../other-store.ts";
import type { S3Client } from "../s3.ts";

/** The history of a cluster that was never restored, and of a store that does not tell its own. */
export const FIRST_HISTORY = "0";

export type Head = IncomingHttpHeaders;
export type PlaceAddress = BucketPrefix & { readonly client: S3Client };

export type WatchedPlace = PlaceAddress & {
  /** The identity of the bucket, or null if its store is not Cairn. */
  readonly identity: string | null;
  /** A text that changes when a Cairn is restored, or when another store's bucket is created again. */
  readonly history: string;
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
  return { client, bucket, prefix, identity, history: String(history ?? FIRST_HISTORY) };
}

async function creationOf(client: S3Client, bucket: string): Promise<string | null> {
  if (client instanceof OtherStore && client.url.includes("{bucket}")) return null;
  const request = { method: "GET", path: "" };
  const list = await unlessRefused(client.xml(request, "ListAllMyBucketsResult"));
  const buckets = list?.child("Buckets")?.all("Bucket");
  return buckets?.find((each) => each.text("Name") === bucket)?.text("CreationDate") ?? null;
}

export const isSamePlace = (one: WatchedPlace, other: WatchedPlace): boolean =>
  one.identity === other.identity && one.history === other.history;

/** Throws StartOver if the place has been rebuilt or restored since it was opened. */
export async function mustBeUnchanged(place: WatchedPlace): Promise<void> {
  if (!isSamePlace(place, await openPlace(place))) throw new StartOver();
}

/** The same check, on the response to a read of an object. */
export function mustComeFrom({ identity, history }: WatchedPlace, head: Head): void {
  const said = [head[BUCKET_HEADER] ?? identity, head[HISTORY_HEADER] ?? history];
  if (said[0] !== identity || said[1] !== history) throw new StartOver();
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
