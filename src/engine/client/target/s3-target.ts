/**
 * A prefix in an S3 bucket as a target. Every request may be repeated. Conditional writes keep a
 * second writer from undoing the first.
 */
import { joinBytes, letGo } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { PublishTarget, S3Access } from "../../node/config/publish-config.ts";
import { parseXml } from "../../s3/api/xml.ts";
import { type Reply, S3Prefix, s3CodeOf } from "./s3-prefix.ts";
import type { FileKind, Patience, Range, StoredFile, Target } from "./target.ts";

/** A transfer gets more time than the timeout, as if it ran at 64 KiB/s. */
const SLOWEST_BYTES_PER_MS = 64;

export class S3Target implements Target {
  readonly name: string;
  private readonly prefix: string;
  private readonly kind: FileKind;
  private readonly retryMs: readonly number[];
  private readonly remote: S3Prefix;
  /** The ETag of each whole file that `read` has returned. */
  private readonly etags = new WeakMap<Uint8Array, string>();

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(
    target: PublishTarget & { kind: "s3" },
    kind: FileKind,
    patience: Patience,
    access: S3Access,
  ) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.kind = kind;
    this.retryMs = patience.retryMs ?? [];
    this.remote = new S3Prefix(target, access, patience, kind.limit);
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
    const { status, body, etag } = reply;
    if (status === 206) return body;
    if (status === 416) return new Uint8Array(0);
    if (status === 404 && s3CodeOf(reply) !== "NoSuchBucket") return null;
    if (status !== 200) throw this.remote.refusal("GET", path, reply);
    if (range !== undefined) return body.subarray(range.from, range.to);
    if (etag !== null) this.etags.set(body, etag);
    return body;
  }

  async write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    const body = joinBytes(parts);
    const reply = await this.put(path, body, {});
    letGo(body);
    this.mustBeWritten(path, reply);
  }

  async replace(path: string, bytes: Uint8Array, old: Uint8Array | null): Promise<boolean> {
    const etag = old === null ? undefined : this.etags.get(old);
    const condition =
      old === null ? { "if-none-match": "*" } : etag === undefined ? {} : { "if-match": etag };
    let reply = await this.put(path, bytes, condition);
    // This store has no conditional writes. The caller has just looked at the file.
    if (reply.status === 501) reply = await this.put(path, bytes, {});
    if (reply.status === 412 || s3CodeOf(reply) === "ConditionalRequestConflict") return false;
    this.mustBeWritten(path, reply);
    return true;
  }

  async remove(path: string): Promise<void> {
    const reply = await this.send("DELETE", path, {});
    if (reply.status >= 300 && reply.status !== 404)
      throw this.remote.refusal("DELETE", path, reply);
  }

  async removeFolder(path: string): Promise<void> {
    for await (const file of this.list(`${path}/`)) await this.remove(file.path);
  }

  /** A bucket shows an object only once it is durable. */
  async sync(): Promise<void> {}

  async lock(): Promise<null> {
    return null;
  }

  private put(path: string, body: Uint8Array, condition: Record<string, string>): Promise<Reply> {
    const headers = { ...this.kind.headersOf(path), ...condition };
    return this.send("PUT", path, { body, headers, extraMs: body.length / SLOWEST_BYTES_PER_MS });
  }

  private mustBeWritten(path: string, reply: Reply): void {
    const { bucketFullCode } = this.kind;
    if (isFull(reply) && bucketFullCode !== null)
      throw new EngineError(
        bucketFullCode,
        `${this.name} has no room for ${path}: ${s3CodeOf(reply)}`,
      );
    if (reply.status !== 200) throw this.remote.refusal("PUT", path, reply);
  }

  private async send(...request: Parameters<S3Prefix["send"]>): Promise<Reply> {
    for (const waitMs of this.retryMs) {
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
