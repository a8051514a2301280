/**
 * Reads one state of an object in any S3 store, and checks data against the object's own digest. Without
 * a usable digest, as under a key of a KMS, the check is that two readings agree.
 */
import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { EngineError } from "../../base/errors.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { checksumHeaderOf, hasherOf, loadChecksums } from "../../s3/protocol/checksums.ts";
import { PART_COUNT_MAX, type UploadTarget } from "../multipart.ts";
import { OtherStore, unlessRefused } from "../other-store.ts";
import { HttpRefusal, isTransient, type RetryPolicy, withRetries } from "../retry.ts";
import { type S3Client, type S3ClientRequest, versionQuery } from "../s3.ts";
import {
  DamageError,
  ENCRYPTION,
  matchesEtag,
  PartHasher,
  partCountOf,
  WITH_CHECKSUM,
} from "./digests.ts";

/** S3's lower limit for each part but the last. */
const PART_BYTES_MIN = 5 * 1_024 * 1_024;
const PARALLEL_HEAD_COUNT = 4;
const CRCS = ["CRC32", "CRC32C", "CRC64NVME"] as const;

let loadingChecksums: Promise<void> | undefined;

export type RemoteObject = {
  readonly client: S3Client;
  readonly path: string;
  readonly versionId?: string | undefined;
  /** A read fails with status 412 unless the object has this ETag. */
  readonly etag?: string;
};

/** Bytes `[from, to)`. */
export type ByteRange = { readonly from: number; readonly to: number };
type Reading = Pick<UploadTarget, "signal" | "retry">;

/** A version is read without a condition, which SeaweedFS would test against the newest version. */
function readRequest({ path, versionId, etag }: RemoteObject): S3ClientRequest {
  const headers = versionId !== undefined || !etag ? {} : { "if-match": etag };
  return { method: "GET", path, query: versionQuery(versionId), headers };
}

/** Reads an object, and fails with status 412 if it has changed. Of the versions, only "null" can. */
export async function readUnchanged(
  object: RemoteObject,
  more: Partial<S3ClientRequest>,
): Promise<IncomingMessage> {
  const request = readRequest(object);
  const headers = { ...request.headers, ...more.headers };
  const response = await object.client.send({ ...request, ...more, headers });
  const { path, versionId, etag } = object;
  if (versionId !== "null" || !etag || response.headers.etag === etag) return response;
  response.destroy();
  const message = `${JSON.stringify(path)}: it has changed`;
  throw new HttpRefusal({ code: "S3_CONFLICT", message }, { status: 412 });
}

export class SourceObject {
  readonly head: IncomingHttpHeaders;
  readonly size: number;
  readonly etag: string;
  private readonly object: RemoteObject;
  private readonly reading: Reading;
  /** The response that brought the head, until its body is read or dropped. */
  private unread: IncomingMessage | null;

  private constructor(object: RemoteObject, reading: Reading, response: IncomingMessage) {
    this.head = response.headers;
    this.size = Number(this.head["content-length"]);
    this.etag = this.head.etag ?? "";
    this.object = { ...object, etag: this.etag };
    this.reading = reading;
    this.unread = response;
  }

  static async open(object: RemoteObject, reading: Reading): Promise<SourceObject> {
    const more = { signal: reading.signal, headers: WITH_CHECKSUM };
    const get = (): Promise<IncomingMessage> => readUnchanged(object, more);
    return new SourceObject(object, reading, await withRetries(reading.retry, get));
  }

  /** Drops the first response. Later reads send their own requests. */
  close(): void {
    this.unread?.destroy();
    this.unread = null;
  }

  partSizes(): Promise<number[] | null> {
    return partSizesOf({ ...this.object, etag: this.etag }, this.size, this.reading.retry);
  }

  /** Yields a range, unchecked. With a retry policy, a body that breaks off goes on where it stopped. */
  async *read({ from, to }: ByteRange): AsyncGenerator<Uint8Array> {
    const { retry, signal } = this.reading;
    // An empty last part has no range.
    if (from === to && from > 0) return;
    for (let at = from; ;) {
      const begun = await withRetries(retry, async () => {
        const rest = this.object.client.pieces(await this.get({ from: at, to }));
        return { first: await rest.next(), rest };
      });
      try {
        for (let next = begun.first; !next.done; next = await begun.rest.next()) {
          signal.throwIfAborted();
          at += next.value.length;
          yield next.value;
        }
        return;
      } catch (error) {
        if (retry === undefined || !(error instanceof EngineError && isTransient(error)))
          throw error;
        if (at === to) return;
      } finally {
        await begun.rest.return(undefined);
      }
    }
  }

  /** Reads a range, and returns the MD5 of each of its parts. */
  async md5sOf(range: ByteRange, sizes: readonly number[] = []): Promise<string[]> {
    const hasher = new PartHasher(sizes);
    for await (const piece of this.read(range)) hasher.update(piece);
    return hasher.finish();
  }

  /** Throws if the ETag is a digest of the object's own parts, and `md5s`, which are theirs, give another. */
  mustMatch(md5s: readonly string[]): void {
    // Other stores may have random ETags for what they encrypt, and old MinIOs have some that end in -1.
    const isDigest =
      !(this.object.client instanceof OtherStore) ||
      (this.head[ENCRYPTION] === undefined && /^"?[\da-f]{32}(-(?!1\b)\d+)?"?$/i.test(this.etag));
    if (isDigest && !matchesEtag(md5s, this.etag))
      throw new DamageError(this.object.path, `what was read does not have the ETag ${this.etag}`);
  }

