/**
 * Asks the source which buckets it has, since when one has existed, and whether it is still the same.
 */
import { EngineError } from "../../base/errors.ts";
import {
  type BucketListing,
  type ListedVersion,
  listBuckets,
  listVersions,
} from "../copier/listing.ts";
import { unlessRefused } from "../other-store.ts";
import { withRetries } from "../retry.ts";
import type { S3Client } from "../s3.ts";
import type { Origin } from "./origin.ts";

/** The buckets to import, which are all of the store at `url` unless some are named. */
export async function originsOf(
  client: S3Client,
  url: string,
  named: readonly string[],
): Promise<{ readonly isMinio: boolean; readonly origins: Map<string, Origin> }> {
  const listing = url.includes("{bucket}") ? Promise.resolve(null) : listBuckets(client);
  const list = await (named.length === 0 ? listing : unlessRefused(listing));
  if (list === null && named.length === 0)
    throw new EngineError("USAGE", "a URL with {bucket} needs the names of the buckets");
  const first = { method: named.length === 0 ? "GET" : "HEAD", path: named[0] ?? "" };
  const { server } = await client.headersOf(first);
  // A proxy may replace the Server header, but MinIO also names itself as the owner.
  const isMinio = server === "MinIO" || list?.owner?.text("DisplayName") === "minio";
  const store = { url, account: list?.owner?.text("ID") ?? "", hasFixedDate: isMinio };
  const names = named.length === 0 ? [...(list?.dates.keys() ?? [])] : named;
  const originOf = (name: string): Origin => ({ ...store, created: list?.dates.get(name) ?? null });
  return { isMinio, origins: new Map(names.map((name) => [name, originOf(name)])) };
}

export class SourceBucket {
  readonly origin: Origin;
  readonly listing: BucketListing;
  /** The creation date, or infinity if that is unknown. */
  readonly createdMs: number;
  /** One of its objects is older than its copy, so what it lacks may be lost and not deleted. */
  isRestored = false;
  private oldest: Promise<ListedVersion | null> | null = null;

  constructor(origin: Origin, listing: BucketListing) {
    this.origin = origin;
    this.listing = listing;
    this.createdMs = Date.parse(origin.created ?? "") || Number.POSITIVE_INFINITY;
  }

  /** The earliest time at which the bucket is known to have existed. The first call may list all of it. */
  async existsSinceMs(): Promise<number> {
    // A new MinIO that is filled by replication has versions from before its creation.
    if (this.origin.hasFixedDate && this.origin.created !== null) return this.createdMs;
    this.oldest ??= this.findOldest();
    return Math.min(this.createdMs, (await this.oldest)?.modifiedMs ?? this.createdMs);
  }

  /** Throws unless the bucket is still the one with which this run began. */
  async confirm(): Promise<void> {
    if (await this.isUnchanged()) return;
    const text = "the source's bucket may have been replaced during this run; run it again";
    throw new EngineError("S3_CONFLICT", text);
  }

  private async isUnchanged(): Promise<boolean> {
    const { client, bucket, retry } = this.listing;
    if (this.origin.created !== null) {
      const { dates } = await withRetries(retry, () => listBuckets(client));
      return dates.get(bucket) === this.origin.created;
    }
    const oldest = await this.oldest;
    if (oldest === null) return true;
    for await (const { key, modifiedMs } of listVersions(this.listing, oldest.key)) {
      if (key !== oldest.key) break;
      if (modifiedMs === oldest.modifiedMs) return true;
    }
    return false;
  }

  private async findOldest(): Promise<ListedVersion | null> {
    let oldest: ListedVersion | null = null;
    for await (const each of listVersions(this.listing, ""))
      if (oldest === null || each.modifiedMs < oldest.modifiedMs) oldest = each;
    return oldest;
  }
}
