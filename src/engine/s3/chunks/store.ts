/**
 * The chunk store of a node, as its main thread sees it. It keeps the small chunks itself, and passes
 * all work on files to the lanes (`lane.ts`). It never looks at metadata and never deletes a sealed
 * chunk by itself; the collector does that.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sumOf } from "../../host/disks.ts";
import { sleep } from "../../host/host.ts";
import type { Pipe } from "../../host/pipe.ts";
import { eachOf, type Task } from "../../host/task.ts";
import type { Space } from "../../store/os/file-system.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { ChunkId } from "../metadata/schema.ts";
import { isBlockOf, mustBeIntact, type Sized, storedBytesOf } from "./blocks.ts";
import {
  ACK,
  type ChunksOfLane,
  count,
  type Depth,
  isSmallWrite,
  READ,
  type Traffic,
  WRITTEN,
} from "./lane.ts";
import type { Router, S3Ports } from "./ports.ts";
import { readBlock } from "./reader.ts";
import { diskFull, ROOMY_BYTES, Room, reserveOf } from "./room.ts";
import { PAGE_COUNT, SmallChunks } from "./small.ts";

/** Further reports are dropped; the next read or scrub finds those chunks again. */
const SUSPECT_COUNT_MAX = 4_096;

/** Some stored chunks, all small or all files. */
export type ChunkPage = {
  readonly ids: readonly ChunkId[];
  /** Of each on disk. */
  readonly bytes: readonly number[];
  remove(ids: readonly ChunkId[]): Task;
};

export type LaneEnd = { readonly pipe: Pipe<ChunksOfLane>; readonly traffic: Traffic };
/** The lanes that are running. The driver adds further ones. */
export type LaneEnds = readonly [LaneEnd, ...LaneEnd[]];

export class ChunkStore {
  /** Chunks that a reader or the scrubber found damaged or missing here. */
  readonly suspects = new Set<ChunkId>();
  /** Of the node's directory. */
  private readonly room: Room;
  private readonly ports: S3Ports;
  private readonly lanes: LaneEnds;
  private readonly router: Router;
  private readonly small: SmallChunks;
  private readonly ownTraffic = new Float64Array(2);

  constructor(ports: S3Ports, lanes: LaneEnds, router: Router) {
    this.lanes = lanes;
    this.ports = ports;
    this.router = router;
    this.room = new Room(ports.files);
    this.small = new SmallChunks(ports);
  }

  /** It does the background work on files. */
  get lane(): Pipe<ChunksOfLane> {
    return this.lanes[0].pipe;
  }

  get isRoomy(): boolean {
    return this.room.has(ROOMY_BYTES) && this.hasRoomForFile(ROOMY_BYTES);
  }

  /** Of all disks that take new chunk files. */
  space(): Space {
    return sumOf(this.ports.chunkSpaces());
  }

  hasRoomForFile(bytes: number): boolean {
    return this.ports.chunkSpaces().some((space) => bytes <= space.freeBytes - reserveOf(space));
  }

  get traffic(): { readonly writtenBytes: number; readonly readBytes: number } {
    const all = [this.ownTraffic, ...this.lanes.map(({ traffic }) => traffic)];
    const sum = (direction: number): number =>
      all.reduce((bytes, each) => bytes + (each[direction] ?? 0), 0);
    return { writtenBytes: sum(WRITTEN), readBytes: sum(READ) };
  }

  /** The links of lanes do not come here, but those of earlier releases do. */
  *answer(body: Request): Task<Answer> {
    const needsFiles =
      body.kind === "chunk.abandon" ||
      (body.kind === "chunk.write" && !isSmallWrite(body, this.ports.small.bytesMax));
    if (needsFiles) return yield* this.askLane(body);
    const isFirstBlock = body.kind !== "chunk.read" || body.index === 0;
    const answer = isFirstBlock ? yield* this.answerWithoutFiles(body) : null;
    const isFound = answer !== null && (answer.kind !== "chunk.block" || answer.block !== null);
    return isFound ? answer : yield* this.askLane(body);
  }

