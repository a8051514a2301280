/**
 * The object data jobs that a worker thread runs for the gateway (docs/design/lanes.md). A job is
 * described by plain data, so none of an object's bytes pass through the main thread.
 */
import { joinBytes } from "../../../base/bytes.ts";
import { forEachTask, toPromise } from "../../../host/task.ts";
import { PieceHasher } from "../../audit/record.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import type { ChunkSpan } from "../../chunks/transfer/reader.ts";
import type { NewChunk } from "../../chunks/transfer/writer.ts";
import type { Digest } from "../../metadata/schema.ts";
import { formFileSource, MultipartForm } from "../body/form.ts";
import { type BodySource, Payload, pipeAndHash } from "../body/payload.ts";
import { S3Error } from "../errors.ts";
import type { S3Request } from "../request.ts";
import { BodyIngest, type DataPath } from "./intake.ts";
import { openDataStream, type PieceReader } from "./outflow.ts";
import type { IngestedBody, IngestPlan, ReadPlan, SourcePlan } from "./plans.ts";

/** Spans that `readRawSpans` reads at the same time. */
const SPAN_WIDTH = 8;

type Client = Pick<S3Request, "read" | "isGone">;

export async function storeBody(
  path: DataPath,
  client: Client,
  source: SourcePlan,
  plan: IngestPlan,
  chunk: NewChunk,
): Promise<IngestedBody> {
  const intake = new BodyIngest(path, plan, async () => chunk);
  const end = path.transfers.begin();
  let release = (): void => {};
  try {
    const digested = await intake.read(sourceOf(path, client, source));
    release = await path.transfers.takeWrite();
    return await intake.finish(digested);
  } finally {
    intake.abandon();
    release();
    end();
  }
}

function sourceOf(path: DataPath, client: Client, plan: SourcePlan): BodySource {
  if (plan.kind === "object")
    return copyOf(openDataStream(path, plan.read), plan.bytesMax, () => client.isGone());
  const request = { headers: plan.headers, read: (offset: number) => client.read(offset) };
  return plan.kind === "body"
    ? new Payload(request, plan.options)
    : formFileSource(new MultipartForm(request, plan), plan.checks);
}

/** Wraps the data of a copy as a source, which fails once the client has disconnected. */
function copyOf(next: PieceReader, bytesMax: number, isGone: () => boolean): BodySource {
  const read = (): Promise<Uint8Array | null> => {
    if (isGone()) throw new S3Error("RequestTimeout", "The client closed the connection.");
    return next();
  };
  return {
    algorithm: null,
    plan: () => null,
    pipe: (sink, used) => pipeAndHash(read, sink, used, bytesMax),
  };
}

/** Hashes a stream in pieces of these sizes, or as a whole if `sizes` is empty. */
export async function hashStream(next: PieceReader, sizes: readonly number[]): Promise<Digest[]> {
  const hasher = new PieceHasher(sizes);
  for (let piece = await next(); piece !== null; piece = await next()) hasher.update(piece);
  return hasher.finish();
}

export async function hashSpans(
  path: DataPath,
  plan: ReadPlan,
  sizes: readonly number[],
): Promise<Digest[]> {
  const end = path.transfers.begin();
  return hashStream(openDataStream(path, plan), sizes).finally(end);
}

/** Reads ranges of chunks into one buffer, without decrypting them. */
export async function readRawSpans(
  mover: ChunkMover,
  spans: readonly ChunkSpan[],
): Promise<Uint8Array> {
  const reads = spans.map((span) => ({ span, pieces: [] as Uint8Array[] }));
  await toPromise(
    forEachTask(reads, SPAN_WIDTH, function* ({ span, pieces }) {
      const reader = mover.openReader([span]);
      for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next())
        pieces.push(piece);
    }),
  );
  return joinBytes(reads.flatMap(({ pieces }) => pieces));
}
