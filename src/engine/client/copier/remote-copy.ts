/**
 * Copies an object from one S3 store to another, with its headers, metadata, tags, locks and encryption.
 * The data streams through this process in the source's own parts, so that the copy gets the same ETag.
 * The target's digests of what it got are compared with that ETag. Only if they prove nothing is the
 * source read again, to be hashed here.
 */
import type { IncomingHttpHeaders } from "node:http";
import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { BODY_BYTES_MAX } from "../../s3/api/call.ts";
import { ALGORITHM_NAMES, checksumHeaderOf } from "../../s3/protocol/checksums.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/protocol/sigv4.ts";
import { type PartQuery, type SentPart, type UploadTarget, uploadInParts } from "../multipart.ts";
import { OtherStore } from "../other-store.ts";
import { HttpRefusal, isTransient, withRetries } from "../retry.ts";
import type { S3Client, S3ClientRequest } from "../s3.ts";
import { DamageError, ENCRYPTION, matchesEtag, md5In, partCountOf, putWithMd5 } from "./digests.ts";
import { privacyOf, storedHeadersOf, taggingOf } from "./server-copy.ts";
import type { Entry, Written } from "./side.ts";
import {
  type ByteRange,
  evenSizes,
  type RemoteObject,
  rangesOf,
  SourceObject,
} from "./source-object.ts";

export type { RemoteObject };

export const LOCK_MODE = "x-amz-object-lock-mode";
export const LOCK_UNTIL = "x-amz-object-lock-retain-until-date";
export const LEGAL_HOLD = "x-amz-object-lock-legal-hold";
export const TAG_COUNT = "x-amz-tagging-count";
/** A body up to this size is read whole, and a larger one is streamed. */
const HELD_BYTES_MAX = 1_024 * 1_024;
const USUAL_PART_BYTES = 64 * 1_024 * 1_024;
const PARALLEL_PART_COUNT = 4;

/** The codes by which AWS, Garage and MinIO refuse a body that does not match its digest. */
const DIGEST_CODES: readonly unknown[] = [
  "BadDigest",
  "InvalidDigest",
  "XAmzContentChecksumMismatch",
];

/** The targets that get each part's MD5 beforehand, as AWS demands under Object Lock. */
const wantsDigests = new WeakSet<S3Client>();

type Headers = UploadTarget["headers"];
type Addressing = Pick<S3ClientRequest, "headers" | "query">;

type Part = ByteRange & {
  /** The bytes that the progress has counted. */
  countedBytes: number;
  /** The MD5 of a reading that was only hashed, if there was one. */
  md5?: string;
  /** Whether the target has checked it against `md5`. */
  isChecked?: boolean;
};

export type RemoteTarget = UploadTarget & {
  readonly client: S3Client;
  onBytes(count: number): void;
  /** Runs before anything is written, with the source's response. */
  beforeWrite?(head: IncomingHttpHeaders): Promise<void>;
};

/** The headers of the locks that are in force, by the clock of the store that answered. */
export function activeLocksOf(head: IncomingHttpHeaders): Headers {
  const untilMs = Date.parse(String(head[LOCK_UNTIL]));
  const isRetained = untilMs > (Date.parse(head.date ?? "") || Date.now());
  return {
    ...(isRetained && {
      [LOCK_MODE]: String(head[LOCK_MODE]).toUpperCase(),
      [LOCK_UNTIL]: new Date(untilMs).toISOString(),
    }),
    ...(String(head[LEGAL_HOLD]).toUpperCase() === "ON" && { [LEGAL_HOLD]: "ON" }),
  };
}

/** Throws a `DamageError`, and commits nothing, if the data cannot be brought across intact. */
export async function copyBetweenStores(
  object: RemoteObject,
  target: RemoteTarget,
): Promise<Required<Written> & Pick<Entry, "stamp">> {
  const source = await SourceObject.open(object, target);
  const { head, size, etag: stamp } = source;
  const isWhole = partCountOf(stamp) === 0 && size <= BODY_BYTES_MAX;
  try {
    if (!isWhole) source.close();
    if (Number.isNaN(size))
      throw new EngineError("FAILED", `${object.path}: the source gives no size`);
    await target.beforeWrite?.(head);
    const hasTags = Number(head[TAG_COUNT]) > 0;
    const headers = {
      ...storedHeadersOf(head),
      ...activeLocksOf(head),
      ...privacyOf(head),
      ...(hasTags && { "x-amz-tagging": await withRetries(target.retry, () => taggingOf(object)) }),
      // A key of the source's KMS means nothing to the target, which uses one of its own.
      ...(head[ENCRYPTION] !== undefined && { [ENCRYPTION]: "AES256" }),
      ...(isWhole && checksumOf(head)),
      ...target.headers,
    };
    const transfer = new Transfer(source, { ...target, headers });
    return { size, stamp, etag: await (isWhole ? transfer.whole() : transfer.inParts()) };
  } finally {
    source.close();
  }
}

/** The source's checksum of the whole object, which the target checks and keeps. */
function checksumOf(head: IncomingHttpHeaders): Headers {
  const name = ALGORITHM_NAMES.map(checksumHeaderOf).find((each) => head[each] !== undefined);
  return name === undefined || head[name]?.includes("-") ? {} : { [name]: String(head[name]) };
}

