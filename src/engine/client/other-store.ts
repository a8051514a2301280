/**
 * The client for another S3 store than this cluster: of copies, imports, backups and a published log.
 * It follows a bucket to its region, but no redirect, so that data goes only where the user has sent it.
 */
import { randomUUID } from "node:crypto";
import { Agent, type IncomingMessage } from "node:http";
import { Agent as TlsAgent } from "node:https";
import { unescape as unescapePath } from "node:querystring";
import { getCACertificates } from "node:tls";
import { EngineError } from "../base/errors.ts";
import type { Trust } from "../calls/client-trust.ts";
import { MISSING_INTERMEDIATE } from "../calls/request-failures.ts";
import type { S3Access } from "../config/publish-config.ts";
import { isLoopback } from "../os/endpoint.ts";
import type { XmlElement } from "../s3/api/body/xml.ts";
import { S3Error } from "../s3/protocol/errors.ts";
import { HttpRefusal, isTransient } from "./retry.ts";
import { S3Client, type S3ClientRequest } from "./s3.ts";
import { S3Refusal } from "./s3-refusal.ts";
import { resolveAccess, type StoreAccess } from "./store-access.ts";

/** The `Server` headers of the stores whose listings need no sorting. */
const ORDERED_SERVERS: readonly unknown[] = ["AmazonS3", "MinIO"];
/** The end of an endpoint of AWS, where each region has its own. */
const AWS_HOST =
  /(?<=[/.])s3(\.dualstack)?(?:[.-][a-z]{2}(?:-[a-z]+)+-\d+)?(\.amazonaws\.com(?:\.cn)?)$/;
const AUTHORITY_HINT = `set NODE_EXTRA_CA_CERTS to a file with the other store's authority; if that store is a Cairn, \`cairn tls ca\` prints it there. ${MISSING_INTERMEDIATE}`;
const KEEP_ALIVE_MS = 5_000;
/** By protocol, the agents that follow the proxy settings. All clients share their connections. */
const proxyAgents = new Map<string, Agent>();

/** What the target of a backup or a log has beyond a URL. Its requests follow the proxy settings. */
export type TargetSettings = Partial<S3Access> & { readonly name: string };

/** Whether a store that keeps keys as paths of files would change this one, or refuse it. */
export const isOddKey = (key: string): boolean => /^\/|\/\/|\\|(^|\/)\.\.?(\/|$)/.test(key);

/** The origin that serves a region, if it is not the same for all. */
export const originInRegion = (origin: string, region: string): string =>
  origin.replace(AWS_HOST, `s3$1.${region}$2`);

/** The URLs of a list. One without a scheme has that of the first. */
const urlsIn = (list: string): string[] =>
  list.split(",").map((each) => (each.includes("://") ? each : `${list.split(":")[0]}://${each}`));

export class OtherStore extends S3Client {
  override listsInOrder = false;
  protected override readonly authorityHint = AUTHORITY_HINT;
  /** The endpoint as it was given, or the first of them. */
  readonly url: string;
  readonly accessKey: string;
  /** The store's addresses, which are those of its nodes if it has several. */
  private readonly nodes: readonly StoreAccess[];
  private store: StoreAccess;
  private readonly followsProxy: boolean;
  private keepsLeadingSlash: boolean | null = null;
  private keepsKeysAsPaths: boolean | null = null;

  /**
   * `bucket` replaces `{bucket}` in the host name. A URL may name several nodes, with commas between them.
   * Throws BAD_OPTION if there is no endpoint or key.
   */
  constructor(where: string | TargetSettings, bucket: string, idleMs: number, trust?: Trust) {
    const given =
      typeof where === "string"
        ? urlsIn(where).map((endpoint) => ({ name: "the other store", endpoint }))
        : [where];
    const nodes = given.map((each) => resolveAccess(each.name, bucket, each));
    const store = nodes[0] as StoreAccess;
    super({ ...store, url: store.endpoint.origin, trust }, idleMs);
    this.url = store.url;
    this.nodes = nodes;
    this.accessKey = store.accessKey;
    this.store = store;
    this.followsProxy = typeof where !== "string";
  }

  /** Where the requests go. */
  get origin(): string {
    return this.access.url;
  }

  override sign(request: S3ClientRequest): ReturnType<S3Client["sign"]> {
    const { endpoint, namesBucket, sessionToken } = this.store;
    const token = sessionToken === null ? {} : { "x-amz-security-token": sessionToken };
    const base = endpoint.pathname.split("/").filter((step) => step !== "");
    const steps = request.path.split("/").slice(namesBucket ? 1 : 0);
    const path = [...base.map(unescapePath), ...steps].join("/");
    return super.sign({ ...request, path, headers: { ...request.headers, ...token } });
  }

  /** Moves on to the next node when one fails. A read is repeated there, and a write only by its caller. */
  override async send(request: S3ClientRequest): Promise<IncomingMessage> {
    const { nodes } = this;
    const isRead = ["GET", "HEAD"].includes(request.method);
    if (!isRead) await this.refuseChangedKey(request.path);
    for (let tries = 1; ; tries++) {
      const asked = this.store;
      try {
        return await this.sendToNode(request);
      } catch (error) {
        const isDown = error instanceof EngineError && isTransient(error);
        if (nodes.length === 1 || !isDown || request.signal?.aborted) throw error;
        // Of the requests that fail together, only the first moves on.
        if (this.store === asked) {
          this.store = nodes[(nodes.indexOf(asked) + 1) % nodes.length] ?? asked;
          this.moveTo({ ...this.access, url: this.store.endpoint.origin });
        }
        if (!isRead || tries === nodes.length) throw error;
      }
    }
  }

