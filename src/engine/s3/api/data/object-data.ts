/**
 * Moves object data between a request and the chunk stores, or the metadata for tiny objects. The main
 * thread moves small bodies itself, and gives the others to a worker thread.
 */

import { joinBytes } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { invariant } from "../../../base/invariant.ts";
import { immediateTask, type Task } from "../../../host/task.ts";
import type { LocatedVersion } from "../../chunks/transfer/reader.ts";
import type { NewChunk } from "../../chunks/transfer/writer.ts";
import type { S3Command } from "../../metadata/commands.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import {
  type Checksum,
  type Digest,
  isInline,
  type Shard,
  type WrittenChunk,
} from "../../metadata/schema.ts";
import { sealedSizeOf } from "../../metadata/segments.ts";
import type { CommitResult } from "../../metadata/service.ts";
import { usageOf, usedBytesOf } from "../../metadata/usage.ts";
import type { Algorithm } from "../../protocol/checksums.ts";
import { decryptInline } from "../../protocol/cipher.ts";
import { S3Error } from "../../protocol/errors.ts";
import {
  type IngestedBody,
  isSmallRead,
  planRead,
  type ReadPlan,
  type ResponseHead,
} from "../../protocol/plans.ts";
import { laneOf, type S3Response } from "../../protocol/request.ts";
import type { BodySource } from "../body/payload.ts";
import type { S3Call, S3Services } from "../call.ts";
import { type DataKey, setEncryptionHeaders, storedEtag } from "./encryption.ts";
import { BodyIngest, checkStoredSize } from "./intake.ts";
import { openDataStream, type PieceReader } from "./outflow.ts";
import type { ReleaseSlot } from "./transfers.ts";

/** The checksum for an object whose client sends none. S3's default costs twenty times as much. */
const OBJECT_ALGORITHM: Algorithm = "CRC32";
/** The checksum for a part whose client sends none. It is S3's default, which a completion may ask to verify. */
export const PART_CHECKSUM: Algorithm = "CRC64NVME";

export type ObjectSums = { readonly etag: string; readonly checksum: Checksum | null };
export type StoredObject = ObjectSums & { readonly size: number; readonly done: CommitResult };

/** Where an uploaded body is stored: in a `chunk` or `inline`. Only an audited bucket needs `digests`. */
type Data = {
  chunk: WrittenChunk | null;
  shards: readonly Shard[];
  inline: Uint8Array | null;
  digests: Digest[] | null;
};

type Storing = {
  /** The algorithm of the checksum that the client asked for. */
  readonly algorithm: Algorithm | null;
  readonly dataKey: DataKey | null;
  /** Whether the data is a part of a multipart upload, which is never stored inline. */
  readonly isPart: boolean;
  readonly isReduced: boolean;
  command(data: Data, summary: ObjectSums): S3Command;
};

/** Streams data to the chunk stores, and commits it only after the source has verified it. */
export function* storeData(
  call: S3Call,
  source: BodySource,
  { algorithm, dataKey, isPart, isReduced, command }: Storing,
): Task<StoredObject> {
  const { services } = call;
  const { table, transfers } = services;
  const isCustomer = dataKey?.sealer.isCustomer === true;
  const isAudited = call.audit() !== null;
  const plan = {
    algorithm: algorithm ?? (isPart ? PART_CHECKSUM : OBJECT_ALGORITHM),
    key: dataKey?.key ?? null,
    inlineBytesMax: isPart ? 0 : table.inlineBytesMax(),
    wantsDigests: isAudited && !isCustomer,
  };
  const pending = table.beginWrite();
  const length = source.length ?? 0;
  const expected = { size: dataKey === null ? length : sealedSizeOf(length), isReduced };
  const open = (): Task<NewChunk> => pending.open(expected);
  const job = source.plan(services.sizes.smallBodyBytes);
  const intake = new BodyIngest(services, plan, open);
  const end = transfers.begin();
  let release: ReleaseSlot | null = null;
  try {
    let taken: IngestedBody;
    if (job === null) {
      const digested = yield* intake.read(source);
      release = yield* transfers.takeShortUpload();
      taken = yield* intake.finish(digested);
    } else {
      taken = yield* laneOf(call.request).store(job, plan, yield* open());
      release = yield* transfers.takeCommit();
    }
    checkStoredSize(taken, dataKey !== null);
    const { chunk, inline, size } = taken;
    // A checksum leaks information about the data. Under a customer key, it is stored only on request.
    const summary = {
      etag: storedEtag(dataKey, taken.etag),
      checksum: isCustomer && algorithm === null ? null : taken.checksum,
    };
    const data = {
      chunk,
      shards: chunk?.shards ?? [],
      inline,
      digests: isAudited ? taken.digests : null,
    };
    const committing = pending.commit(chunk, () => {
      call.checkMayCommit();
      return command(data, summary);
    });
    const done = call.checked(yield* committing);
    setEncryptionHeaders(call, dataKey?.sealer);
    return { ...summary, size, done };
  } finally {
    intake.abandon();
    pending.close();
    release?.();
    end();
  }
}

