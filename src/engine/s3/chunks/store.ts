/**
 * The chunk store of a node: answers the `chunk.*` requests of all gateways. It verifies each block
 * on arrival and acknowledges the last one only when the whole chunk is durable. It never looks at
 * metadata and never deletes a sealed chunk; the collector does that.
 */

import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { type Answer, type Request, type RequestOf, refused } from "../../wire/messages.ts";
import { type ChunkId, chunkName } from "../metadata/schema.ts";
import { CHECKSUM_BYTES, isIntact } from "./blocks.ts";
import { DiskChunks, type Draft } from "./chunks.ts";
import type { S3Ports } from "./ports.ts";

/** Unsealed chunks at one time: one for each connection of 16 gateways. */
const STAGED_COUNT_MAX = 65_536;
/** Further reports are dropped; the next read or scrub finds those chunks again. */
const SUSPECT_COUNT_MAX = 4_096;
/** With less room than this, a store asks to be chosen last for new chunks. */
const ROOMY_BYTES = 256 * 1_024 * 1_024;
const ACK: Answer = { kind: "chunk.ack" };

type Staging = { readonly file: Draft; readonly written: Set<number> };

export class ChunkStore {
  /** Chunks that a reader or the scrubber found damaged or missing here. */
  readonly suspects = new Set<ChunkId>();
  readonly traffic = { writtenBytes: 0, readBytes: 0 };
  readonly chunks: DiskChunks;
  private readonly ports: S3Ports;
  private readonly staging = new Map<ChunkId, Staging>();

  constructor(ports: S3Ports) {
    this.ports = ports;
    this.chunks = new DiskChunks(ports);
  }

  get isRoomy(): boolean {
    return this.chunks.hasRoom(ROOMY_BYTES);
  }

  *answer(body: Request): Task<Answer> {
    try {
      switch (body.kind) {
        case "chunk.write":
          yield* this.write(body);
          return ACK;
        case "chunk.read": {
          const block = yield* this.chunks.read(body.id, body.index);
          this.traffic.readBytes += block?.length ?? 0;
          return { kind: "chunk.block", block };
        }
        case "chunk.abandon":
          this.discard(body.id);
          return ACK;
        case "chunk.suspect":
          this.suspect(body.id);
          return ACK;
        case "chunk.ping":
          return this.isRoomy ? ACK : refused("CHUNK_FULL", "little room");
        default:
          return refused("NOT_ALLOWED", `a chunk store does not answer ${body.kind}`);
      }
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return refused(error.code, `${this.ports.self}: ${error.message}`);
    }
  }

  suspect(id: ChunkId): void {
    if (this.suspects.size < SUSPECT_COUNT_MAX) this.suspects.add(id);
  }

  /** Discards the unsealed chunks that their writers are done with. Time tells nothing: a client may be slow. */
  sweep(isOver: (id: ChunkId) => boolean): void {
    for (const id of this.staging.keys()) if (isOver(id)) this.discard(id);
  }

  private discard(id: ChunkId): void {
    this.staging.get(id)?.file.discard();
    this.staging.delete(id);
  }

  private *write({ id, index, isLast, block }: RequestOf<"chunk.write">): Task<void> {
    const fullBytes = this.ports.settings.blockBytes + CHECKSUM_BYTES;
    if (!isIntact(id, index, block) || (!isLast && block.length !== fullBytes))
      throw new EngineError("FRAME_CORRUPT", `block ${index} of ${chunkName(id)} is damaged`);
    this.traffic.writtenBytes += block.length;
    if (isLast) return yield* this.seal(id, index, block);
    const staging = this.staging.get(id) ?? this.stage(id);
    yield* staging.file.write(index, block);
    staging.written.add(index);
  }

  private stage(id: ChunkId): Staging {
    if (this.staging.size >= STAGED_COUNT_MAX)
      throw new EngineError("UNAVAILABLE", `${STAGED_COUNT_MAX} chunks are being written`);
    const staging = { file: this.chunks.stage(id), written: new Set<number>() };
    this.staging.set(id, staging);
    return staging;
  }

  private *seal(id: ChunkId, index: number, block: Uint8Array): Task<void> {
    const staging = this.staging.get(id);
    const count = staging?.written.size ?? 0;
    // After a restart in the middle of a chunk, its earlier blocks are gone.
    if (count !== index) {
      this.discard(id);
      throw new EngineError("UNAVAILABLE", `${count} of ${index} blocks of ${chunkName(id)} came`);
    }
    this.staging.delete(id);
    yield* (staging?.file ?? this.chunks.stage(id)).seal(index, block);
  }
}
