/**
 * The clients of the simulated S3 cluster. They call the data path as the gateway does, and check the
 * responses:
 *   S-bytes   a GET that ends cleanly has the whole body of one write
 *   S-cut     a PUT whose client hung up is never visible
 *   S-order   a GET sees every write that was acknowledged before it began, or a later one
 *   S-own     a node acknowledges a write only when its own replica has it
 * `histories.ts` checks S-copy and S-once.
 */

import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBytes, prng } from "../../base/prng.ts";
import { escapeLine } from "../../base/text.ts";
import { type Task, until } from "../../host/task.ts";
import { awaitFreshness, type Consistency, commit } from "../../s3/chunks/deps.ts";
import { chunkSpans, readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { auditHash } from "../../s3/metadata/audit/record.ts";
import { codingIn } from "../../s3/metadata/chunk-table.ts";
import { type CommandOf, deletionOf, type S3Command } from "../../s3/metadata/commands.ts";
import { S3_FORMAT } from "../../s3/metadata/format.ts";
import { listObjects } from "../../s3/metadata/listing.ts";
import { PartList } from "../../s3/metadata/manifest.ts";
import { findVersion, inlineDataOf } from "../../s3/metadata/objects.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import {
  type ChunkId,
  type Digest,
  decodeHead,
  isInline,
  partRow,
  rowKeys,
  type S3Part,
  stampText,
  uploadRow,
  versionOf,
} from "../../s3/metadata/schema.ts";
import type { CommitResult } from "../../s3/metadata/service.ts";
import { ciphertextSpan } from "../../s3/protocol/cipher.ts";
import type { S3Node } from "../../s3/service/node.ts";
import { noting, taskWaits, unstartedNote } from "../waiting/follow.ts";
import { BUCKET, bucketOf, type S3Cluster } from "./cluster.ts";
import {
  bucketRef,
  bucketsIn,
  isAuditedBucket,
  isReducedBucket,
  NO_ATTRIBUTES,
} from "./command-parts.ts";
import { KeyHistories, type KeyHistory, type ObjectWrite } from "./histories.ts";
import {
  CONNECTION_REFUSED,
  commitReply,
  errorToReply,
  failedReply,
  NO_SUCH_KEY,
  outcomeText,
  type S3Reply,
  type SimS3Request,
} from "./replies.ts";
import { simHostOf, withMover, writeObjectData } from "./transfers.ts";

type Data = Pick<CommandOf<"put">, "chunk" | "shards" | "inline" | "digests">;
/** How a body is sent. `cut` is the number of bytes after which its client hangs up. */
type Sending = {
  readonly cut?: number | null;
  readonly isReduced?: boolean;
  readonly isLengthKnown?: boolean;
  readonly inlineBytesMax?: number;
};

const ENCRYPTED = "encrypted, and a world has no key";
const LISTED_COUNT_MAX = 50;

/** The clients of one bucket. */
export class S3Clients {
  readonly bucket: string;
  /** All requests so far. The clients of all buckets share this list, `served` and `bodies`. */
  readonly requests: SimS3Request[];
  /** S3 requests that each node has accepted. */
  readonly served: Map<NodeId, number>;
  readonly histories: KeyHistories;
  /** The ID of the open upload for each key. */
  readonly uploads = new Map<string, number>();
  /** The chunks that these clients have begun to write. */
  readonly chunkIds = new Set<ChunkId>();
  violation: string | null = null;
  private readonly cluster: S3Cluster;
  /** The written bodies by ETag, which is `w` and a number. A body is null if its client disconnected. */
  private readonly bodies: Map<string, Uint8Array | null>;
  /** The first bucket's clients, which record the violations of all. */
  private readonly first: S3Clients;

  constructor(cluster: S3Cluster, bucket = BUCKET, first?: S3Clients) {
    this.cluster = cluster;
    this.bucket = bucket;
    this.first = first ?? this;
    this.histories = new KeyHistories(this.first);
    this.requests = first?.requests ?? [];
    this.served = first?.served ?? new Map();
    this.bodies = first?.bodies ?? new Map();
  }

