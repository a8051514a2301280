/**
 * A small S3 client for the `cairn s3` commands, the demo and the benchmark.
 * It uses `node:http`, because `fetch` would normalise keys such as `a/../b`.
 */

import { type ClientRequest, type IncomingMessage, request } from "node:http";
import { request as requestTls } from "node:https";
import { pipeline } from "node:stream/promises";
import { HOST_HEADER, RELAY_PATH } from "../admin/table.ts";
import { joinBytes, utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { Trust } from "../calls/client-trust.ts";
import { requestFailure, tlsTrustError } from "../calls/request-failures.ts";
import { parseXml, type XmlElement } from "../s3/api/body/xml.ts";
import type { S3Credentials } from "../s3/policy/keys.ts";
import type { Signer } from "../s3/protocol/plans.ts";
import {
  type RequestHead,
  type Signatory,
  scopeOf,
  signInHeaders,
  signInUrl,
  type UnsignedRequest,
} from "../s3/protocol/signing.ts";
import { amzTime, plainSpaced, signingKey, UNSIGNED_PAYLOAD } from "../s3/protocol/sigv4.ts";
import { HttpRefusal, isTransient } from "./retry.ts";
import { S3Refusal } from "./s3-refusal.ts";

/** The size limit of an XML response, which allows for a page of 1,000 long keys. */
const DOCUMENT_BYTES_MAX = 16 * 1_024 * 1_024;
/** A body is written in slices, each of which shows that the server still reads. */
const SLICE_BYTES = 256 * 1_024;
const TIMER_MS_MAX = 2 ** 31 - 1;
/** A header with U+3000, as the bytes of its UTF-8. */
const SPACE_PROBE = { "x-cairn-space": "a\xe3\x80\x80b" };

export type S3Access = S3Credentials & {
  readonly url: string;
  readonly region: string;
  /** The trust of the cluster that the command uses, if it has one. */
  readonly trust?: Trust | undefined;
  /** A cluster has given this address. One from the user may lead to any store. */
  readonly isCairn?: boolean;
};

/** A streamed request body, sent as an unsigned payload. If `parts` throws, the request fails. */
export type S3Stream = { readonly length: number; readonly parts: AsyncIterable<Uint8Array> };

export type S3ClientRequest = UnsignedRequest & {
  readonly stream?: S3Stream;
  /** Extra time added to the idle timeout, for a request on which the server works silently. */
  readonly workMs?: number;
  /** Ends the request, and the body of its response. */
  readonly signal?: AbortSignal | undefined;
};

/** The cause of an UNAVAILABLE if the server has sent nothing for too long. */
export class SilenceError extends Error {
  constructor(idleMs: number) {
    super(`silent for ${idleMs} ms`);
  }
}

export const versionQuery = (id: string | undefined): Record<string, string> =>
  id === undefined ? {} : { versionId: id };

export class S3Client {
  /** The headers of every request, unless it has its own of that name. */
  commonHeaders: Readonly<Record<string, string>> = {};
  /** Finds a node that serves. If this is set, the requests after an UNAVAILABLE go there. */
  relocate: (() => Promise<S3Access>) | null = null;
  /** Whether the store is known to list keys in the order of their bytes. */
  listsInOrder = true;
  trust = new Trust();
  protected access: S3Access;
  /** The advice for a certificate of an unknown authority, if that of the cluster's own does not fit. */
  protected readonly authorityHint: string | undefined;
  /** How long the server may stay silent. */
  private readonly idleMs: number;
  /** The same for the body of each response. */
  private readonly bodyIdleMs = new WeakMap<IncomingMessage, number>();
  private host = "";
  /** The relay's path prefix. The relay strips it, so it is not signed. */
  private relayPath = "";
  /** Whether the store verifies a signature over `plainSpaced` headers, or null until that matters. */
  private collapsesSpaces: boolean | null = null;
  private keyed: Pick<Signer, "key" | "scope"> | null = null;
  private relocating: Promise<void> | null = null;

  constructor(access: S3Access, idleMs: number) {
    this.access = access;
    this.idleMs = idleMs;
    this.moveTo(access);
  }

  /** Whether the store is known to be Cairn. */
  get isCairn(): boolean {
    return this.access.isCairn === true;
  }

  /** A client of the same address that signs with another key. */
  withKey(credentials: S3Credentials): S3Client {
    return new S3Client({ ...this.access, ...credentials, trust: this.trust }, this.idleMs);
  }

  protected moveTo(access: S3Access): void {
    const { host, pathname } = new URL(access.url);
    [this.access, this.host, this.keyed] = [access, host, null];
    this.trust = access.trust ?? this.trust;
    this.relayPath = pathname.startsWith(RELAY_PATH) ? pathname : "";
  }

  /** The URL and headers of a signed request. */
  sign(request: S3ClientRequest): RequestHead {
    const headers = { ...this.commonHeaders, ...request.headers };
    return signInHeaders(this.signatory(), { ...request, headers });
  }

  presign(request: Pick<S3ClientRequest, "method" | "path" | "query">, seconds: number): string {
    return this.access.url + signInUrl(this.signatory(), request, seconds);
  }

  /** Resolves when the head of a successful response has arrived. Throws the server's error. */
  async send(params: S3ClientRequest): Promise<IncomingMessage> {
    if (this.relocate === null) return this.sendOnce(params);
    await this.relocating;
    return this.sendOnce(params).catch((error: unknown) => {
      if (error instanceof EngineError && error.code === "UNAVAILABLE")
        // If no node serves, the next request fails at the old one and looks again.
        this.relocating ??= Promise.resolve(this.relocate?.())
          .then(
            (access) => this.moveTo(access ?? this.access),
            () => {},
          )
          .finally(() => {
            this.relocating = null;
          });
      throw error;
    });
  }

  private async sendOnce(params: S3ClientRequest): Promise<IncomingMessage> {
    const { stream, headers: given = {} } = params;
    if (given !== SPACE_PROBE && Object.values(given).some((each) => plainSpaced(each) !== each))
      this.collapsesSpaces ??= await this.probeSpaces(params.path);
    const { target, headers } = this.sign(
      stream ? { ...params, payloadHash: UNSIGNED_PAYLOAD } : params,
    );
    const body = typeof params.body === "string" ? utf8(params.body) : params.body;
    const length = { "content-length": String((stream ?? body)?.length ?? 0) };
    const { url, region } = this.access;
    const relayed =
      this.relayPath === "" ? {} : { ...this.trust.relayHeaders(url), [HOST_HEADER]: this.host };
    const path = this.relayPath + target;
    const idleMs = Math.min(Math.ceil(this.idleMs + (params.workMs ?? 0)), TIMER_MS_MAX);
    const options = {
      ...{ method: params.method, path, headers: { ...headers, ...length, ...relayed } },
      ...(await this.connectionTo(url)),
    };
    params.signal?.throwIfAborted();
    const sent = url.startsWith("https:") ? requestTls(url, options) : request(url, options);
    const response = await this.answerTo(sent, stream?.parts ?? body, idleMs, params.signal);
    this.bodyIdleMs.set(response, idleMs);
    if ((response.statusCode ?? 0) < 300) return response;
    const document = await this.whole(response).catch(() => new Uint8Array(0));
    if (!sent.writableFinished) sent.destroy();
    const subject = this.subjectOf(params.path);
    throw new S3Refusal({ method: params.method, subject, region }, response, document);
  }

  /** Writes a request's body, and waits for the head. The socket's own timeout would miss a stalled handshake. */
  private answerTo(
    sent: ClientRequest,
    body: S3Stream["parts"] | Uint8Array | undefined,
    idleMs: number,
    signal: AbortSignal | undefined,
  ): Promise<IncomingMessage> {
    const { url } = this.access;
    const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
    const fail = (cause: Error): void => {
      reject(tlsTrustError(url, cause, this.trust, null, this.authorityHint) ?? this.broken(cause));
      sent.destroy(cause);
    };
    const timer = setTimeout(() => fail(new SilenceError(idleMs)), idleMs || TIMER_MS_MAX);
    const interrupt = (): void => fail(new Error("interrupted"));
    signal?.addEventListener("abort", interrupt);
    sent.once("close", () => signal?.removeEventListener("abort", interrupt));
    sent.once("response", resolve).on("error", fail);
    async function* slices(): AsyncGenerator<Uint8Array> {
      try {
        for await (const part of body instanceof Uint8Array ? [body] : (body ?? []))
          for (let at = 0; at < part.length; at += SLICE_BYTES) {
            yield part.subarray(at, at + SLICE_BYTES);
            timer.refresh();
          }
      } catch (error) {
        reject(error);
        throw error;
      }
    }
    if (body === undefined || (body instanceof Uint8Array && body.length <= SLICE_BYTES))
      sent.end(body);
    else pipeline(slices, sent).catch((cause: unknown) => reject(this.broken(cause)));
    return promise.finally(() => clearTimeout(timer));
  }

  /** Streams a response's body. Throws UNAVAILABLE if it is cut short, or stalls while the reader waits. */
  async *pieces(response: IncomingMessage): AsyncGenerator<Uint8Array> {
    const idleMs = this.bodyIdleMs.get(response) || TIMER_MS_MAX;
    let isWaiting = true;
    const timer = setTimeout(() => isWaiting && response.destroy(new SilenceError(idleMs)), idleMs);
    try {
      for await (const piece of response) {
        isWaiting = false;
        yield piece;
        isWaiting = true;
        timer.refresh();
      }
    } catch (cause) {
      throw this.broken(cause);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Sends a request, discards the response's body, and returns its headers. */
  async headersOf(request: S3ClientRequest): Promise<IncomingMessage["headers"]> {
    return (await this.send(request)).resume().headers;
  }

  /** Sends a request and parses the XML. A long copy or completion may report an error with status 200. */
  async xml(request: S3ClientRequest, root: string): Promise<XmlElement> {
    const response = await this.send(request);
    const body = await this.whole(response);
    const found = parseXml(body, root, "Error");
    if (found.name !== "Error") return found;
    const subject = this.subjectOf(request.path);
    throw new S3Refusal({ ...request, subject, region: this.access.region }, response, body);
  }

  /** Sends a request and returns the whole body, whose size is limited. */
  async bytes(request: S3ClientRequest): Promise<Uint8Array> {
    return this.whole(await this.send(request));
  }

  /** How the message of a refusal begins. */
  protected subjectOf(path: string): string {
    return path === "" ? "" : `${JSON.stringify(path)}: `;
  }

  /** The options of a connection, such as those of TLS. */
  protected async connectionTo(url: string): Promise<object> {
    return url.startsWith("https:") ? this.trust.clientTlsFor(url) : {};
  }

  /** Finds out `collapsesSpaces` by a request that changes nothing, since a stream cannot be sent twice. */
  private async probeSpaces(path: string): Promise<boolean> {
    const [bucket = ""] = path.split("/");
    const probe = { method: "GET", path: bucket, query: { location: "" }, headers: SPACE_PROBE };
    const outcome = await this.headersOf(probe).catch((error: unknown) => error);
    if (outcome instanceof EngineError && isTransient(outcome)) throw outcome;
    return outcome instanceof HttpRefusal && outcome.answer.s3Code === "SignatureDoesNotMatch";
  }

  private async whole(response: IncomingMessage): Promise<Uint8Array> {
    const pieces: Uint8Array[] = [];
    let length = 0;
    for await (const piece of this.pieces(response)) {
      length += piece.length;
      if (length > DOCUMENT_BYTES_MAX) throw this.broken("the response is too long");
      pieces.push(piece);
    }
    return joinBytes(pieces);
  }

  private broken(cause: unknown): EngineError {
    return requestFailure(this.access.url, cause);
  }

  private signatory(): Signatory {
    const { accessKey, secretKey, region } = this.access;
    const time = amzTime(Date.now());
    const scope = scopeOf(time, region);
    if (this.keyed?.scope !== scope) this.keyed = { scope, key: signingKey(secretKey, scope) };
    const signer = { ...this.keyed, time };
    return { accessKey, signer, host: this.host, collapsesSpaces: this.collapsesSpaces === true };
  }
}