  *answerWithoutFiles(body: Request): Task<Answer> {
    try {
      switch (body.kind) {
        case "chunk.write":
          mustBeIntact(body, this.ports.settings.blockBytes);
          count(this.ownTraffic, WRITTEN, body.block.length);
          yield* this.small.write(body.id, body.block);
          return ACK;
        case "chunk.read": {
          const block = this.small.read(body.id);
          count(this.ownTraffic, READ, block?.length ?? 0);
          return { kind: "chunk.block", block };
        }
        case "chunk.suspect":
          this.suspect(body.id);
          return ACK;
        case "chunk.ping":
          return this.isRoomy ? ACK : refused("CHUNK_FULL", "little room");
        default:
          return refused("NOT_ALLOWED", `a chunk store does not answer ${body.kind}`);
      }
    } catch (error) {
      return this.refusalOf(error);
    }
  }

  suspect(id: ChunkId): void {
    if (this.suspects.size < SUSPECT_COUNT_MAX) this.suspects.add(id);
  }

  /** Discards the unsealed chunks that their writers are done with. Time tells nothing: a client may be slow. */
  *sweep(overOf: (ids: readonly ChunkId[]) => readonly ChunkId[]): Task {
    for (const { pipe } of this.lanes)
      yield* pipe.call("discard", overOf(yield* pipe.call("staged")));
  }

  /** Runs `work` on every stored chunk. Those that are sealed meanwhile may be missed. */
  *eachPage(work: (page: ChunkPage) => Task): Task {
    const { small, lane } = this;
    for (const ids of small.pages()) {
      const bytes = ids.map((id) => small.read(id)?.length ?? 0);
      yield* work({ ids, bytes, remove: (some) => small.remove(some) });
    }
    function* remove(ids: readonly ChunkId[]): Task {
      yield* lane.call("remove", ids);
    }
    for (const shard of yield* lane.call("shards")) {
      const all = yield* lane.call("list", shard);
      for (let at = 0; at < all.length; at += PAGE_COUNT) {
        const ids = all.slice(at, at + PAGE_COUNT);
        yield* work({ ids, bytes: yield* lane.call("bytesOf", ids), remove });
      }
    }
  }

  *isWhole(chunk: Sized, depth: Depth): Task<boolean> {
    const { ports } = this;
    const { blockBytes } = ports.settings;
    if (!this.isSmall(chunk)) return yield* this.lane.call("isWhole", chunk, depth);
    const block = this.small.read(chunk.id);
    if (block?.length !== storedBytesOf(chunk.size, blockBytes)) return false;
    if (depth.reads && !isBlockOf(chunk, 0, block, blockBytes)) return false;
    if (depth.bytesPerMs !== undefined)
      yield* sleep(ports, Math.ceil(block.length / depth.bytesPerMs), "scrub");
    return true;
  }

  /** Makes a durable copy, each block from the first of these nodes that has it intact. */
  *copy(chunk: Sized, sources: readonly NodeId[]): Task {
    const { ports, small } = this;
    if (!this.isSmall(chunk)) return yield* this.lane.call("copy", chunk, sources);
    if (!small.room.has(storedBytesOf(chunk.size, ports.settings.blockBytes))) throw diskFull();
    yield* small.write(chunk.id, yield* readBlock(ports, this.router, chunk, 0, sources));
  }

  /** Makes a chunk that was found here durable. Any lane may have renamed it and not synced that yet. */
  *adopt(chunk: Sized): Task {
    const lanes = this.isSmall(chunk) ? [] : this.lanes;
    yield* eachOf(lanes, lanes.length, function* ({ pipe }) {
      yield* pipe.call("adopt", chunk.id);
    });
  }

  private isSmall({ size }: Sized): boolean {
    return size <= this.ports.small.bytesMax;
  }

  private *askLane(body: Request): Task<Answer> {
    try {
      return yield* this.lane.call("answer", body);
    } catch (error) {
      return this.refusalOf(error);
    }
  }

  private refusalOf(error: unknown): Answer {
    if (!(error instanceof EngineError)) throw error;
    return refused(error.code, `${this.ports.self}: ${error.message}`);
  }
}
