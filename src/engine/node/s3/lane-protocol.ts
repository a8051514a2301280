/**
 * The calls about S3 clients between the main thread (`lanes.ts`) and a worker thread (`lane.ts`). A
 * worker numbers its requests, and all calls about a request carry that number.
 */

import type { ListedWait } from "../../base/waits.ts";
import type { Future, Task } from "../../host/task.ts";
import type { IoByteCounts } from "../../s3/chunks/lane.ts";
import type { NewChunk } from "../../s3/chunks/transfer/writer.ts";
import { S3Error, type S3ErrorData } from "../../s3/protocol/errors.ts";
import type {
  IngestedBody,
  IngestPlan,
  LaneJobs,
  ReadPlan,
  ResponseHead,
  SourcePlan,
  XmlList,
  XmlListRoot,
} from "../../s3/protocol/plans.ts";
import type { GatewayPort } from "../../s3/protocol/request.ts";
import type { SharedBacklog } from "./backlog.ts";
import type { S3Client } from "./server.ts";

/** A value or an `S3Error`, as sent between threads, where only an `EngineError` can be thrown. */
export type S3Outcome<T> = { readonly value: T } | { readonly refusal: S3ErrorData };

export const wrapS3Outcome = <T>(work: Promise<T>): Promise<S3Outcome<T>> =>
  work.then(
    (value) => ({ value }),
    (error: unknown) =>
      error instanceof S3Error
        ? { refusal: [error.code, error.message, error.extras] }
        : Promise.reject(error),
  );

export function* unwrapS3Outcome<T>(call: Future<S3Outcome<T>>): Task<T> {
  const outcome = yield* call;
  if ("refusal" in outcome) throw new S3Error(...outcome.refusal);
  return outcome.value;
}

/** A request's head as a tuple. It is sent as JSON, at a third of the cost of cloning an object. */
export type PackedRequestHead = readonly [
  method: string,
  target: string,
  address: string,
  tlsVersion: number | null,
  headers: readonly (readonly [string, string])[],
  port: GatewayPort,
];

export type S3MainCalls = {
  /**
   * Passes an S3 request to the main thread, with its body if that is small and complete. The main
   * thread replies by calling `respond` or `download`.
   */
  request(request: number, head: string, body: Uint8Array | null): Promise<void>;
  gone(request: number): void;
  /** Reports that a download has ended. */
  ended(request: number): void;
  /** Reports that a download ended in a reset, or that a request hit a bug. */
  failed(text: string, isBug: boolean): void;
};

export type S3LaneCalls = Omit<LaneJobs, "parseList"> & {
  parseList(root: XmlListRoot, body: Uint8Array): Promise<S3Outcome<XmlList | string>>;
  /** Lets the worker serve clients. It is the first call. */
  openClients(backlog: SharedBacklog): void;
  /** Starts the chunk store. It must be called before any job. */
  openChunks(traffic: IoByteCounts): void;
  closeChunks(): void;
  waits(): ListedWait[];
  /** Serves a client. Resolves to null when it disconnects, or to the client if it returns to the main thread. */
  serve(client: S3Client): Promise<S3Client | null>;
  /** Closes the worker's client connections. Requests in progress get `graceMs` to finish. */
  closeClients(graceMs: number): Promise<void>;
  read(request: number, offset: number): Promise<S3Outcome<Uint8Array | null>>;
  store(
    request: number,
    source: SourcePlan,
    plan: IngestPlan,
    chunk: NewChunk,
  ): Promise<S3Outcome<IngestedBody>>;
  sendAhead(request: number, head: ResponseHead, text: string): void;
  /** Sends the response to a client's request. `head` is a `ResponseHead` as JSON. */
  respond(request: number, head: string, body?: string | Uint8Array): void;
  download(request: number, head: string, plan: ReadPlan): Promise<S3Outcome<void>>;
};
