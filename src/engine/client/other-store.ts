/**
 * A client for another S3 store than this cluster, with the key and region that a backup's target has.
 */
import { randomUUID } from "node:crypto";
import { EngineError } from "../base/errors.ts";
import type { XmlElement } from "../s3/api/body/xml.ts";
import { S3Error } from "../s3/api/errors.ts";
import { HttpRefusal, isTransient } from "./retry.ts";
import { S3Client, type S3ClientRequest } from "./s3.ts";
import { resolveAccess, targetTls } from "./target/s3-prefix.ts";

/** The `Server` headers of the stores whose listings need no sorting. */
const ORDERED_SERVERS: readonly unknown[] = ["AmazonS3", "MinIO"];

export class OtherStore extends S3Client {
  override listsInOrder = false;
  /** The endpoint as it was given. */
  readonly url: string;
  readonly accessKey: string;
  private readonly sessionToken: string | null;
  private readonly hasBucketInHost: boolean;
  private keepsLeadingSlash: boolean | null = null;

  /** `bucket` replaces `{bucket}` in the host name. Throws BAD_OPTION if the environment has no key. */
  constructor(url: string, bucket: string, idleMs: number) {
    const { endpoint, namesBucket, sessionToken, ...key } = resolveAccess(
      { name: "the other store", bucket },
      { endpoint: url, region: null, accessKey: null, secretKey: null },
    );
    super({ ...key, url: endpoint.origin }, idleMs);
    this.url = url;
    this.accessKey = key.accessKey;
    this.sessionToken = sessionToken;
    this.hasBucketInHost = namesBucket;
  }

  override sign(request: S3ClientRequest): ReturnType<S3Client["sign"]> {
    const token = this.sessionToken === null ? {} : { "x-amz-security-token": this.sessionToken };
    const path = this.hasBucketInHost ? request.path.replace(/^[^/]*\/?/, "") : request.path;
    return super.sign({ ...request, path, headers: { ...request.headers, ...token } });
  }

  /** Refuses to write a key with a leading slash to a store that would take it for the key without. */
  override async send(request: S3ClientRequest): ReturnType<S3Client["send"]> {
    const [, bucket] = /^([^/]+)\/\//.exec(request.path) ?? [];
    if (bucket !== undefined && !["GET", "HEAD"].includes(request.method)) {
      this.keepsLeadingSlash ??= await this.takesSlashAsKey(bucket);
      if (!this.keepsLeadingSlash)
        throw new EngineError(
          "FAILED",
          `${this.subjectOf(request.path)}the store drops a key's leading slash, so this would change another object`,
        );
    }
    const response = await super.send(request);
    this.listsInOrder = ORDERED_SERVERS.includes(response.headers["server"]);
    return response;
  }

  /** A store that drops the slash answers for the bucket, or refuses the request. */
  private takesSlashAsKey(bucket: string): Promise<boolean> {
    return this.headersOf({ method: "HEAD", path: `${bucket}//` }).then(
      ({ etag }) => etag !== undefined,
      (error: unknown) => {
        if (error instanceof HttpRefusal && !isTransient(error)) return error.answer.status === 404;
        throw error;
      },
    );
  }

  protected override subjectOf(path: string): string {
    return `${JSON.stringify(`${this.url}/${path}`)}: `;
  }

  override xml(request: S3ClientRequest, root: string): Promise<XmlElement> {
    return super.xml(request, root).catch((cause: unknown) => {
      if (!(cause instanceof S3Error)) throw cause;
      throw new EngineError("FAILED", `${this.url} does not answer as an S3 store does`, { cause });
    });
  }

  protected override tls(): Promise<object> {
    return targetTls();
  }
}

/** Resolves to null if the server refuses the request for good. */
export const unlessRefused = <T>(request: Promise<T>): Promise<T | null> =>
  request.catch((error: unknown) => {
    if (error instanceof HttpRefusal && !isTransient(error)) return null;
    throw error;
  });

/**
 * Whether both clients reach the same bucket. A store has many addresses, so this begins an empty upload
 * in the target, looks for it in the source, and aborts it.
 */
export async function isSameBucket(
  source: S3Client,
  target: S3Client,
  folder: string,
): Promise<boolean> {
  const path = `${folder}cairn-probe-${randomUUID()}`;
  const begin = { method: "POST", path, query: { uploads: "" } };
  const begun = await unlessRefused(target.xml(begin, "InitiateMultipartUploadResult"));
  if (begun === null) return false;
  const query = { uploadId: begun.required("UploadId") };
  try {
    return (await unlessRefused(source.headersOf({ method: "GET", path, query }))) !== null;
  } finally {
    await unlessRefused(target.headersOf({ method: "DELETE", path, query }));
  }
}
