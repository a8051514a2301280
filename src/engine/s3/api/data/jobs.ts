/**
 * The object data jobs that a worker thread runs for the gateway (docs/design/lanes.md). A job is
 * described by plain data, so none of an object's bytes pass through the main thread.
 */
import { joinBytes } from "../../../base/bytes.ts";
import { type Future, forEachTask, immediateTask, type Task } from "../../../host/task.ts";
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
export type UploadClient = Pick<S3Request, "isGone"> & {
  /** Reads like a request does, but begins at once, so that `isAwaited` is known. */
  startRead(offset: number): Future<Uint8Array | null>;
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

export function* storeBody(
  path: DataPath,
  budget: TransitBudget,
  client: UploadClient,
  source: SourcePlan,
  plan: IngestPlan,
  chunk: NewChunk,
): Task<IngestedBody> {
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
  yield* takeTurn(budget, transfer, client, 0, 0);
  client.admitted();
  cleanUp.defer(path.transfers.begin());
  const intake = new BodyIngest(path, plan, () => immediateTask(() => chunk));
  cleanUp.defer(() => intake.abandon());
  if (source.kind === "object") {
    const outflow = cleanUp.use(new Outflow(path, source.read));
    const next = function* (): Task<Uint8Array | null> {
      const placed = budget.proceed(transfer, 0, blockBytes);
      if (placed !== null) yield* placed;
      if (client.isGone()) throw new S3Error("RequestTimeout", "The client closed the connection.");
      return yield* outflow.next();
    };
    return yield* intake.finish(yield* intake.read(copyOf(next, source.bytesMax)));
  }
  const request = { headers: source.headers, read: readerInTurns(budget, transfer, client) };
  const body =
    source.kind === "body"
      ? new Payload(request, source.options)
      : formFileSource(new MultipartForm(request, source), source.checks);
  return yield* intake.finish(yield* intake.read(body));
}

/** Waits until an upload may move data. Its client's further bytes stay in the kernel meanwhile. */
function* takeTurn(
  budget: TransitBudget,
  transfer: Transfer,
  client: UploadClient,
  movedBytes: number,
  heldBytes: number,
): Task {
  const placed = budget.proceed(transfer, movedBytes, heldBytes);
  if (placed === null) return;
  client.hold();
  yield* placed;
}

/** Returns a reader of the client's body that gives a piece only while the upload has a place. */
function readerInTurns(
  budget: TransitBudget,
  transfer: Transfer,
  client: UploadClient,
): S3Request["read"] {
  let piece: Uint8Array | null = null;
  return function* (offset) {
    if (piece !== null) client.recycle(piece);
    const reading = client.startRead(offset);
    if (client.isAwaited) budget.awaitClient(transfer);
    piece = yield* reading;
    const bytes = piece?.length ?? 0;
    yield* takeTurn(budget, transfer, client, bytes, bytes + client.unreadBytes);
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
export function* hashStream(next: PieceReader, sizes: readonly number[]): Task<Digest[]> {
  const hasher = new PieceHasher(sizes);
  for (let piece = yield* next(); piece !== null; piece = yield* next()) hasher.update(piece);
  return hasher.finish();
}

export function* hashSpans(
  path: DataPath,
  plan: ReadPlan,
  sizes: readonly number[],
): Task<Digest[]> {
  using outflow = new Outflow(path, plan);
  return yield* hashStream(() => outflow.next(), sizes);
}

/** Reads ranges of chunks into one buffer, without decrypting them. */
export function* readRawSpans(mover: ChunkMover, spans: readonly ChunkSpan[]): Task<Uint8Array> {
  const reads = spans.map((span) => ({ span, pieces: [] as Uint8Array[] }));
  yield* forEachTask(reads, SPAN_WIDTH, function* ({ span, pieces }) {
    const reader = mover.openReader([span]);
    for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next())
      pieces.push(piece);
  });
  return joinBytes(reads.flatMap(({ pieces }) => pieces));
}