/** The data of one object on its way. Each method returns the ETag that the target gives. */
class Transfer {
  private readonly source: SourceObject;
  private readonly target: RemoteTarget;

  constructor(source: SourceObject, target: RemoteTarget) {
    this.source = source;
    this.target = target;
  }

  async whole(): Promise<string> {
    const { source, target } = this;
    const part: Part = { from: 0, to: source.size, countedBytes: 0 };
    const headers = { ...target.headers, ...target.conditions };
    // If-Match may still hold after a write whose answer was lost, so only the caller can repeat that.
    const retry = "if-match" in target.conditions ? undefined : target.retry;
    const send = (md5: string): Promise<string> =>
      withRetries(retry, () => this.send(part, { headers }, md5));
    // Under a key of a KMS, the ETag only looks like an MD5.
    const claimed = (source.head[ENCRYPTION] ?? "AES256") === "AES256" ? md5In(source.etag) : null;
    try {
      if (claimed !== null) return await send(claimed);
    } catch (error) {
      if (!(error instanceof DamageError)) throw error;
    }
    const md5 = await this.hash(part);
    source.mustMatch([md5]);
    return send(md5);
  }

  async inParts(): Promise<string> {
    const { source, target } = this;
    const ownSizes = await source.partSizes();
    const ranges = rangesOf(ownSizes ?? evenSizes(source.size, USUAL_PART_BYTES));
    const parts = ranges.map((range): Part => ({ ...range, countedBytes: 0 }));
    const check = async (sent: readonly SentPart[]): Promise<readonly SentPart[]> => {
      const received = sent.map(({ etag }) => md5In(etag));
      if (matchesEtag(received, source.etag)) return sent;
      const md5s = await Array.fromAsync(
        mapInOrder(parts, PARALLEL_PART_COUNT, (part) => this.hash(part)),
      );
      if (ownSizes !== null) source.mustMatch(md5s);
      return Array.fromAsync(
        mapInOrder(parts.entries(), PARALLEL_PART_COUNT, ([at, part]) =>
          this.mended(part, sent[at] as SentPart),
        ),
      );
    };
    const options = { parallelCount: PARALLEL_PART_COUNT, check };
    const send = (part: Part, query: PartQuery): Promise<string> => this.sendPart(part, query);
    return uploadInParts(target.client, target, parts, send, options);
  }

  private async sendPart(part: Part, query: PartQuery): Promise<string> {
    const { client } = this.target;
    try {
      if (!wantsDigests.has(client)) return await this.send(part, { query }, null);
    } catch (error) {
      // A refusal that comes before the body's end may be seen only as a broken connection.
      if (client instanceof OtherStore) wantsDigests.add(client);
      const isRefused = error instanceof HttpRefusal && error.answer.status === 400;
      if (!wantsDigests.has(client) || !isRefused || isTransient(error)) throw error;
    }
    const etag = await this.send(part, { query }, await this.hash(part));
    part.isChecked = true;
    return etag;
  }

  /** Sends a part again, unless the target is known to have what a second reading gave. */
  private async mended(part: Part, sent: SentPart): Promise<SentPart> {
    const { client, retry } = this.target;
    const { query } = sent;
    const md5 = await this.hash(part);
    if (part.isChecked || md5In(sent.etag) === md5) return sent;
    const etag = await withRetries(retry, () => this.send(part, { query }, md5));
    // This target's ETags prove nothing, so its later parts would all be sent twice.
    if (md5In(etag) !== md5) wantsDigests.add(client);
    return { query, etag };
  }

  /** Reads a part only to hash it. No part is held in memory, since one may have 5 GiB. */
  private async hash(part: Part): Promise<string> {
    part.md5 ??= (await this.source.md5sOf(part)).join();
    return part.md5;
  }

  /** Reads a part and uploads it, once. The target takes it only with this MD5, if one is given. */
  private async send(part: Part, addressing: Addressing, md5: string | null): Promise<string> {
    const { client, path } = this.target;
    const [length, parts] = [part.to - part.from, this.counted(part)];
    const data =
      length > HELD_BYTES_MAX
        ? { stream: { length, parts } }
        : { body: joinBytes(await Array.fromAsync(parts)) };
    const request = { ...addressing, ...data, method: "PUT", path, payloadHash: UNSIGNED_PAYLOAD };
    if (md5 === null) return (await client.headersOf(request)).etag ?? "";
    return putWithMd5(client, request, md5).catch((error: unknown) => {
      if (!(error instanceof HttpRefusal && DIGEST_CODES.includes(error.answer.s3Code)))
        throw error;
      throw new DamageError(path, "the target did not get what the source has, and refused it");
    });
  }

  private async *counted(part: Part): AsyncGenerator<Uint8Array> {
    let sentBytes = 0;
    for await (const piece of this.source.read(part)) {
      yield piece;
      sentBytes += piece.length;
      this.target.onBytes(Math.max(0, sentBytes - part.countedBytes));
      part.countedBytes = Math.max(sentBytes, part.countedBytes);
    }
  }
}
