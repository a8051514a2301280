/**
 * A prefix in an S3 bucket as a target. Every request may be repeated. Conditional writes keep a
 * second writer from undoing the first.
 */
import type { IncomingHttpHeaders } from "node:http";
import { freeBuffer, joinBytes } from "../../base/bytes.ts";
import { EngineError, withSubject } from "../../base/errors.ts";
import type { PublishTarget, S3Access } from "../../config/publish-config.ts";
import { fetchErrorText } from "../../os/endpoint.ts";
import { readStream } from "../../os/read-whole.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/protocol/sigv4.ts";
import { OtherStore } from "../other-store.ts";
import { HttpRefusal, isStoreFull, isTransient } from "../retry.ts";
import { type S3ClientRequest, SilenceError } from "../s3.ts";
import { S3Refusal } from "../s3-refusal.ts";
import { Retrier } from "./retrier.ts";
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

type Sending = Pick<S3ClientRequest, "method" | "query" | "headers"> & {
  /** The object's path, relative to the prefix. */
  readonly path: string;
  /** Addresses the bucket itself, as a listing does. `path` then appears only in errors. */
  readonly isForBucket?: boolean;
  readonly body?: Uint8Array;
  /** The size of the answer, if it is known. */
  readonly answerBytes?: number;
  readonly beforeRepeat?: BeforeRetry | undefined;
};

type Success = {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Uint8Array;
};
type Reply = Success | S3Refusal;

const statusOf = (reply: Reply): number =>
  reply instanceof S3Refusal ? reply.answer.status : reply.status;