/**
 * Refuses data that cannot fit the bucket's quota before any of it is stored. The leader makes the
 * final check. `freedBytes` gives the most that the write can free.
 */
export function checkQuota(call: S3Call, size: number, freedBytes: (rows: S3Rows) => number): void {
  const isOver = call.read((rows) => {
    const usage = usageOf(rows, call.bucket.id);
    if (usage === null || usage.quotaBytes === null) return false;
    return size - freedBytes(rows) > Math.max(0, usage.quotaBytes - usedBytesOf(usage));
  });
  if (isOver) throw new S3Error("QuotaExceeded");
}

export type ObjectRange = { readonly from: number; readonly to: number };

/** A prepared read of an object's range: a `plan` for a worker thread, or if that is null, `open` on this one. */
export type ObjectRead = { readonly plan: ReadPlan | null; open(): PieceReader };

export function prepareRead(
  services: S3Services,
  { version, parts, inline }: LocatedVersion,
  { from, to }: ObjectRange,
  key: Uint8Array | null,
): ObjectRead {
  if (!isInline(version)) return prepareChunksRead(services, parts ?? [version], { from, to }, key);
  if (inline === null) throw new EngineError("CHUNK_UNREADABLE", "the object's data is missing");
  const pieces = [(key === null ? inline : decryptInline(key, inline)).slice(from, to)];
  return { plan: null, open: () => () => immediateTask(() => pieces.pop() ?? null) };
}

/** Prepares to read a range of chunks that need not be an object yet. */
export function prepareChunksRead(
  services: S3Services,
  pieces: Parameters<typeof planRead>[0],
  { from, to }: ObjectRange,
  key: Uint8Array | null,
): ObjectRead {
  const plan = planRead(pieces, from, to, key);
  return {
    plan: isSmallRead(plan, services.sizes.smallBodyBytes) ? null : plan,
    open: () => openDataStream(services, plan),
  };
}

/** Returns a GET response's body: the bytes of a small read, or else a plan for a worker thread to stream. */
export function* responseBodyOf(
  call: S3Call,
  { plan, open }: ObjectRead,
): Task<Pick<S3Response, "body" | "download">> {
  if (plan !== null) return { download: plan };
  const end = call.services.transfers.begin();
  try {
    const next = open();
    const pieces: Uint8Array[] = [];
    for (let piece = yield* next(); piece !== null; piece = yield* next()) pieces.push(piece);
    return { body: pieces.length === 1 ? (pieces[0] as Uint8Array) : joinBytes(pieces) };
  } finally {
    end();
  }
}

export function* startDownload(call: S3Call, head: ResponseHead, plan: ReadPlan): Task {
  const { mover, transfers } = call.services;
  const lane = laneOf(call.request);
  const [first] = plan.spans;
  invariant(first !== undefined, "a download is not empty");
  const firstSources = yield* mover.router.sourcesOf(first.id);
  const end = transfers.begin();
  try {
    yield* lane.download(head, { ...plan, firstSources }, end);
  } catch (error) {
    end();
    throw error;
  }
}
