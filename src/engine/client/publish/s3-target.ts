/**
 * A prefix in an S3-compatible bucket as the target of publishing. Conditional writes keep a second
 * publisher from undoing the first.
 */

import { EngineError } from "../../base/errors.ts";
import type { PublishTarget, S3Access } from "../../node/config/publish-config.ts";
import { parseXml } from "../../s3/api/xml.ts";
import { type Patience, type Reply, S3Prefix, s3CodeOf } from "../s3-prefix.ts";
import type { StoredFile, Target } from "./copy.ts";
import { PUBLISHED_LIMIT } from "./dir-target.ts";

const CHECKPOINT_HEADERS = {
  "content-type": "text/plain; charset=utf-8",
  "cache-control": "no-cache",
};
const TILE_HEADERS = {
  "content-type": "application/octet-stream",
  "cache-control": "public, max-age=31536000, immutable",
};

export class S3Target implements Target {
  readonly name: string;
  private readonly prefix: string;
  private readonly remote: S3Prefix;

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(target: PublishTarget & { kind: "s3" }, access: S3Access, patience: Patience) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.remote = new S3Prefix(target, access, patience, PUBLISHED_LIMIT);
  }

  async lock(): Promise<null> {
    return null;
  }

  async read(path: string): Promise<StoredFile | null> {
    const reply = await this.remote.send("GET", path);
    if (reply.status === 200) return { bytes: reply.body, version: reply.etag };
    if (reply.status === 404 && s3CodeOf(reply) !== "NoSuchBucket") return null;
    throw this.remote.refusal("GET", path, reply);
  }

  async replace(path: string, body: Uint8Array, old: StoredFile | null): Promise<boolean> {
    const headers = path === "checkpoint" ? CHECKPOINT_HEADERS : TILE_HEADERS;
    const condition =
      old === null
        ? { "if-none-match": "*" }
        : old.version === null
          ? {}
          : { "if-match": old.version };
    let reply = await this.remote.send("PUT", path, {
      body,
      headers: { ...headers, ...condition },
    });
    // This store has no conditional writes. The caller has just read the file.
    if (reply.status === 501) reply = await this.remote.send("PUT", path, { body, headers });
    if (reply.status === 412 || s3CodeOf(reply) === "ConditionalRequestConflict") return false;
    if (reply.status !== 200) throw this.remote.refusal("PUT", path, reply);
    return true;
  }

  /** A folder has at most 255 partial tiles, which is less than one page of a listing. */
  async removeFolder(path: string): Promise<void> {
    const query = { "list-type": "2", prefix: `${this.prefix}${path}/` };
    const listing = await this.remote.send("GET", path, { query });
    if (listing.status !== 200) throw this.remote.refusal("GET", path, listing);
    for (const key of this.keysIn(listing, path)) {
      const width = key.slice(key.lastIndexOf("/") + 1);
      if (!/^[0-9]{1,3}$/.test(width)) continue;
      const reply = await this.remote.send("DELETE", `${path}/${width}`);
      if (reply.status >= 300 && reply.status !== 404)
        throw this.remote.refusal("DELETE", path, reply);
    }
  }

  private keysIn({ body }: Reply, path: string): string[] {
    try {
      return parseXml(body, "ListBucketResult")
        .all("Contents")
        .map((each) => each.required("Key"));
    } catch (cause) {
      throw new EngineError("UNAVAILABLE", `${this.name}: cannot list ${path}`, { cause });
    }
  }
}
