/**
 * The client of a named subscription to a bucket's changes (docs/design/changes.md).
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { WATERMARK_HEADER } from "../../s3/metadata/feed/copies.ts";
import type { NumberedChange } from "../../s3/metadata/feed/read.ts";
import { FAILURE_LENGTH_MAX, type Subscriber } from "../../s3/metadata/feed/schema.ts";
import { HttpRefusal, rejectHtmlBody } from "../retry.ts";
import type { S3Client, S3ClientRequest } from "../s3.ts";

/** Below the minute after which proxies commonly end a silent request. */
const WAIT_S = 20;

type Query = Readonly<Record<string, string | null>>;
type CopyPurpose = NonNullable<Subscriber["copy"]>;

export type FeedChange = Pick<
  NumberedChange,
  "key" | "etag" | "timeMs" | "replaced" | "replacedMs"
> & {
  readonly via: readonly string[];
  /** The position just before it. */
  readonly position?: string;
  /** A node of 0.10.0 does not tell it. */
  readonly stamp?: number;
};

/** The refused keys of a comparison: their number, the first, and the position after that comparison. */
export type LeftKeys = { readonly count: number; readonly key: string; readonly position: string };

export type ChangePage = {
  readonly changes: readonly FeedChange[];
  /** Changes are missing, so everything must be compared. */
  readonly hasGap: boolean;
  /** The position after this page. */
  readonly position: string;
  /** The number of changes after this page. */
  readonly remaining: number;
  /** The stored cursor, and what the subscription is for. */
  readonly stored: string;
  readonly copy?: CopyPurpose;
  /** No process runs the copy. */
  readonly hasStopped?: boolean;
};

export const hasS3Code = (error: unknown, ...codes: readonly string[]): boolean =>
  error instanceof HttpRefusal && codes.includes(error.answer.s3Code ?? "");

const pageIn = (body: Uint8Array): ChangePage => JSON.parse(fromUtf8(rejectHtmlBody(body)));

export class Subscription {
  readonly name: string;
  private readonly client: S3Client;
  private readonly bucket: string;
  /** Set once this process has taken the subscription. */
  private reader: string | null = null;

  constructor(client: S3Client, bucket: string, name: string) {
    this.client = client;
    this.bucket = bucket;
    this.name = name;
  }

  /** Creates the subscription, or takes it over from an earlier process. */
  async take(purpose: CopyPurpose): Promise<void> {
    await this.send("PUT", purpose);
    this.reader = purpose.reader;
  }

  /** The page at the stored cursor, or null if there is no such subscription. */
  async peek(): Promise<ChangePage | null> {
    try {
      return pageIn(await this.send("GET", { reader: null }));
    } catch (error) {
      if (hasS3Code(error, "NoSuchSubscription")) return null;
      throw error;
    }
  }

  /** Waits a while for the changes after `from`, or after the stored cursor. */
  async read(from: string | null): Promise<ChangePage> {
    const query = { wait: String(WAIT_S), from };
    return pageIn(await this.send("GET", query, 1_000 * WAIT_S));
  }

  /** Whether a skip has moved the stored cursor past `position`. The copy has read up to `reached`. */
  async isSkipped(position: string, reached: string | null): Promise<boolean> {
    const { stored } = pageIn(await this.send("GET", { from: reached }));
    const [[id, seq], [storedId, storedSeq]] = [position.split("-"), stored.split("-")];
    return storedId === id && Number(storedSeq) > Number(seq);
  }

  /** Stores the cursor, unless `position` is null, and the reason why it is held up. Returns its watermark, if it has one. */
  async acknowledge(
    position: string | null,
    failure: string,
    left: LeftKeys | null,
  ): Promise<number | null> {
    const request = this.requestOf("POST", {
      position,
      failure: failure.slice(0, FAILURE_LENGTH_MAX).toWellFormed(),
      ...(left && { left: String(left.count), key: left.key, "skip-to": left.position }),
    });
    const watermark = (await this.client.headersOf(request))[WATERMARK_HEADER];
    return watermark === undefined ? null : Number(watermark);
  }

  async delete(): Promise<void> {
    await this.send("DELETE", {});
  }

  private send(method: string, given: Query, workMs = 0): Promise<Uint8Array> {
    return this.client.bytes({ ...this.requestOf(method, given), workMs });
  }

  private requestOf(method: string, given: Query): S3ClientRequest {
    const all = { "cairn-subscription": this.name, reader: this.reader, ...given };
    // A gateway refuses an unknown parameter without a value.
    const query = Object.fromEntries(
      Object.entries(all).flatMap(([name, value]) => (value ? [[name, value]] : [])),
    );
    return { method, path: this.bucket, query };
  }
}