  put(
    via: NodeId,
    key: string,
    size: number,
    how: Sending & { isOnce?: boolean; onCommit?(data: Data): void } = {},
  ): SimS3Request {
    const { isOnce = false } = how;
    const history = this.histories.of(key);
    history.isMixed ||= !isOnce;
    const ifNoneMatch = isOnce ? "*" : null;
    const write = this.histories.sent(key);
    const request = this.request(via, `put ${this.nameOf(key)}`, (table) => {
      const isReduced = how.isReduced ?? isReducedBucket(table, this.bucket);
      return this.store(
        table,
        size,
        { ...how, isReduced, inlineBytesMax: table.inlineBytesMax() },
        (etag, data) => {
          write.content = etag;
          how.onCommit?.(data);
          const named = { ...bucketRef(table, this.bucket), key, ...NO_ATTRIBUTES, isReduced };
          return { kind: "put", ...named, etag, ...data, ifMatch: null, ifNoneMatch };
        },
        (done) => this.written(write, key, done, isOnce),
      );
    });
    write.request = request;
    return request;
  }

  begin(via: NodeId, key: string): SimS3Request {
    const { bucket, uploads } = this;
    return this.request(via, `upload ${this.nameOf(key)} begin`, function* (table) {
      const named = { ...bucketRef(table, bucket), key, ...NO_ATTRIBUTES };
      const done = yield* table.commit({
        kind: "begin",
        isReducedAsked: false,
        conditions: null,
        ...named,
        isReduced: isReducedBucket(table, bucket),
        algorithm: "",
        isFullObject: false,
      });
      uploads.set(key, done.stamp);
      return commitReply(done, `200 upload ${stampText(done.stamp)}`);
    });
  }

  part(via: NodeId, key: string, number: number, size: number): SimS3Request {
    const upload = this.uploads.get(key) ?? 0;
    return this.request(via, `upload ${this.nameOf(key)} part ${number}`, (table) =>
      this.store(
        table,
        size,
        { isReduced: this.isUploadReduced(table, key, upload) },
        (etag, { chunk, shards, digests }) => {
          return {
            kind: "part",
            ...bucketRef(table, this.bucket),
            key,
            upload,
            number,
            etag,
            checksum: null,
            chunk,
            shards,
            source: null,
            digests,
          };
        },
        () => {},
      ),
    );
  }