  /** Yields the whole object. The last piece comes only after all of them have passed the check. */
  async *readChecked(): AsyncGenerator<Uint8Array> {
    const check = (await this.crcCheck()) ?? (await this.etagCheck());
    let held: Uint8Array | null = null;
    for await (const piece of this.read({ from: 0, to: this.size })) {
      check.update(piece);
      if (held !== null) yield held;
      held = piece;
    }
    await check.finish();
    if (held !== null) yield held;
  }

  /** A CRC of the whole object, if it has one, costs less than an MD5. */
  private async crcCheck(): Promise<Check | null> {
    const name = CRCS.find((each) => checksumHeaderOf(each) in this.head);
    const type = this.head[checksumHeaderOf("type")];
    // Some stores do not mark the checksum of checksums that a multipart object has.
    if (name === undefined || (partCountOf(this.etag) > 0 && type !== "FULL_OBJECT")) return null;
    if (name !== "CRC32") {
      loadingChecksums ??= loadChecksums();
      await loadingChecksums;
    }
    const [stored, hasher] = [this.head[checksumHeaderOf(name)], hasherOf(name)];
    return {
      update: (piece) => hasher.update(piece),
      finish: async () => {
        if (hasher.digest().toBase64() !== stored)
          throw new DamageError(
            this.object.path,
            `what was read does not have the ${name} ${stored}`,
          );
      },
    };
  }

  private async etagCheck(): Promise<Check> {
    const sizes = partCountOf(this.etag) === 0 ? [this.size] : await this.partSizes();
    const hasher = new PartHasher(sizes ?? []);
    return {
      update: (piece) => hasher.update(piece),
      finish: async () => {
        const md5s = hasher.finish();
        if (matchesEtag(md5s, this.etag)) return;
        if (sizes !== null) this.mustMatch(md5s);
        const again = await this.md5sOf({ from: 0, to: this.size }, sizes ?? []);
        if (again.join() !== md5s.join())
          throw new DamageError(this.object.path, "two readings of it differ");
      },
    };
  }

  private async get({ from, to }: ByteRange): Promise<IncomingMessage> {
    const { signal } = this.reading;
    signal.throwIfAborted();
    const { unread } = this;
    const isWhole = from === 0 && Object.is(to, this.size);
    if (isWhole && unread !== null) {
      this.unread = null;
      return unread;
    }
    const headers = isWhole ? {} : { range: `bytes=${from}-${to - 1}` };
    const response = await readUnchanged(this.object, { headers, signal });
    const given = Number(response.headers["content-length"]);
    if (Object.is(given, to - from)) return response;
    response.destroy();
    const what = `the source sent ${given} bytes, not ${to - from}`;
    throw new EngineError("FAILED", `${JSON.stringify(this.object.path)}: ${what}`);
  }
}

type Check = { update(piece: Uint8Array): void; finish(): Promise<void> };

/** The sizes of an object's parts. Null if it was sent whole, or if the store does not tell them. */
export async function partSizesOf(
  object: RemoteObject & { readonly etag: string },
  size: number,
  retry: RetryPolicy | undefined,
): Promise<number[] | null> {
  const count = partCountOf(object.etag);
  if (count === 0 || count > PART_COUNT_MAX) return null;
  if (count === 1) return [size];
  const sizeOf = async (method: string, number: number): Promise<number> => {
    const request = readRequest(object);
    const query = { ...request.query, partNumber: String(number) };
    const ask = () => unlessRefused(object.client.send({ ...request, method, query }));
    const response = await withRetries(retry, ask);
    if (method === "HEAD") response?.resume();
    else response?.destroy();
    return Number(response?.headers["content-length"]);
  };
  // SeaweedFS tells a part's size only to a GET.
  const headed = await sizeOf("HEAD", 1);
  const method = headed < size ? "HEAD" : "GET";
  const first = method === "HEAD" ? headed : await sizeOf(method, 1);
  if (!(first < size)) return null;
  const numbers = Array.from({ length: count - 1 }, (_, at) => at + 2);
  const others = mapInOrder(numbers, PARALLEL_HEAD_COUNT, (number) => sizeOf(method, number));
  const sizes = [first, ...(await Array.fromAsync(others))];
  const isUsable = sizes.slice(0, -1).every((each) => each >= PART_BYTES_MIN);
  return isUsable && sizes.reduce((sum, each) => sum + each) === size ? sizes : null;
}

/** The ranges of parts with these sizes. */
export function rangesOf(sizes: readonly number[]): ByteRange[] {
  let to = 0;
  return sizes.map((length) => {
    to += length;
    return { from: to - length, to };
  });
}

/** Divides `size` into parts of at least `partBytesMin`, but for the last. */
export function evenSizes(size: number, partBytesMin: number): number[] {
  const partBytes = Math.max(partBytesMin, Math.ceil(size / PART_COUNT_MAX));
  const length = Math.max(1, Math.ceil(size / partBytes));
  return Array.from({ length }, (_, at) => Math.min(partBytes, size - at * partBytes));
}
