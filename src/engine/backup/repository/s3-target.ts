/**
 * A prefix in an S3 bucket as the target of backups. Every request may be repeated, so one that fails
 * for a passing reason is tried again.
 */
import { joinBytes, letGo } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type Reply, S3Prefix, s3CodeOf } from "../../client/s3-prefix.ts";
import type { PublishTarget } from "../../node/config/publish-config.ts";
import { parseXml } from "../../s3/api/xml.ts";
import { FILE_BYTES_MAX, type Range, type StoredFile, type Target } from "./target.ts";

const RETRY_MS = [200, 1_000, 4_000];
/** A transfer gets more time than the timeout, as if it ran at 64 KiB/s. */
const SLOWEST_BYTES_PER_MS = 64;
const FROM_ENVIRONMENT = { endpoint: null, region: null, accessKey: null, secretKey: null };
const LIMIT = {
  of: "a file of a backup",
  bytesMax: FILE_BYTES_MAX,
  code: "BACKUP_DAMAGED",
} as const;

export class S3Target implements Target {
  readonly name: string;
  private readonly prefix: string;
  private readonly remote: S3Prefix;

  /** Throws BAD_OPTION if the environment lacks the endpoint or the key. */
  constructor(target: PublishTarget & { kind: "s3" }, timeoutMs: number) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.remote = new S3Prefix(target, FROM_ENVIRONMENT, { timeoutMs }, LIMIT);
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    const query = { "list-type": "2", prefix: this.prefix + folder };
    for (let next = {}; ; ) {
      const reply = await this.send("GET", folder, { query: { ...query, ...next } });
      if (reply.status !== 200) throw this.remote.refusal("GET", folder, reply);
      const { files, token } = this.pageOf(reply);
      // A web console stands for a folder with an empty object.
      yield* files.filter(({ path }) => path !== "" && !path.endsWith("/"));
      if (token === null) return;
      next = { "continuation-token": token };
    }
  }

  async read(path: string, range?: Range): Promise<Uint8Array | null> {
    const reply = await this.send("GET", path, {
      headers: range === undefined ? {} : { range: `bytes=${range.from}-${range.to - 1}` },
      extraMs: (range === undefined ? 0 : range.to - range.from) / SLOWEST_BYTES_PER_MS,
    });
    if (reply.status === 206) return reply.body;
    if (reply.status === 200) return reply.body.subarray(range?.from, range?.to);
    if (reply.status === 416) return new Uint8Array(0);
    if (reply.status === 404 && s3CodeOf(reply) !== "NoSuchBucket") return null;
    throw this.remote.refusal("GET", path, reply);
  }

  async write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    const body = joinBytes(parts);
    const extraMs = body.length / SLOWEST_BYTES_PER_MS;
    const reply = await this.send("PUT", path, { body, extraMs });
    letGo(body);
    if (isFull(reply))
      throw new EngineError(
        "BACKUP_FULL",
        `${this.name} has no room for ${path}: ${s3CodeOf(reply)}`,
      );
    if (reply.status !== 200) throw this.remote.refusal("PUT", path, reply);
  }

  async remove(path: string): Promise<void> {
    const reply = await this.send("DELETE", path, {});
    if (reply.status >= 300 && reply.status !== 404)
      throw this.remote.refusal("DELETE", path, reply);
  }

  private async send(...request: Parameters<S3Prefix["send"]>): Promise<Reply> {
    for (const waitMs of RETRY_MS) {
      const reply = await this.remote.send(...request).catch((error: unknown) => {
        if (error instanceof EngineError && ["UNAVAILABLE", "TIMEOUT"].includes(error.code))
          return null;
        throw error;
      });
      if (reply !== null && (isFull(reply) || (reply.status < 500 && reply.status !== 429)))
        return reply;
      await Bun.sleep(waitMs);
    }
    return this.remote.send(...request);
  }

  private pageOf({ body }: Reply): { files: StoredFile[]; token: string | null } {
    try {
      const page = parseXml(body, "ListBucketResult");
      const files = page.all("Contents").map((each) => ({
        path: each.required("Key").slice(this.prefix.length),
        size: Number(each.required("Size")),
        modifiedMs: Date.parse(each.required("LastModified")),
      }));
      const isCut = page.text("IsTruncated") === "true";
      return { files, token: isCut ? page.required("NextContinuationToken") : null };
    } catch (cause) {
      throw new EngineError("UNAVAILABLE", `${this.name}: the answer is not a listing`, { cause });
    }
  }
}

const isFull = (reply: Reply): boolean =>
  reply.status === 507 ||
  (reply.status >= 400 && /QuotaExceeded|StorageFull/.test(s3CodeOf(reply)));
