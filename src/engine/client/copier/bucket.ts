/**
 * The objects below a prefix as a side of a copy. A large or piped upload becomes a multipart upload.
 */

import type { IncomingHttpHeaders } from "node:http";
import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { sizeText } from "../../base/text.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { BODY_BYTES_MAX, OBJECT_BYTES_MAX } from "../../s3/api/call.ts";
import { isStoredHeader } from "../../s3/api/objects/attributes.ts";
import { PART_COUNT_MAX, type PartQuery, type UploadTarget, uploadInParts } from "../multipart.ts";
import { OtherStore } from "../other-store.ts";
import { type RetryPolicy, withRetries } from "../retry.ts";
import { type S3Client, type S3ClientRequest, versionQuery } from "../s3.ts";
import { md5Of, putWithMd5 } from "./digests.ts";
import type { NameFilter } from "./filter.ts";
import { listVersions } from "./listing.ts";
import { copyBetweenStores } from "./remote-copy.ts";
import { copyObject, ENCRYPTION, storedHeadersOf } from "./server-copy.ts";
import type { Content, Entry, Removal, Side, Written } from "./side.ts";
import { type ByteRange, evenSizes, partSizesOf, rangesOf, SourceObject } from "./source-object.ts";

const PART_BYTES_MIN = 16 * 1_024 * 1_024;
const PARALLEL_PART_COUNT = 4;
/**
 * Without these headers, an upload in parts gets a CRC64, which costs the node and each download many
 * times as much. Other stores would then demand a checksum with each part.
 */
const WHOLE_CRC32 = { "x-amz-checksum-algorithm": "CRC32", "x-amz-checksum-type": "FULL_OBJECT" };
const UNKNOWN_TYPE = "application/octet-stream";

/** `prefix` is empty or ends in a slash. */
export type BucketPrefix = { readonly bucket: string; readonly prefix: string };

export type BucketOptions = {
  readonly signal: AbortSignal;
  /** The version to read instead of the newest. */
  readonly versionId?: string | undefined;
  /** The headers of each object that is written. */
  readonly headers?: UploadTarget["headers"];
  /** An upload without a Content-Type gets the one of its name's extension. */
  readonly guessesType?: boolean;
  /** A write fails if its key exists. */
  readonly ifAbsent?: boolean;
  /** A prefix without keys is listed as empty. Otherwise it is an error, like a missing directory. */
  readonly mayBeMissing?: boolean;
  /** The policy for each request. */
  readonly retry?: RetryPolicy;
};

export class BucketSide implements Side {
  private readonly client: S3Client;
  private readonly folder: BucketPrefix;
  private readonly options: BucketOptions;

  constructor(client: S3Client, folder: BucketPrefix, options: BucketOptions) {
    this.client = client;
    this.folder = folder;
    this.options = options;
  }

