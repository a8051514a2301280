/**
 * Streams one request body to the chunk stores, or buffers it if it is small enough to store in the
 * metadata. Any encryption happens here. This runs in a worker thread, unless the body is small.
 */

import { joinBytes } from "../../../base/bytes.ts";
import { invariant } from "../../../base/invariant.ts";
import type { Task } from "../../../host/task.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import type { ChunkWriter, NewChunk } from "../../chunks/transfer/writer.ts";
import { PieceHasher } from "../../metadata/audit/record.ts";
import { sealedSizeOf } from "../../metadata/segments.ts";
import { Encryptor, encryptInline, type Random } from "../../protocol/cipher.ts";
import type { BodyDigests, IngestedBody, IngestPlan } from "../../protocol/plans.ts";
import type { BodySource } from "../body/payload.ts";
import type { TransferSlots } from "./transfers.ts";

/** The components that move object data in one thread. */
export type DataPath = {
  readonly mover: ChunkMover;
  readonly transfers: TransferSlots;
  readonly random: Random;
};

/** Asserts, in the committing thread, that the stored size matches the bytes that were read. */
export function checkStoredSize(
  { size, chunk, inline }: Pick<IngestedBody, "size" | "chunk" | "inline">,
  isSealed: boolean,
): void {
  const storedBytes = (chunk?.size ?? 0) + (inline?.length ?? 0);
  const wantedBytes = isSealed ? sealedSizeOf(size) : size;
  invariant(storedBytes === wantedBytes, "every byte that was read is stored");
}

/** The upload of one body. Call `read`, then `finish`, and in any case `abandon`. */
export class BodyIngest {
  private readonly path: DataPath;
  private readonly plan: IngestPlan;
  private readonly open: () => Task<NewChunk>;
  private readonly hasher: PieceHasher | null;
  private writer: ChunkWriter | null = null;
  private encryptor: Encryptor | null = null;
  /** The first bytes are held back until it is clear that they are too many to be inline. */
  private readonly held: Uint8Array[] = [];
  private inlineBytesLeft: number;

  constructor(path: DataPath, plan: IngestPlan, open: () => Task<NewChunk>) {
    this.path = path;
    this.plan = plan;
    this.open = open;
    this.hasher = plan.wantsDigests ? new PieceHasher() : null;
    this.inlineBytesLeft = plan.inlineBytesMax;
  }

  /** Streams the source's data in, and returns once the source has verified it. */
  *read(source: BodySource): Task<BodyDigests> {
    const digested = yield* source.pipe((data) => this.take(data), this.plan.algorithm);
    if (this.encryptor !== null) yield* this.sendEncrypted(this.encryptor.flush());
    return digested;
  }

  /** Completes the upload, and returns once its chunk is durable. */
  *finish(digested: BodyDigests): Task<IngestedBody> {
    const { held, plan, writer } = this;
    const plain = held.length === 0 ? null : joinBytes(held);
    const inline = plain && plan.key ? encryptInline(plan.key, plain, this.path.random) : plain;
    const chunk = writer && (yield* writer.finish());
    this.writer = null;
    return { ...digested, chunk, inline, digests: this.hasher?.finish() ?? [] };
  }

  /** Discards the unfinished chunk. It does nothing after `finish`. */
  abandon(): void {
    this.writer?.abandon();
    this.writer = null;
  }

  /** Takes a piece of the body, which its source may reuse afterwards. */
  private *take(data: Uint8Array): Task {
    const { held, plan, path } = this;
    this.hasher?.update(data);
    this.inlineBytesLeft -= data.length;
    if (data.length === 0) return;
    if (this.inlineBytesLeft >= 0) return void held.push(new Uint8Array(data));
    if (this.writer === null) {
      this.writer = path.mover.openWriter(yield* this.open());
      this.encryptor = plan.key && new Encryptor(plan.key, this.writer.id, path.random);
      for (const piece of held.splice(0)) yield* this.store(piece);
    }
    yield* this.store(data);
  }

  private store(data: Uint8Array): Task {
    return this.encryptor === null ? this.send(data) : this.sendEncrypted(this.encryptor.add(data));
  }

  private *sendEncrypted(pieces: Iterable<Uint8Array>): Task {
    for (const piece of pieces) {
      yield* this.send(piece);
    }
  }

  private send(data: Uint8Array): Task {
    invariant(this.writer !== null, "a chunk is open before its data is sent");
    return this.writer.write(data);
  }
}
