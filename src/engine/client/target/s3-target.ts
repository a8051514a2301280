/**
 * A prefix in an S3 bucket as a target. Every request may be repeated. Conditional writes keep a
 * second writer from undoing the first.
 */
import { freeBuffer, joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { PublishTarget, S3Access } from "../../node/config/publish-config.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { retryAfterMsOf } from "../retry.ts";
import { Retrier } from "./retrier.ts";
import { S3PrefixClient, type S3Request } from "./s3-prefix.ts";
import {
  isBucketFull,
  isTransientReply,
  s3CodeOf,
  serverErrorText,
  type TargetReply,
} from "./s3-reply.ts";
import type {
  BeforeRetry,
  FileRange,
  StorageTarget,
  StoredFile,
  TargetOptions,
  TargetProfile,
} from "./target.ts";

/** A transfer gets more time than the timeout, as if it ran at 64 KiB/s. */
const SLOWEST_BYTES_PER_MS = 64;
/** The timeout of a DELETE that is sent after an abort, to release a lock. */
const CLEANUP_MS = 3_000;

type Sending = S3Request & {
  /** The size of the answer, if it is known. */
  readonly answerBytes?: number;
  readonly beforeRepeat?: BeforeRetry | undefined;
};

export class S3Target implements StorageTarget {
  readonly name: string;
  private readonly prefix: string;
  private readonly kind: TargetProfile;
  private readonly targetOptions: TargetOptions;
  private readonly retrier: Retrier | null;
  private readonly remote: S3PrefixClient;
  /** The ETag of each whole file that `read` has returned. */
  private readonly etags = new WeakMap<Uint8Array, string>();
  /**
   * The version IDs of the empty files that this process has written: its locks. Removing one by its
   * ID leaves nothing in a versioned bucket. Null once the bucket has refused that.
   */
  private emptyVersions: Map<string, string> | null = new Map();

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(
    target: PublishTarget & { kind: "s3" },
    kind: TargetProfile,
    targetOptions: TargetOptions,
    access: S3Access,
  ) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.kind = kind;
    this.targetOptions = targetOptions;
    this.retrier = targetOptions.retrying === undefined ? null : new Retrier(targetOptions);
    this.remote = new S3PrefixClient(target, access, kind.limit);
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    const query = { "list-type": "2", prefix: this.prefix + folder };
    for (let next = {}; ; ) {
      const request = { method: "GET", path: folder, isForBucket: true } as const;
      const reply = await this.send({ ...request, query: { ...query, ...next } });
      if (reply.status !== 200) throw this.remote.refusal(request, reply);
      const { files, token } = this.pageOf(reply);
      // Skip the empty objects with which web consoles represent folders.
      yield* files.filter(({ path }) => path !== "" && !path.endsWith("/"));
      if (token === null) return;
      next = { "continuation-token": token };
    }
  }

  async read(path: string, range?: FileRange): Promise<Uint8Array | null> {
    const reply = await this.send({
      method: "GET",
      path,
      headers: range === undefined ? {} : { range: `bytes=${range.from}-${range.to - 1}` },
      answerBytes: range === undefined ? 0 : range.to - range.from,
    });
    const { status, body } = reply;
    const etag = reply.headers.get("etag");
    if (status === 206) return body;
    if (status === 416) return new Uint8Array(0);
    if (status === 404 && s3CodeOf(reply) !== "NoSuchBucket") return null;
    if (status !== 200) throw this.remote.refusal({ method: "GET", path }, reply);
    if (range !== undefined) return body.subarray(range.from, range.to);
    if (etag !== null) this.etags.set(body, etag);
    return body;
  }

  async write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    const body = joinBytes(parts);
    const isEmpty = body.length === 0;
    // A repeated request may have made a second version, which only a delete marker hides.
    let isRepeated = false;
    const reply = await this.put(path, body, {}, async () => {
      isRepeated = true;
    });
    freeBuffer(body);
    this.mustBeWritten(path, reply);
    const versionId = reply.headers.get("x-amz-version-id");
    if (isEmpty && !isRepeated && versionId !== null) this.emptyVersions?.set(path, versionId);
  }

  async replace(
    path: string,
    bytes: Uint8Array,
    old: Uint8Array | null,
    check?: BeforeRetry,
  ): Promise<boolean> {
    const etag = old === null ? undefined : this.etags.get(old);
    const condition =
      old === null ? { "if-none-match": "*" } : etag === undefined ? {} : { "if-match": etag };
    let reply = await this.put(path, bytes, condition, check);
    // The server seems to lack conditional writes. Write unconditionally, relying on the caller's
    // recent read.
    if (reply.status === 501 || (reply.status === 400 && !isTransientReply(reply)))
      reply = await this.put(path, bytes, {}, check);
    if (reply.status === 412 || s3CodeOf(reply) === "ConditionalRequestConflict") return false;
    this.mustBeWritten(path, reply);
    return true;
  }

  /** Deletes an object, but never its old versions, which protect the backups against a malicious deletion. */
  async remove(path: string, beforeRepeat?: BeforeRetry): Promise<"freed" | "retained"> {
    const request = { method: "DELETE", path, beforeRepeat } as const;
    const versionId = this.emptyVersions?.get(path);
    if (versionId !== undefined) {
      this.emptyVersions?.delete(path);
      if ((await this.send({ ...request, query: { versionId } })).status < 300) return "freed";
      this.emptyVersions = null;
    }
    const reply = await this.send(request);
    if (reply.status >= 300 && reply.status !== 404) throw this.remote.refusal(request, reply);
    return reply.headers.get("x-amz-delete-marker") === "true" ? "retained" : "freed";
  }

  async removeFolder(path: string): Promise<void> {
    for await (const file of this.list(`${path}/`)) await this.remove(file.path);
  }

  /** Does nothing: an S3 object is durable as soon as it is visible. */
  async sync(): Promise<void> {}

  async lock(): Promise<null> {
    return null;
  }

  private put(
    path: string,
    body: Uint8Array,
    condition: Record<string, string>,
    beforeRepeat: BeforeRetry | undefined,
  ): Promise<TargetReply> {
    const headers = { ...this.kind.headersOf(path), ...condition };
    return this.send({ method: "PUT", path, body, headers, beforeRepeat });
  }

  private mustBeWritten(path: string, reply: TargetReply): void {
    const { bucketFullCode } = this.kind;
    if (isBucketFull(reply) && bucketFullCode !== null)
      throw new EngineError(
        bucketFullCode,
        `${this.name} has no room for ${path}: ${serverErrorText(reply)}`,
      );
    if (reply.status !== 200) throw this.remote.refusal({ method: "PUT", path }, reply);
  }

  private send(request: Sending): Promise<TargetReply> {
    const { remote, retrier } = this;
    const { timeoutMs, signal } = this.targetOptions;
    if (signal?.aborted && request.method === "DELETE")
      return remote.send(request, { timeoutMs: CLEANUP_MS, transferMs: 0, signal: undefined });
    const transferMs = (request.body?.length ?? request.answerBytes ?? 0) / SLOWEST_BYTES_PER_MS;
    const send = (stretch: number): Promise<TargetReply> =>
      remote.send(request, {
        timeoutMs: stretch * timeoutMs,
        transferMs: stretch * transferMs,
        signal,
      });
    if (retrier === null) return send(1);
    return retrier.run({
      send,
      setbackIn: (reply) =>
        isTransientReply(reply)
          ? {
              error: remote.refusal(request, reply),
              waitMs: retryAfterMsOf((name) => reply.headers.get(name)),
            }
          : null,
      beforeRepeat: request.beforeRepeat,
    });
  }

  private pageOf({ body }: TargetReply): { files: StoredFile[]; token: string | null } {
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