  /** Copies an object by sharing its data: all of it, or its first chunk as a part of the key's upload. */
  copy(
    via: NodeId,
    from: string,
    key: string,
    number: number | null = null,
    origin: S3Clients = this,
  ): SimS3Request {
    this.histories.of(key).isMixed = true;
    const text = `copy ${origin.nameOf(from)} ${this.nameOf(key)}${number === null ? "" : ` part ${number}`}`;
    const to = number ?? this.histories.sent(key);
    const request = this.request(via, text, (table) => this.copying(table, origin, from, key, to));
    if (typeof to !== "number") to.request = request;
    return request;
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
      if (table.deps.read(codingIn) === null) yield* table.upgrader.require(S3_FORMAT);
      const command = { kind: "set-class", ...bucketRef(table, bucket), isReduced } as const;
      return commitReply(yield* table.commit(command), "200");
    });
  }

  complete(via: NodeId, key: string): SimS3Request {
    this.histories.of(key).isMixed = true;
    const upload = this.uploads.get(key) ?? 0;
    const write = this.histories.sent(key);
    const request = this.request(via, `upload ${this.nameOf(key)} complete`, (table) =>
      this.completing(table, key, upload, write),
    );
    write.request = request;
    return request;
  }

  abort(via: NodeId, key: string): SimS3Request {
    const { bucket } = this;
    const upload = this.uploads.get(key) ?? 0;
    return this.request(via, `upload ${this.nameOf(key)} abort`, function* (table) {
      return commitReply(
        yield* commit(table.deps, { kind: "abort", ...bucketRef(table, bucket), key, upload }),
        "204",
      );
    });
  }

  remove(via: NodeId, key: string): SimS3Request {
    const { bucket } = this;
    const history = this.histories.of(key);
    history.isMixed = true;
    const write = this.histories.sent(key, null);
    const request = this.request(via, `rm ${this.nameOf(key)}`, function* (table) {
      history.openDeletes++;
      const items = [deletionOf(key)];
      const command = { ...bucketRef(table, bucket), items, agreedMs: null, bypasses: null };
      const done = yield* table.commit({ kind: "delete", ...command, via: null });
      const { stamp } = done;
      history.openDeletes--;
      history.stamps.push(stamp);
      if (stamp > history.stamp) Object.assign(history, { stamp, isDeleted: true });
      const error = done.error || (done.items[0]?.error ?? "");
      if (error === "") write.version = versionOf(stamp);
      return commitReply({ error }, `204 deleted in Paxos version ${versionOf(stamp)}`);
    });
    write.request = request;
    return request;
  }

  get(via: NodeId, key: string, isLocal = false): SimS3Request {
    const before = isLocal ? null : { ...this.histories.of(key) };
    return this.request(
      via,
      `get ${this.nameOf(key)}`,
      (table) => this.getting(table, key, before),
      isLocal ? "local" : "linearizable",
    );
  }

  head(via: NodeId, key: string): SimS3Request {
    return this.read(via, `head ${this.nameOf(key)}`, (rows) => {
      const version = findVersion(rows, bucketOf(rows, this.bucket), key, null)?.version;
      if (version === undefined || version.isMarker) return null;
      const { etag, size, encryption } = version;
      return [`etag ${etag}`, `${size} bytes`, ...(encryption === null ? [] : ["encrypted"])];
    });
  }

  /** Lists the first page of objects. */
  list(via: NodeId, prefix: string, delimiter: string): SimS3Request {
    const { bucket } = this;
    return this.read(via, `list ${bucket}/${escapeLine(prefix)}`, (rows) => {
      const { id } = bucketOf(rows, bucket);
      const query = { bucket: id, prefix, delimiter, marker: "", stampMarker: null };
      const page = listObjects(rows, { ...query, countMax: LISTED_COUNT_MAX });
      const objects = page.entries.map(
        ({ key, row }) => `${key} (${decodeHead(row.value).size} bytes)`,
      );
      return [...page.prefixes, ...objects, ...(page.next === null ? [] : ["and more"])];
    });
  }

  listBuckets(via: NodeId): SimS3Request {
    return this.read(via, "bucket list", bucketsIn);
  }

  createBucket(via: NodeId, isPublic: boolean): SimS3Request {
    const { bucket } = this;
    return this.request(via, `bucket create ${bucket}`, function* (table) {
      const named = { by: "", bucket, isPublic, settings: null, lock: null };
      return commitReply(yield* table.commit({ kind: "create-bucket", ...named }), "200");
    });
  }

  deleteBucket(via: NodeId): SimS3Request {
    const { bucket } = this;
    return this.request(via, `bucket delete ${bucket}`, function* (table) {
      const done = yield* table.commit({ kind: "delete-bucket", ...bucketRef(table, bucket) });
      return commitReply(done, "204");
    });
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
      isOpen: () => outcomeText(request) === null,
      waits: () => taskWaits(cluster.world, via, note),
    });
    return request;
  }

  /** An object's name for output: `bucket/key`, or only the key in the default bucket. */
  nameOf(key: string): string {
    return escapeLine(this.bucket === BUCKET ? key : `${this.bucket}/${key}`);
  }

  private written(write: ObjectWrite, key: string, { stamp }: CommitResult, isOnce = false): void {
    write.version = versionOf(stamp);
    this.histories.written(key, stamp, isOnce);
  }

  private isUploadReduced({ deps }: S3Node, key: string, upload: number): boolean {
    const uploadIn = (rows: S3Rows) =>
      rows.get(rowKeys.upload(bucketOf(rows, this.bucket).id, key, upload), uploadRow);
    return deps.read(uploadIn)?.isReduced === true;
  }

  /** Sends a linearizable metadata read. `itemsIn` returns null if the key does not exist. */
  private read(
    via: NodeId,
    text: string,
    itemsIn: (rows: S3Rows) => string[] | null,
  ): SimS3Request {
    const answer = ({ deps }: S3Node): Task<S3Reply> => {
      const items = deps.read(itemsIn)?.join(", ");
      const reply = items === undefined ? NO_SUCH_KEY : `200 ${escapeLine(items) || "nothing"}`;
      return until((done) => done(reply));
    };
    return this.request(via, text, answer, "linearizable");
  }

  /** Sends a request through a node. `mode` is a read's consistency, and null for a write. */
  private request(
    via: NodeId,
    text: string,
    work: (table: S3Node) => Task<S3Reply>,
    mode: Consistency | null = null,
  ): SimS3Request {
    const { cluster, served } = this;
    return this.operate(via, text, function* (table) {
      if (cluster.nodeAt(via)?.isServing === false) return CONNECTION_REFUSED;
      served.set(via, (served.get(via) ?? 0) + 1);
      if (!table.deps.isGateOpen())
        return failedReply(
          "UNAVAILABLE",
          `503: ${via} has no leader or is catching up, so it does not serve S3`,
        );
      // Nodes here default to local reads, which a write must ignore.
      yield* awaitFreshness(table.deps, {
        isRead: mode !== null,
        mode: mode ?? "local",
        minVersion: 0,
      });
      const { mover } = simHostOf(table).lane;
      mover.transferCount++;
      try {
        return yield* work(table);
      } finally {
        mover.transferCount--;
      }
    });
  }

  private *copying(
    table: S3Node,
    origin: S3Clients,
    from: string,
    key: string,
    to: number | ObjectWrite,
  ): Task<S3Reply> {
    const { deps } = table;
    const [number, write] = typeof to === "number" ? [to, null] : [null, to];
    const version = deps.read(
      (rows) => findVersion(rows, bucketOf(rows, origin.bucket), from, null)?.version,
    );
    if (version === undefined) return NO_SUCH_KEY;
    if (version.encryption !== null) return failedReply("FAILED", `400 the source is ${ENCRYPTED}`);
    if (number !== null && isInline(version))
      return failedReply("FAILED", "400 a part cannot share inline data");
    const [first] = deps.read((rows) => readManifestParts(rows, version)) ?? [];
    const { etag, size, chunk: id } = number === null ? version : (first ?? version);
    if (write !== null) write.content = etag;
    const source = {
      bucket: origin.bucket,
      key: from,
      versionId: null,
      stamp: version.stamp,
      isShared: true,
      keepsTags: true,
    };
    const named = {
      ...bucketRef(table, this.bucket),
      key,
      ...NO_ATTRIBUTES,
      etag,
      source,
      isReduced: isReducedBucket(table, this.bucket),
    };
    const upload = this.uploads.get(key) ?? 0;
    const done = yield* table.commit(
      number === null
        ? { kind: "put", ...named, chunk: null, ifMatch: null, ifNoneMatch: null }
        : {
            kind: "part",
            ...named,
            upload,
            number,
            chunk: id === null ? null : { id, size, holders: [] },
          },
    );
    if (done.error === "") {
      origin.histories.copied(from, version.stamp, done.stamp);
      if (write !== null) this.written(write, key, done);
    }
    return commitReply(
      done,
      `200 etag ${etag}, committed in Paxos version ${versionOf(done.stamp)}`,
    );
  }

  private *store(
    table: S3Node,
    size: number,
    { cut = null, isReduced = false, isLengthKnown = true, inlineBytesMax = 0 }: Sending,
    command: (etag: string, data: Data) => S3Command,
    stored: (done: CommitResult) => void,
  ): Task<S3Reply> {
    const etag = `w${this.bodies.size + 1}`;
    const body = nextBytes(prng(this.bodies.size), size);
    this.bodies.set(etag, cut === null ? body : null);
    const digests = isAuditedBucket(table, this.bucket)
      ? [{ size, sha256: auditHash(body) }]
      : null;
    const pending = table.beginWrite();
    try {
      const inline = size > 0 && size <= inlineBytesMax ? body : null;
      const sent = body.subarray(0, inline === null ? (cut ?? size) : 0);
      const chunk =
        sent.length === 0
          ? null
          : yield* writeObjectData(table, pending, sent, sent.length === size, this.chunkIds, {
              size: isLengthKnown ? size : 0,
              isReduced,
            });
      if (cut !== null) return `hung up after ${cut} of ${size} bytes`;
      const done = yield* pending.commit(chunk, () =>
        command(etag, { chunk, shards: chunk?.shards ?? [], inline, digests }),
      );
      if (done.error === "") stored(done);
      if (done.error === "" && table.deps.read(({ version }) => version) < versionOf(done.stamp))
        this.first.violation ??= `S-own ${table.deps.self} answered before its replica had the write`;
      return commitReply(
        done,
        `200 etag ${etag}, committed in Paxos version ${versionOf(done.stamp)}`,
      );
    } finally {
      pending.close();
    }
  }

  private *completing(
    table: S3Node,
    key: string,
    upload: number,
    write: ObjectWrite,
  ): Task<S3Reply> {
    const { deps } = table;
    const parts = deps.read((rows) =>
      Array.from(rows.scan(rowKeys.partsOf(upload)), ({ value }) => partRow.decode(value)),
    );
    if (parts.length === 0) return failedReply("FAILED", "400 no parts");
    const etag = parts
      .map((part) => part.etag)
      .join("+")
      .slice(0, 64);
    write.content = etag;
    this.bodies.set(
      etag,
      joinBytes(parts.map((part) => this.bodies.get(part.etag) ?? new Uint8Array())),
    );
    const named = {
      ...bucketRef(table, this.bucket),
      key,
      upload,
      ifMatch: null,
      ifNoneMatch: null,
    };
    const digestOf = ({ size, etag }: S3Part): Digest => ({
      size,
      sha256: auditHash(this.bodies.get(etag) ?? ""),
    });
    const digests = isAuditedBucket(table, this.bucket) ? parts.map(digestOf) : null;
    const done = yield* table.commit({
      kind: "complete",
      ...named,
      parts: PartList.of(parts),
      etag,
      checksum: null,
      digests,
      agreedMs: null,
    });
    if (done.error === "") this.written(write, key, done);
    return commitReply(
      done,
      `200 etag ${etag}, committed in Paxos version ${versionOf(done.stamp)}`,
    );
  }

  private *getting(table: S3Node, key: string, before: KeyHistory | null): Task<S3Reply> {
    const { deps } = table;
    const { version, parts, inline } = deps.read((rows) => {
      const version = findVersion(rows, bucketOf(rows, this.bucket), key, null)?.version;
      return {
        version,
        parts: version && readManifestParts(rows, version),
        inline: version && inlineDataOf(rows, version),
      };
    });
    if (version === undefined) {
      const now = this.histories.of(key);
      const mayBeDeleted = before?.isDeleted || now.openDeletes > 0 || now.stamp !== before?.stamp;
      if (!mayBeDeleted) this.first.violation ??= `S-order ${key} is missing at ${deps.self}`;
      return NO_SUCH_KEY;
    }
    const { etag, stamp, size, encryption } = version;
    if (stamp < (before?.stamp ?? 0))
      this.first.violation ??= `S-order ${deps.self} returned ${key} of stamp ${stampText(stamp)}, which was replaced`;
    const body = this.bodies.get(etag);
    if (body === null) this.first.violation ??= `S-cut ${key} shows ${etag}, whose client hung up`;
    // An object that no simulated client wrote may be large, so only its hash is kept.
    const hasher = new Bun.SHA256().update(inline ?? "");
    let readBytes = inline?.length ?? 0;
    try {
      yield* withMover(table, size, function* (mover) {
        const spans = chunkSpans(parts ?? [version], 0, size);
        const reader = mover.openReader(encryption === null ? spans : spans.map(ciphertextSpan));
        for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next()) {
          hasher.update(piece);
          readBytes += piece.length;
        }
      });
    } catch (error) {
      if (readBytes === 0 || !(error instanceof EngineError)) throw error;
      return failedReply("UNAVAILABLE", `connection reset after ${readBytes} of ${size} bytes`);
    }
    if (encryption !== null) return `200 etag ${etag}, ${size} bytes, ${ENCRYPTED}`;
    const hash = hasher.digest("hex");
    if (body === undefined)
      return `200 etag ${etag}, ${size} bytes with SHA-256 ${hash.slice(0, 16)}…`;
    if (body !== null && hash !== Bun.SHA256.hash(body, "hex"))
      this.first.violation ??= `S-bytes ${deps.self} returned other bytes than ${etag} of ${key}`;
    return `200 etag ${etag}, ${size} bytes`;
  }
}
