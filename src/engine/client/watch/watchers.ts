/**
 * What other commands ask about the watched copies of a bucket, before they do something that those would make a loss.
 */
import {
  BUCKET_HEADER,
  PEER_HEADER,
  WATCHER_COUNT_HEADER,
  WATCHERS_HEADER,
} from "../../s3/metadata/feed/copies.ts";
import { unlessRefused } from "../other-store.ts";
import type { Head, PlaceAddress } from "./place.ts";
import { Subscription } from "./subscription.ts";

type BucketAddress = Omit<PlaceAddress, "prefix">;

/** `names` are those of the subscriptions. There are none if the key may not manage them. */
export type Watchers = { readonly count: number; readonly names: readonly string[] };

const bucketHeadOf = async ({ client, bucket }: BucketAddress): Promise<Head> =>
  (await unlessRefused(
    client.headersOf({ method: "HEAD", path: bucket, headers: { [PEER_HEADER]: "" } }),
  )) ?? {};

/** The watched copies whose source is this bucket. Another store has none. */
export async function watchersOf(place: BucketAddress): Promise<Watchers> {
  const head = await bucketHeadOf(place);
  const names = head[WATCHERS_HEADER]?.toString().split(" ") ?? [];
  return { count: Number(head[WATCHER_COUNT_HEADER] ?? 0), names };
}

/**
 * The subscription by which `from` has yet to send a user's change to `to`, or null. A store that is not
 * Cairn has no identity, so a copy to one is known only by its `usualName`.
 */
export async function unsentSubscription(
  from: PlaceAddress,
  to: BucketAddress,
  usualName: string,
): Promise<string | null> {
  const { names } = await watchersOf(from);
  if (names.length === 0) return null;
  const identity = (await bucketHeadOf(to))[BUCKET_HEADER];
  for (const name of names) {
    const page = await unlessRefused(new Subscription(from.client, from.bucket, name).peek());
    // After a rebuild or a restore the copy begins with a gap, and it is the other site that is ahead.
    if (!page?.copy || page.hasGap) continue;
    const { changes, remaining, copy } = page;
    if (identity === undefined ? name !== usualName : copy.target !== identity) continue;
    const isInBoth = (key: string): boolean =>
      key.startsWith(from.prefix) && key.startsWith(copy.prefix);
    if (remaining > 0 || changes.some(({ key, via }) => via.length === 0 && isInBoth(key)))
      return name;
  }
  return null;
}