  /** A name as results show it: `BUCKET/KEY`, or the URL of an object in another store. */
  shownPathOf(name: string): string {
    return this.placeOf(name).replace(/^s3:\/\//, "");
  }

  private pathOf(name: string): string {
    return `${this.folder.bucket}/${this.folder.prefix}${name}`;
  }

  placeOf(name: string): string {
    return `${this.client instanceof OtherStore ? this.client.url : "s3:/"}/${this.pathOf(name)}`;
  }

  async *list(filter: NameFilter): AsyncGenerator<Entry> {
    const { bucket, prefix } = this.folder;
    let isMissing = prefix !== "" && this.options.mayBeMissing !== true;
    const listing = { client: this.client, bucket, hasVersions: false, retry: this.options.retry };
    for await (const { key, size, etag, modifiedMs } of listVersions(listing, prefix)) {
      isMissing = false;
      const name = key.slice(prefix.length);
      if (filter.accepts(name)) yield { name, size, stamp: etag, modifiedMs };
    }
    if (isMissing) throw new EngineError("NOT_FOUND", `no key begins with ${this.placeOf("")}`);
  }

  private headOf(name: string): Promise<IncomingHttpHeaders> {
    const query = versionQuery(this.options.versionId);
    const request = { method: "HEAD", path: this.pathOf(name), query };
    return withRetries(this.options.retry, () => this.client.headersOf(request));
  }

  async lacksAttributes(source: Side, name: string): Promise<boolean> {
    if (!(source instanceof BucketSide)) return false;
    const [original, copy] = await Promise.all([source.headOf(name), this.headOf(name)]);
    const given = Object.entries(this.options.headers ?? {}).filter(([each]) =>
      isStoredHeader(each),
    );
    const wanted = { ...storedHeadersOf(original), ...Object.fromEntries(given) };
    const isExposed = original[ENCRYPTION] !== undefined && copy[ENCRYPTION] === undefined;
    return isExposed || !Bun.deepEquals(wanted, storedHeadersOf(copy));
  }

  async find(name: string): Promise<Entry | null> {
    try {
      const head = await this.headOf(name);
      return { name, size: Number(head["content-length"]), stamp: head.etag ?? "" };
    } catch (error) {
      if (error instanceof EngineError && error.code === "NOT_FOUND") return null;
      throw error;
    }
  }

  async open(name: string): Promise<Content> {
    const object = {
      client: this.client,
      path: this.pathOf(name),
      versionId: this.options.versionId,
    };
    const source = await SourceObject.open(object, this.options);
    const { size, etag: stamp } = source;
    return { size, stamp, pieces: source.readChecked(), close: () => source.close() };
  }

  async write(name: string, content: Content, onBytes: (count: number) => void): Promise<Written> {
    const { client } = this;
    const target = this.targetOf(name);
    const { path, conditions, retry } = target;
    const [type = UNKNOWN_TYPE] = this.options.guessesType ? Bun.file(path).type.split(";") : [];
    const headers = { ...(type !== UNKNOWN_TYPE && { "content-type": type }), ...target.headers };
    const checksum = client.isCairn ? WHOLE_CRC32 : {};
    const upload = { ...target, headers: { ...checksum, ...headers } };
    const { size: fileBytes, range } = content;
    if (range !== undefined && fileBytes !== null && fileBytes > PART_BYTES_MIN)
      return { size: fileBytes, etag: await this.writeFile(upload, fileBytes, range, onBytes) };
    let size = 0;
    const parts = partsOf(content);
    const first: Uint8Array = (await parts.next()).value;
    const second = await parts.next();
    const put = async (body: Uint8Array, more: Partial<S3ClientRequest>): Promise<string> => {
      const etag = await putWithMd5(client, { ...more, path, body }, Bun.MD5.hash(body, "hex"));
      size += body.length;
      onBytes(body.length);
      return etag;
    };
    async function* all(): AsyncGenerator<Uint8Array> {
      yield* [first, second.value];
      yield* parts;
    }
    const putPart = (body: Uint8Array, query: Record<string, string>): Promise<string> =>
      put(body, { query });
    const etag = second.done
      ? await withRetries(retry, () => put(first, { headers: { ...headers, ...conditions } }))
      : await uploadInParts(client, upload, all(), putPart, { parallelCount: PARALLEL_PART_COUNT });
    return { size, etag };
  }

  /** Uploads a large file. Each part is read twice, to hash it and to send it, so that none is held in memory. */
  private writeFile(
    upload: UploadTarget,
    size: number,
    range: NonNullable<Content["range"]>,
    onBytes: (count: number) => void,
  ): Promise<string> {
    const { client } = this;
    const { path } = upload;
    // Another store may take more, up to what the protocol allows.
    const bytesMax =
      client instanceof OtherStore ? PART_COUNT_MAX * BODY_BYTES_MAX : OBJECT_BYTES_MAX;
    if (size > bytesMax)
      throw new EngineError(
        "INPUT_TOO_LARGE",
        `${path}: the file has ${size} bytes, and an object at most ${bytesMax} (${sizeText(bytesMax)})`,
      );
    const send = async ({ from, to }: ByteRange, query: PartQuery): Promise<string> => {
      const md5 = await md5Of(range(from, to));
      const stream = { length: to - from, parts: range(from, to) };
      const etag = await putWithMd5(client, { path, query, stream }, md5);
      onBytes(to - from);
      return etag;
    };
    const parts = rangesOf(evenSizes(size, PART_BYTES_MIN));
    return uploadInParts(client, upload, parts, send, { parallelCount: PARALLEL_PART_COUNT });
  }

  copyFrom(
    source: Side,
    from: string,
    to: string,
    onBytes: (count: number) => void,
  ): ReturnType<typeof copyObject> | null {
    if (!(source instanceof BucketSide)) return null;
    const { client } = this;
    const [path, { versionId }, target] = [source.pathOf(from), source.options, this.targetOf(to)];
    return source.client === client
      ? copyObject(client, { ...target, source: path, versionId })
      : copyBetweenStores(
          { client: source.client, path, versionId },
          { ...target, client, onBytes },
        );
  }

  private targetOf(name: string): UploadTarget {
    const { headers = {}, ifAbsent, signal, retry } = this.options;
    const conditions = ifAbsent ? { "if-none-match": "*" } : {};
    return { path: this.pathOf(name), headers, conditions, signal, retry };
  }

  /** An empty stamp deletes the object whatever it holds. */
  async remove(entries: readonly Pick<Entry, "name" | "stamp">[]): Promise<Removal[]> {
    const { bucket: path, prefix } = this.folder;
    const objects = entries.map(({ name, stamp }) =>
      element("Object", leaf("Key", prefix + name), leaf("ETag", stamp || undefined)),
    );
    const body = element("Delete", ...objects);
    const headers = { "content-md5": Bun.MD5.hash(body, "base64") };
    const request = { method: "POST", path, query: { delete: "" }, headers, body };
    const result = await withRetries(this.options.retry, () =>
      this.client.xml(request, "DeleteResult"),
    );
    return [...result.all("Deleted"), ...result.all("Error")].map((each) => {
      const name = each.required("Key").slice(prefix.length);
      const why = `${this.placeOf(name)}: ${each.text("Code")}: ${each.text("Message")}`;
      return { name, error: each.name === "Error" ? new EngineError("FAILED", why) : null };
    });
  }

  async etagOf({ stamp }: Entry): Promise<string> {
    return stamp;
  }

  partSizesOf({ name, stamp, size }: Entry): Promise<number[] | null> {
    const object = { client: this.client, path: this.pathOf(name), etag: stamp };
    return partSizesOf(object, size, this.options.retry);
  }
}

/** Joins the pieces of a pipe or a small file into one or more parts. */
async function* partsOf({ pieces }: Content): AsyncGenerator<Uint8Array> {
  let held: Uint8Array[] = [];
  let length = 0;
  const joined = (): Uint8Array => (held.length === 1 && held[0]) || joinBytes(held);
  for await (const piece of pieces) {
    if (length >= PART_BYTES_MIN) {
      yield joined();
      [held, length] = [[], 0];
    }
    held.push(piece);
    length += piece.length;
  }
  yield joined();
}