  private async sendToNode(request: S3ClientRequest): Promise<IncomingMessage> {
    const response = await super.send(request).catch(async (error: unknown) => {
      const refusal = await this.explained(request, error);
      if (!(refusal instanceof S3Refusal && this.followRegion(refusal))) throw refusal;
      // Only the caller can begin a stream again.
      if (request.stream !== undefined) throw new EngineError("UNAVAILABLE", refusal.message);
      return super.send(request);
    });
    this.listsInOrder = ORDERED_SERVERS.includes(response.headers["server"]);
    return response;
  }

  /** The answer to a HEAD has no error document, so a GET asks whether the region or the key is at fault. */
  private async explained({ method, path }: S3ClientRequest, error: unknown): Promise<unknown> {
    const isBare = (each: unknown): boolean =>
      each instanceof S3Refusal && each.answer.status <= 400 && each.region === null;
    if (method !== "HEAD" || !isBare(error)) return error;
    const [bucket = ""] = path.split("/");
    const query = { "list-type": "2", "max-keys": "1" };
    return super.send({ method: "GET", path: bucket, query }).then(
      (response) => {
        response.resume();
        return error;
      },
      (other: unknown) =>
        other instanceof S3Refusal && other.answer.status <= 400 ? other : error,
    );
  }

  /** Moves to the region that a refusal names, and says whether that may help. */
  private followRegion({ region, answer }: S3Refusal): boolean {
    if (region === null) return false;
    const url = originInRegion(this.store.endpoint.origin, region);
    if (answer.status !== 400 && url === this.store.endpoint.origin) return false;
    this.moveTo({ ...this.access, url, region });
    return true;
  }

  /** Refuses to write a key that the store would take for another. */
  private async refuseChangedKey(path: string): Promise<void> {
    const [, bucket = "", key = ""] = /^([^/]+)\/(.*)$/s.exec(path) ?? [];
    if (!isOddKey(key)) return;
    const refusal = (what: string): EngineError =>
      new EngineError(
        "FAILED",
        `${this.subjectOf(path)}the store ${what}, so this would change another object`,
      );
    this.keepsKeysAsPaths ??= await this.resolvesDots(bucket);
    if (this.keepsKeysAsPaths) throw refusal("turns this key into a plain path");
    if (!key.startsWith("/")) return;
    this.keepsLeadingSlash ??= await this.takesSlashAsKey(bucket);
    if (!this.keepsLeadingSlash) throw refusal("drops a key's leading slash");
  }

  /** SeaweedFS finds this key, since it leads back to the bucket's own folder. */
  private async resolvesDots(bucket: string): Promise<boolean> {
    const path = `${bucket}/cairn-probe-${randomUUID()}/../`;
    return (await unlessRefused(this.headersOf({ method: "HEAD", path }))) !== null;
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

  /** The store may be a public service, so the public CAs are trusted beside the cluster's. */
  protected override async connectionTo(url: string): Promise<object> {
    const { protocol, hostname } = new URL(url);
    const tls: Bun.TLSOptions = protocol === "https:" ? await this.trust.clientTls() : {};
    const isDirect = !this.followsProxy || isLoopback(hostname.replace(/^\[|\]$/g, ""));
    return {
      ...tls,
      ...(tls.ca !== undefined && { ca: [tls.ca, ...getCACertificates()] }),
      ...(!isDirect && { agent: proxyAgentFor(protocol) }),
    };
  }
}

function proxyAgentFor(protocol: string): Agent {
  const { env } = process;
  // For `fetch` and curl a name also stands for all below it, but for an agent only with a dot.
  const no_proxy = (env["no_proxy"] || env["NO_PROXY"])?.replace(
    /(?<=^|[\s,])\w[^\s,]*/g,
    "$&,.$&",
  );
  const options = { keepAlive: true, timeout: KEEP_ALIVE_MS, proxyEnv: { ...env, no_proxy } };
  const agent =
    proxyAgents.get(protocol) ??
    (protocol === "https:" ? new TlsAgent(options) : new Agent(options));
  proxyAgents.set(protocol, agent);
  return agent;
}

/** Resolves to null if the server refuses the request for good. */
export const unlessRefused = <T>(request: Promise<T>): Promise<T | null> =>
  request.catch((error: unknown) => {
    if (error instanceof HttpRefusal && !isTransient(error)) return null;
    throw error;
  });

/**
 * Whether both clients reach the same bucket, or null if a store refuses to tell. A store has many
 * addresses, so this begins an empty upload in the target, looks for it in the source, and aborts it.
 */
export async function isSameBucket(
  source: S3Client,
  target: S3Client,
  folder: string,
): Promise<boolean | null> {
  const path = `${folder}cairn-probe-${randomUUID()}`;
  const begin = { method: "POST", path, query: { uploads: "" } };
  const begun = await unlessRefused(target.xml(begin, "InitiateMultipartUploadResult"));
  if (begun === null) return null;
  const query = { uploadId: begun.required("UploadId") };
  try {
    await source.headersOf({ method: "GET", path, query });
    return true;
  } catch (error) {
    if (!(error instanceof HttpRefusal) || isTransient(error)) throw error;
    return error.answer.status === 403 ? null : false;
  } finally {
    await unlessRefused(target.headersOf({ method: "DELETE", path, query }));
  }
}
