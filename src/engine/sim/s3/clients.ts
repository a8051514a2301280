/**
 * The clients of the simulated S3 cluster. They send signed requests to the nodes' gateways, and check
 * the responses:
 *   S-bytes   a GET that ends cleanly has the whole body of one write
 *   S-cut     a PUT whose client hung up is never visible
 *   S-own     a node acknowledges a write only when its own replica has it
 * `histories.ts` checks S-order, S-copy and S-once.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { escapeLine } from "../../base/text.ts";
import type { Task } from "../../host/task.ts";
import { element, leaf, parseXml } from "../../s3/api/body/xml.ts";
import { codingIn } from "../../s3/metadata/chunk-table.ts";
import { parseUploadId, S3_FORMAT } from "../../s3/metadata/format.ts";
import { type ChunkId, stampText } from "../../s3/metadata/schema.ts";
import { encodePath } from "../../s3/protocol/request.ts";
import type { S3Node } from "../../s3/service/node.ts";
import { noting, taskWaits, unstartedNote } from "../waiting/follow.ts";
import { KnownBodies } from "./bodies.ts";
import { BUCKET, type S3Cluster } from "./cluster.ts";
import { bucketRef } from "./command-parts.ts";
import { type ClientRequest, type ClientResponse, exchange } from "./exchange.ts";
import { KeyHistories, type ObjectWrite } from "./histories.ts";
import { simHostOf } from "./node.ts";
import {
  CONNECTION_REFUSED,
  commitReply,
  denialNote,
  errorToReply,
  failedReply,
  outcomeText,
  refusalReply,
  type S3Reply,
  type SimS3Request,
} from "./replies.ts";

type PutOptions = Pick<ClientRequest, "isLengthKnown" | "by"> & {
  /** The number of bytes after which the client hangs up. */
  readonly cut?: number | null;
  /** The storage class. Without it, that of the bucket applies. */
  readonly isReduced?: boolean;
  /** Whether the request has If-None-Match. */
  readonly isOnce?: boolean;
  onAcknowledged?(): void;
};

export type OpenUpload = {
  readonly id: string;
  /** The ETags of the acknowledged parts, by number. */
  readonly parts: Map<number, string>;
  isCompletionSent: boolean;
};

type Signer = ClientRequest["by"];

/** Reads a response. Returns nothing for one whose status and code say all. */
type Reader = (response: ClientResponse) => S3Reply | undefined;

const LISTED_COUNT_MAX = 50;
const PUBLIC_BUCKET_HEADERS = { "x-amz-acl": "public-read", "x-cairn-public-objects": "true" };
const LINEARIZABLE = { "x-cairn-consistency": "linearizable" };

/** Makes a reader that leaves the errors to their codes. */
const ifDone =
  (read: (response: ClientResponse) => S3Reply): Reader =>
  (response) =>
    response.error === null ? read(response) : undefined;

const unquoted = (etag = ""): string => etag.replaceAll('"', "");
const readVersionOf = ({ headers }: ClientResponse): number =>
  Number(headers["x-cairn-read-version"]);
/** The Paxos version of a write. The early head of a slow response has only the version that was read. */
const versionOf = (response: ClientResponse): number =>
  Number(response.headers["x-cairn-version"] ?? readVersionOf(response));

/** The clients of one bucket. */
export class S3Clients {
  readonly bucket: string;
  /** All requests so far. The clients of all buckets share this list, `served` and `bodies`. */
  readonly requests: SimS3Request[];
  /** S3 requests that each node has accepted. */
  readonly served: Map<NodeId, number>;
  readonly histories: KeyHistories;
  readonly uploads = new Map<string, OpenUpload>();
  /** The chunks that worker threads have begun to write for these clients. */
  readonly chunkIds = new Set<ChunkId>();
  violation: string | null = null;
  private readonly cluster: S3Cluster;
  private readonly bodies: KnownBodies;
  /** The first bucket's clients, which record the violations of all. */
  private readonly first: S3Clients;

  constructor(cluster: S3Cluster, bucket = BUCKET, first?: S3Clients) {
    this.cluster = cluster;
    this.bucket = bucket;
    this.first = first ?? this;
    this.histories = new KeyHistories(this.first);
    this.requests = first?.requests ?? [];
    this.served = first?.served ?? new Map();
    this.bodies = first?.bodies ?? new KnownBodies();
  }

