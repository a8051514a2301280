/**
 * The object data jobs that a worker thread runs for the gateway (docs/design/lanes.md). A job is
 * described by plain data, so none of an object's bytes pass through the main thread.
 */
import { joinBytes } from "../../../base/bytes.ts";
import { forEachTask, toPromise } from "../../../host/task.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import type { ChunkSpan } from "../../chunks/transfer/reader.ts";
import type { NewChunk } from "../../chunks/transfer/writer.ts";
import { PieceHasher } from "../../metadata/audit/record.ts";
import type { Digest } from "../../metadata/schema.ts";
import { S3Error, slowDown } from "../../protocol/errors.ts";
import type { IngestedBody, IngestPlan, ReadPlan, SourcePlan } from "../../protocol/plans.ts";
import type { S3Request } from "../../protocol/request.ts";
import { formFileSource, MultipartForm } from "../body/form.ts";
import { type BodySource, Payload, pipeAndHash } from "../body/payload.ts";
import { BodyIngest, type DataPath } from "./intake.ts";
import { Outflow, type PieceReader } from "./outflow.ts";
import type { Transfer, TransitBudget } from "./transit.ts";

/** Spans that `readRawSpans` reads at the same time. */
const SPAN_WIDTH = 8;

/** An upload holds up to this many blocks: those that it fills and sends, their copies for links, and a socket's read. */
const PLACE_BLOCKS = 8;
/** A slow upload holds the block that it fills, and the socket's read that wakes it. */
const SEAT_BLOCKS = 1.5;
/** A short upload holds one block, and its data this many times. */
const SHORT_UPLOAD_COPIES = 3;

/** The client of an upload, in the thread that has its connection. */
export type UploadClient = Pick<S3Request, "read" | "isGone"> & {
  /** The length of the body with any framing, or null if it was not announced. */
  readonly bodyBytes: number | null;
  /** The bytes that have arrived and are not read yet. */
  readonly unreadBytes: number;
  /** Whether a read waits for the client. */
  readonly isAwaited: boolean;
  /** Reports that the budget for data in transit counts this request from now on. */
  admitted(): void;
  /** Takes nothing more from the socket until the next `read`. */
  hold(): void;
  /** Frees the memory of the last piece that was read, unless other bytes share it. */
  recycle(piece: Uint8Array): void;
  /** Makes the pending read and all later ones throw this error. */
  refuse(error: S3Error): void;
};

export async function storeBody(
  path: DataPath,
  budget: TransitBudget,
  client: UploadClient,
  source: SourcePlan,
  plan: IngestPlan,
  chunk: NewChunk,
): Promise<IngestedBody> {
  const { blockBytes } = path.mover.deps.settings;
  const size = source.kind === "object" ? null : client.bodyBytes;
  const shortBytes = blockBytes + SHORT_UPLOAD_COPIES * (size ?? Number.POSITIVE_INFINITY);
  // An upload of shards fills a whole stripe where one of copies fills a block.
  const stripeBytes = ((chunk.coded?.shards[0]?.dataCount ?? 1) - 1) * blockBytes;
  const transfer = budget.begin({
    size,
    placeBytes: Math.min(PLACE_BLOCKS * blockBytes + stripeBytes, shortBytes),
    seatBytes: SEAT_BLOCKS * blockBytes + stripeBytes,
    canResume: false,
    evict: () => client.refuse(slowDown()),
  });
  using cleanUp = new DisposableStack();
  cleanUp.defer(() => budget.end(transfer));
  await takeTurn(budget, transfer, client, 0, 0);
  client.admitted();
  cleanUp.defer(path.transfers.begin());
  const intake = new BodyIngest(path, plan, async () => chunk);
  cleanUp.defer(() => intake.abandon());
  if (source.kind === "object") {
    const outflow = cleanUp.use(new Outflow(path, source.read));
    const next = async (): Promise<Uint8Array | null> => {
      await budget.proceed(transfer, 0, blockBytes);
      if (client.isGone()) throw new S3Error("RequestTimeout", "The client closed the connection.");
      return outflow.next();
    };
    return await intake.finish(await intake.read(copyOf(next, source.bytesMax)));
  }
  const request = { headers: source.headers, read: readerInTurns(budget, transfer, client) };
  const body =
    source.kind === "body"
      ? new Payload(request, source.options)
      : formFileSource(new MultipartForm(request, source), source.checks);
  return await intake.finish(await intake.read(body));
}

/** Waits until an upload may move data. Its client's further bytes stay in the kernel meanwhile. */
function takeTurn(
  budget: TransitBudget,
  transfer: Transfer,
  client: UploadClient,
  movedBytes: number,
  heldBytes: number,
): Promise<void> | null {
  const placed = budget.proceed(transfer, movedBytes, heldBytes);
  if (placed !== null) client.hold();
  return placed;
}

/** Returns a reader of the client's body that gives a piece only while the upload has a place. */
function readerInTurns(
  budget: TransitBudget,
  transfer: Transfer,
  client: UploadClient,
): S3Request["read"] {
  let piece: Uint8Array | null = null;
  return async (offset) => {
    if (piece !== null) client.recycle(piece);
    const reading = client.read(offset);
    if (client.isAwaited) budget.awaitClient(transfer);
    piece = await reading;
    const bytes = piece?.length ?? 0;
    const placed = takeTurn(budget, transfer, client, bytes, bytes + client.unreadBytes);
    if (placed !== null) await placed;
    return piece;
  };
}

const copyOf = (next: PieceReader, bytesMax: number): BodySource => ({
  algorithm: null,
  length: null,
  plan: () => null,
  pipe: (sink, used) => pipeAndHash(next, sink, used, bytesMax),
});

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
  using outflow = new Outflow(path, plan);
  return await hashStream(outflow.next, sizes);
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
