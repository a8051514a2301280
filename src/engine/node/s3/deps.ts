/**
 * The real `S3Deps`: the common host, the database of small chunks, and the replica's rows.
 */

import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Topology } from "../../base/zones.ts";
import type { NodeConfig } from "../../config/config.ts";
import type { CursorStore } from "../../host/saved-cursor.ts";
import type { Future } from "../../host/task.ts";
import { allMembers, leavingMembers, placesOf } from "../../paxos/cluster/cluster-map.ts";
import type { ChunkDiskInfo, S3Deps, S3Settings, SmallChunkDb } from "../../s3/chunks/deps.ts";
import { SMALL_CHUNK_BYTES } from "../../s3/chunks/deps.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { LAST_KEY } from "../../store/keys.ts";
import type { Space } from "../../store/os/file-system.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import type { DataDisks } from "../data-disks/data-disks.ts";
import { type HostOptions, NodeHost } from "../host/host.ts";
import type { Replica } from "../replica/replica.ts";
import type { Disk } from "../store/disk.ts";
import { commitServiceRows, cursorStoreOn } from "../store/service-rows.ts";

type Options = Pick<HostOptions, "mark" | "halt"> &
  Pick<S3Deps, "isGateOpen" | "setServing" | "webhooks" | "requests"> & {
    readonly config: NodeConfig;
    readonly disk: Disk;
    readonly dataDisks: DataDisks;
    readonly replica: Replica;
    /** Sends a request to this node's own chunk store. */
    answer(request: WireRequest): Future<Answer>;
  };

export class NodeS3Deps extends NodeHost implements S3Deps {
  readonly settings: S3Settings;
  readonly small: SmallChunkDb;
  readonly notes: CursorStore;
  readonly isGateOpen: S3Deps["isGateOpen"];
  readonly setServing: S3Deps["setServing"];
  readonly webhooks: S3Deps["webhooks"];
  readonly requests: S3Deps["requests"];
  rowReadCount = 0;
  private readonly replica: Replica;
  private readonly dataDisks: DataDisks;
  private readonly answer: Options["answer"];

  constructor(options: Options) {
    super({ ...options, folder: "small", request: options.replica.request });
    this.settings = options.config.s3;
    this.small = smallChunksOn(options.disk, (error) => this.halt(error));
    this.notes = cursorStoreOn(options.disk, (error) => this.halt(error));
    this.isGateOpen = options.isGateOpen;
    this.setServing = options.setServing;
    this.webhooks = options.webhooks;
    this.requests = options.requests;
    this.replica = options.replica;
    this.dataDisks = options.dataDisks;
    this.answer = options.answer;
  }

  /** Lists voters and non-voters from the cluster map, since the config also has nodes that are only invited. */
  override members(): readonly NodeId[] {
    return allMembers(this.replica.map()).map(({ id }) => id);
  }

  places(): Topology {
    return placesOf(this.replica.map());
  }

  mapVersion(): number {
    return this.replica.map().version;
  }

  leaving(): readonly NodeId[] {
    return leavingMembers(this.replica.map());
  }

  override call(to: NodeId, request: WireRequest): Future<Answer> {
    return to === this.self && !this.isOver ? this.answer(request) : super.call(to, request);
  }

  read<T>(work: (rows: S3Rows) => T): T {
    if (this.isOver) throw new EngineError("NOT_READY", `${this.self} is stopping`);
    return this.replica.chosen((view, version) => {
      const rows = new S3Rows(view, version);
      const result = work(rows);
      this.rowReadCount += rows.readCount;
      return result;
    });
  }

  chunkSpaces(): readonly Space[] {
    return this.dataDisks.spacesOf("chunks");
  }

  chunkDisks(): readonly ChunkDiskInfo[] {
    return this.dataDisks.inUse("chunks");
  }

  diskChanges(): number {
    return this.dataDisks.chunkChanges;
  }

  leader(): NodeId | null {
    return this.replica.facts().leader;
  }
}

export function smallChunksOn(disk: Disk, halt: (error: EngineError) => void): SmallChunkDb {
  return {
    bytesMax: SMALL_CHUNK_BYTES,
    get(key) {
      using snap = disk.snapshot();
      return unlessDamaged(() => snap.get("small", key));
    },
    keys: (from, countMax) => disk.smallKeys(from, LAST_KEY, countMax),
    commit: (batch) => commitServiceRows(disk, "small", batch, halt),
    slackBytes: () => (disk.environmentStat().small?.freeBytes ?? 0) + disk.storeSlackBytes(),
  };
}