  put(via: NodeId, key: string, size: number, how: PutOptions = {}): SimS3Request {
    const { cut = null, isOnce = false, isReduced, isLengthKnown, by } = how;
    const { data: body, etag } = this.bodies.make(size, cut !== null);
    const headers: Record<string, string> = isOnce ? { "if-none-match": "*" } : {};
    if (isReduced !== undefined)
      headers["x-amz-storage-class"] = isReduced ? "REDUCED_REDUNDANCY" : "STANDARD";
    const write = this.histories.sent(key, etag, isOnce);
    const request = {
      method: "PUT",
      path: this.pathOf(key),
      headers,
      body,
      cut,
      isLengthKnown,
      by,
    };
    write.request = this.send(via, `put ${this.nameOf(key)}`, request, (response) => {
      const { error } = response;
      if (cut !== null && error === null) this.broken(`S-cut ${key} was stored without its client`);
      if (cut !== null && (error === "IncompleteBody" || error === "RequestTimeout"))
        return `hung up after ${cut} of ${size} bytes`;
      if (error !== null) return undefined;
      how.onAcknowledged?.();
      return this.written(key, write, response);
    });
    return write.request;
  }

  begin(via: NodeId, key: string): SimS3Request {
    const request = { method: "POST", path: this.pathOf(key), query: { uploads: "" } };
    const read = ifDone(({ body }) => {
      const id = parseXml(body, "InitiateMultipartUploadResult").required("UploadId");
      this.uploads.set(key, { id, parts: new Map(), isCompletionSent: false });
      return `200 upload ${stampText(parseUploadId(id) ?? 0)}`;
    });
    return this.send(via, `upload ${this.nameOf(key)} begin`, request, read);
  }

  part(via: NodeId, key: string, number: number, size: number): SimS3Request {
    const { id, parts } = this.uploadOf(key);
    const { data: body, etag } = this.bodies.make(size, false);
    const query = { uploadId: id, partNumber: String(number) };
    const request = { method: "PUT", path: this.pathOf(key), query, body };
    const read = ifDone((response) => {
      parts.set(number, etag);
      return this.committedText(etag, response);
    });
    return this.send(via, `upload ${this.nameOf(key)} part ${number}`, request, read);
  }

  /** Copies an object, which shares the data of its source unless the storage class differs. */
  copy(via: NodeId, from: string, key: string, origin: S3Clients = this): SimS3Request {
    const write = this.histories.sent(key, origin.histories.contentOf(from) ?? undefined);
    write.isGuess = true;
    const headers: Record<string, string> = {
      "x-amz-copy-source": encodePath(origin.pathOf(from)),
    };
    // S3 refuses a copy of an object onto itself that changes nothing.
    if (origin === this && from === key) headers["x-amz-metadata-directive"] = "REPLACE";
    const request = { method: "PUT", path: this.pathOf(key), headers };
    const read = ifDone((response) => {
      write.content = unquoted(parseXml(response.body, "CopyObjectResult").required("ETag"));
      write.isGuess = false;
      origin.histories.copied(from, readVersionOf(response), versionOf(response));
      return this.written(key, write, response);
    });
    write.request = this.send(
      via,
      `copy ${origin.nameOf(from)} ${this.nameOf(key)}`,
      request,
      read,
    );
    return write.request;
  }

  /** Copies an object, or the first of its parts, as a part of the key's upload. */
  copyPart(via: NodeId, from: string, key: string, number: number): SimS3Request {
    const { id, parts } = this.uploadOf(key);
    const headers: Record<string, string> = { "x-amz-copy-source": encodePath(this.pathOf(from)) };
    const size = this.bodies.get(this.histories.contentOf(from) ?? "")?.firstPartBytes ?? 0;
    if (size > 0) headers["x-amz-copy-source-range"] = `bytes=0-${size - 1}`;
    const query = { uploadId: id, partNumber: String(number) };
    const request = { method: "PUT", path: this.pathOf(key), query, headers };
    const read = ifDone((response) => {
      const etag = unquoted(parseXml(response.body, "CopyPartResult").required("ETag"));
      parts.set(number, etag);
      this.histories.copied(from, readVersionOf(response), versionOf(response));
      return this.committedText(etag, response);
    });
    const text = `copy ${this.nameOf(from)} ${this.nameOf(key)} part ${number}`;
    return this.send(via, text, request, read);
  }

  /** Turns on the bucket's usage counters, as setting a quota does. */
  count(via: NodeId): SimS3Request {
    const { bucket } = this;
    return this.operate(via, "count", function* (table) {
      return commitReply(
        yield* table.commit({ kind: "count", ...bucketRef(table, bucket) }),
        "200",
      );
    });
  }

  /** Sets the bucket's storage class, which its objects then get too. */
  setClass(via: NodeId, isReduced: boolean): SimS3Request {
    const { bucket } = this;
    return this.operate(via, `class ${bucket}`, function* (table) {
      yield* beginCodingAt(table);
      const command = { kind: "set-class", ...bucketRef(table, bucket), isReduced } as const;
      return commitReply(yield* table.commit(command), "200");
    });
  }