export class S3Target implements StorageTarget {
  readonly name: string;
  private readonly bucket: string;
  private readonly prefix: string;
  private readonly kind: TargetProfile;
  private readonly targetOptions: TargetOptions;
  private readonly retrier: Retrier | null;
  private readonly client: OtherStore;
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
    access: Partial<S3Access>,
  ) {
    this.name = target.name;
    this.bucket = target.bucket;
    this.prefix = target.prefix;
    this.kind = kind;
    this.targetOptions = targetOptions;
    this.retrier = targetOptions.retrying === undefined ? null : new Retrier(targetOptions);
    // Each request brings its own timeout.
    this.client = new OtherStore(
      { ...access, name: target.name },
      target.bucket,
      0,
      targetOptions.trust,
    );
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    const query = { "list-type": "2", prefix: this.prefix + folder };
    for (let next = {}; ;) {
      const request = { method: "GET", path: folder, isForBucket: true } as const;
      const reply = await this.send({ ...request, query: { ...query, ...next } });
      if (reply instanceof S3Refusal) throw this.errorOf(request, reply);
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
    if (reply instanceof S3Refusal) {
      const { status, s3Code } = reply.answer;
      if (status === 416) return new Uint8Array(0);
      if (status === 404 && s3Code !== "NoSuchBucket") return null;
      throw this.errorOf({ method: "GET", path }, reply);
    }
    const { status, body, headers } = reply;
    if (status === 206) return body;
    if (status !== 200) throw this.unexpected({ method: "GET", path }, status);
    if (range !== undefined) return body.subarray(range.from, range.to);
    if (headers.etag !== undefined) this.etags.set(body, headers.etag);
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
    const versionId = this.written(path, reply).headers["x-amz-version-id"];
    if (isEmpty && !isRepeated && typeof versionId === "string")
      this.emptyVersions?.set(path, versionId);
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
    if (reply instanceof S3Refusal && [400, 501].includes(statusOf(reply)) && !isTransient(reply))
      reply = await this.put(path, bytes, {}, check);
    const s3Code = reply instanceof S3Refusal ? reply.answer.s3Code : null;
    if (statusOf(reply) === 412 || s3Code === "ConditionalRequestConflict") return false;
    this.written(path, reply);
    return true;
  }

  /** Deletes an object, but never its old versions, which protect the backups against a malicious deletion. */
  async remove(path: string, beforeRepeat?: BeforeRetry): Promise<"freed" | "retained"> {
    const request = { method: "DELETE", path, beforeRepeat } as const;
    const versionId = this.emptyVersions?.get(path);
    if (versionId !== undefined) {
      this.emptyVersions?.delete(path);
      if (statusOf(await this.send({ ...request, query: { versionId } })) < 300) return "freed";
      this.emptyVersions = null;
    }
    const reply = await this.send(request);
    if (!(reply instanceof S3Refusal))
      return reply.headers["x-amz-delete-marker"] === "true" ? "retained" : "freed";
    if (reply.answer.status === 404) return "freed";
    throw this.errorOf(request, reply);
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
  ): Promise<Reply> {
    // Every S3 service checks this digest, and one with Object Lock demands it.
    const digest = { "content-md5": Bun.MD5.hash(body, "base64") };
    const headers = { ...this.kind.headersOf(path), ...condition, ...digest };
    return this.send({ method: "PUT", path, body, headers, beforeRepeat });
  }

  /** Throws unless the reply to a PUT is a success. */
  private written(path: string, reply: Reply): Success {
    const request = { method: "PUT", path };
    if (!(reply instanceof S3Refusal)) {
      if (reply.status === 200) return reply;
      throw this.unexpected(request, reply.status);
    }
    const { bucketFullCode } = this.kind;
    if (!isStoreFull(reply) || bucketFullCode === null) throw this.errorOf(request, reply);
    throw new EngineError(bucketFullCode, `${this.name} has no room for ${path}: ${reply.words}`);
  }

  private send(request: Sending): Promise<Reply> {
    const { timeoutMs, signal } = this.targetOptions;
    if (signal?.aborted && request.method === "DELETE") return this.sendOnce(request, CLEANUP_MS);
    const transferMs = (request.body?.length ?? request.answerBytes ?? 0) / SLOWEST_BYTES_PER_MS;
    const send = (stretch: number): Promise<Reply> =>
      this.sendOnce(request, stretch * (timeoutMs + transferMs), signal);
    if (this.retrier === null) return send(1);
    return this.retrier.run(async (stretch) => {
      const reply = await send(stretch);
      if (!(reply instanceof S3Refusal && isTransient(reply))) return reply;
      throw new HttpRefusal(this.errorOf(request, reply), reply.answer);
    }, request.beforeRepeat);
  }

  /** Throws TIMEOUT or UNAVAILABLE if no whole answer comes. */
  private async sendOnce(request: Sending, workMs: number, signal?: AbortSignal): Promise<Reply> {
    const { client, name, bucket } = this;
    const path = request.isForBucket ? bucket : `${bucket}/${this.prefix}${request.path}`;
    const signed = request.body === undefined ? {} : { payloadHash: UNSIGNED_PAYLOAD };
    try {
      const response = await client.send({ ...request, ...signed, path, workMs, signal });
      const subject = withSubject(name, request.path);
      const body = await readStream(client.pieces(response), subject, this.kind.limit);
      return { status: response.statusCode ?? 0, headers: response.headers, body };
    } catch (error) {
      if (error instanceof S3Refusal) return error;
      if (error instanceof EngineError && !["UNAVAILABLE", "TLS_UNTRUSTED"].includes(error.code))
        throw error;
      const cause = error instanceof EngineError ? error.cause : error;
      const at = `${name} at ${client.origin}`;
      throw cause instanceof SilenceError
        ? new EngineError("TIMEOUT", `${at}: no answer within ${Math.round(workMs)} ms`)
        : new EngineError("UNAVAILABLE", `${at}: ${fetchErrorText(cause ?? error)}`);
    }
  }

  private unexpected({ method, path }: Sending, status: number): EngineError {
    return new EngineError("FAILED", withSubject(this.name, `${method} ${path}: HTTP ${status}`));
  }

  private errorOf({ method, path }: Sending, refusal: S3Refusal): EngineError {
    const { status, s3Code } = refusal.answer;
    const request = withSubject(this.name, `${method} ${path}`);
    if (s3Code === "NoSuchBucket")
      return new EngineError("NOT_FOUND", `${request}: NoSuchBucket: create the bucket first`);
    const text = `${request}: HTTP ${status} ${refusal.words}`.trim() + refusal.advice;
    if (status === 404) return new EngineError("NOT_FOUND", text);
    if (status >= 500 || isTransient(refusal)) return new EngineError("UNAVAILABLE", text);
    if (status === 401 || status === 403) return new EngineError("S3_DENIED", text);
    return new EngineError(refusal.advice === "" ? "FAILED" : "BAD_OPTION", text);
  }

  private pageOf({ body }: Success): { files: StoredFile[]; token: string | null } {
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