  /** Completes the key's upload with all its acknowledged parts. */
  complete(via: NodeId, key: string): SimS3Request {
    const upload = this.uploadOf(key);
    const parts = [...upload.parts].sort(([a], [b]) => a - b);
    const etag = this.bodies.join(parts.map(([, each]) => each));
    const listed = parts.map(([number, each]) =>
      element("Part", leaf("PartNumber", number), leaf("ETag", each)),
    );
    const body = element("CompleteMultipartUpload", ...listed);
    const request = {
      method: "POST",
      path: this.pathOf(key),
      query: { uploadId: upload.id },
      body,
    };
    const write = this.histories.sent(key, etag);
    // The response to a repeated completion does not say which of them wrote the object, or when.
    const isRepeat = upload.isCompletionSent;
    upload.isCompletionSent = parts.length > 0;
    const read = ifDone((response) =>
      isRepeat ? `200 etag ${this.bodies.nameOf(etag)}` : this.written(key, write, response),
    );
    write.request = this.send(via, `upload ${this.nameOf(key)} complete`, request, read);
    return write.request;
  }

  abort(via: NodeId, key: string): SimS3Request {
    const query = { uploadId: this.uploadOf(key).id };
    const request = { method: "DELETE", path: this.pathOf(key), query };
    return this.send(via, `upload ${this.nameOf(key)} abort`, request);
  }

  remove(via: NodeId, key: string, by?: Signer): SimS3Request {
    const write = this.histories.sent(key, null);
    const request = { method: "DELETE", path: this.pathOf(key), by };
    const read = ifDone((response) => {
      this.histories.acknowledged(key, write, versionOf(response));
      return `204 deleted in Paxos version ${versionOf(response)}`;
    });
    write.request = this.send(via, `rm ${this.nameOf(key)}`, request, read);
    return write.request;
  }

  get(via: NodeId, key: string, isLocal = false, by?: Signer): SimS3Request {
    const known = isLocal ? 0 : this.histories.of(key).version;
    const request = {
      method: "GET",
      path: this.pathOf(key),
      headers: isLocal ? {} : LINEARIZABLE,
      by,
    };
    return this.send(via, `get ${this.nameOf(key)}`, request, (response) => {
      const { error, headers } = response;
      if (error !== null && error !== "NoSuchKey") return undefined;
      const etag = error === null ? unquoted(headers["etag"]) : null;
      if (readVersionOf(response) < known || this.histories.isReplaced(key, etag, known))
        this.broken(`S-order ${via} returned ${key} as it was before Paxos version ${known}`);
      return etag === null ? undefined : this.checkedBody(via, key, etag, response);
    });
  }

  head(via: NodeId, key: string): SimS3Request {
    const request = { method: "HEAD", path: this.pathOf(key), headers: LINEARIZABLE };
    const read = ifDone(({ headers }) => {
      const note = "x-amz-server-side-encryption" in headers ? ", encrypted" : "";
      const name = escapeLine(this.bodies.nameOf(unquoted(headers["etag"])));
      return `200 etag ${name}, ${headers["content-length"]} bytes${note}`;
    });
    return this.send(via, `head ${this.nameOf(key)}`, request, read);
  }

  /** Lists the first page of objects. */
  list(via: NodeId, prefix: string, delimiter: string, by?: Signer): SimS3Request {
    const query = { "list-type": "2", prefix, delimiter, "max-keys": String(LISTED_COUNT_MAX) };
    const request = { method: "GET", path: this.bucket, query, headers: LINEARIZABLE, by };
    const read = ifDone(({ body }) => {
      const page = parseXml(body, "ListBucketResult");
      return listText([
        ...page.all("CommonPrefixes").map((each) => each.required("Prefix")),
        ...page.all("Contents").map((each) => `${each.text("Key")} (${each.text("Size")} bytes)`),
        ...(page.flag("IsTruncated") ? ["and more"] : []),
      ]);
    });
    return this.send(via, `list ${this.bucket}/${escapeLine(prefix)}`, request, read);
  }

  listBuckets(via: NodeId): SimS3Request {
    const read = ifDone(({ body }) => {
      const buckets = parseXml(body, "ListAllMyBucketsResult").child("Buckets")?.all("Bucket");
      return listText(buckets?.map((each) => each.required("Name")) ?? []);
    });
    return this.send(via, "bucket list", { method: "GET", path: "", headers: LINEARIZABLE }, read);
  }

  createBucket(via: NodeId, isPublic: boolean): SimS3Request {
    const headers = isPublic ? PUBLIC_BUCKET_HEADERS : {};
    const request = { method: "PUT", path: this.bucket, headers };
    return this.send(via, `bucket create ${this.bucket}`, request);
  }

  deleteBucket(via: NodeId): SimS3Request {
    return this.send(via, `bucket delete ${this.bucket}`, { method: "DELETE", path: this.bucket });
  }

  /** Sends any request to a node's gateway. */
  send(via: NodeId, text: string, request: ClientRequest, read?: Reader): SimS3Request {
    return this.operate(via, text, (table) => this.exchanging(table, request, read));
  }

  /** Starts any work on a node. Engine errors become the outcome. */
  operate(via: NodeId, text: string, work: (table: S3Node) => Task<S3Reply>): SimS3Request {
    const { cluster } = this;
    const request: SimS3Request = { text: `${text} at ${via}`, call: null, outcome: null };
    this.requests.push(request);
    if (cluster.nodeAt(via) === null)
      return Object.assign(request, { outcome: CONNECTION_REFUSED });
    const note = unstartedNote();
    request.call = cluster.run(via, function* (table) {
      try {
        request.outcome = yield* noting(work(table), note);
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        request.outcome = errorToReply(error);
      }
    });
    cluster.world.trace.listRequest({
      text,
      node: via,
      replicaCall: () => note.awaits?.wait()?.call,
      isOpen: () => outcomeText(request) === null,
      waits: () => taskWaits(cluster.world, via, note),
    });
    return request;
  }

  /** An object's name for output: `bucket/key`, or only the key in the default bucket. */
  nameOf(key: string): string {
    return escapeLine(this.bucket === BUCKET ? key : `${this.bucket}/${key}`);
  }

  private *exchanging(table: S3Node, request: ClientRequest, read?: Reader): Task<S3Reply> {
    const host = simHostOf(table);
    const { self } = host;
    if (!host.isServing) return CONNECTION_REFUSED;
    this.served.set(self, (this.served.get(self) ?? 0) + 1);
    const response = yield* exchange(host, request);
    if (response.chunkId !== null) this.chunkIds.add(response.chunkId);
    if (response.error === null && host.replica.state.last < versionOf(response))
      this.broken(`S-own ${self} answered before its replica had the write`);
    const reply = read?.(response);
    if (reply !== undefined) return reply;
    if (response.error === null) return String(response.status);
    const { denial } = response;
    return { ...refusalReply(host, response), ...(denial && { note: denialNote(self, denial) }) };
  }

  private pathOf(key: string): string {
    return `${this.bucket}/${key}`;
  }

  /** The key's open upload, or one that no node knows. */
  private uploadOf(key: string): OpenUpload {
    return this.uploads.get(key) ?? { id: "none", parts: new Map(), isCompletionSent: false };
  }

  private broken(invariant: string): void {
    this.first.violation ??= invariant;
  }

  private written(key: string, write: ObjectWrite, response: ClientResponse): string {
    this.histories.acknowledged(key, write, versionOf(response));
    return this.committedText(write.content ?? "", response);
  }

  private committedText(etag: string, response: ClientResponse): string {
    return `200 etag ${this.bodies.nameOf(etag)}, committed in Paxos version ${versionOf(response)}`;
  }

  private checkedBody(via: NodeId, key: string, etag: string, response: ClientResponse): S3Reply {
    const { body, headers, isReset } = response;
    const known = this.bodies.get(etag);
    if (known?.isCut) this.broken(`S-cut ${key} shows ${known.name}, whose client hung up`);
    const size = headers["content-length"] ?? body.length;
    if (isReset)
      return failedReply("UNAVAILABLE", `connection reset after ${body.length} of ${size} bytes`);
    if (known === undefined)
      return `200 etag ${etag}, ${size} bytes with SHA-256 ${Bun.SHA256.hash(body, "hex").slice(0, 16)}…`;
    if (!Bun.deepEquals(body, known.data))
      this.broken(`S-bytes ${via} returned other bytes than ${known.name} of ${key}`);
    return `200 etag ${known.name}, ${size} bytes`;
  }
}

const listText = (items: readonly string[]): string =>
  `200 ${escapeLine(items.join(", ")) || "nothing"}`;

/** Creates the coding row, which a real cluster gets with its format and a simulated one may lack. */
export function* beginCodingAt(table: S3Node): Task {
  const { deps } = table;
  if (deps.read(codingIn) !== null) return;
  const [readers, { blockBytes }] = [deps.members(), deps.settings];
  yield* table.commit({ kind: "upgrade", format: S3_FORMAT, readers, blockBytes });
}
