/**
 * The chunks on the disks of a simulated node, seen from outside: for checkers and injected faults.
 */

import type { NodeId } from "../../base/ids.ts";
import {
  blockBytesIn,
  CHECKSUM_BYTES,
  type ChunkRef,
  fileBytesOf,
  fileOf,
  isValidBlock,
} from "../../s3/chunks/blocks.ts";
import {
  chunkPath,
  DAMAGED_FOLDER,
  DRAFTS_FOLDER,
  SEALED_FOLDER,
} from "../../s3/chunks/storage/chunks.ts";
import { placesOfCode, shardIdOf, shardPlaceOf } from "../../s3/metadata/codes.ts";
import { formsOf, type Layout } from "../../s3/metadata/layout.ts";
import type { Chunk, ChunkId } from "../../s3/metadata/schema.ts";
import type { Answer } from "../../wire/messages.ts";
import type { SimFiles } from "../host/files.ts";
import type { HostWorld } from "../host/world.ts";
import { applyFlush, DiskSnapshot } from "../world/disk.ts";
import { type NodeRequest, smallKeysIn } from "./node.ts";

type Disks = HostWorld<NodeRequest, Answer>;

export const sealedChunksIn = (files: SimFiles): ChunkId[] =>
  files.list(SEALED_FOLDER).flatMap((shard) => files.list(`${SEALED_FOLDER}/${shard}`));

/** Returns the layout that these files of one chunk form. */
export const layoutOfFiles = (
  files: readonly { readonly node: NodeId; readonly id: ChunkId }[],
): Layout => ({
  holders: files.flatMap(({ node, id }) => (shardPlaceOf(id) === null ? node : [])),
  shards: files.flatMap(({ node, id }) => {
    const place = shardPlaceOf(id);
    return place === null ? [] : { ...place, node };
  }),
});

/**
 * Returns the files of a chunk that pass a test on some of these nodes, whether or not its row lists them
 * there. A shard that several nodes have counts once.
 */
export function foundLayout(
  chunk: Chunk,
  nodes: readonly NodeId[],
  blockBytes: number,
  has: (node: NodeId, file: ChunkRef) => boolean,
): Layout {
  const shardIds = formsOf(chunk).flatMap((form) =>
    form === null ? [] : placesOfCode(form).map((place) => shardIdOf(chunk.id, place)),
  );
  const found = [chunk.id, ...shardIds].flatMap((id) => {
    const file = fileOf(chunk, id, blockBytes);
    const having = nodes.filter((node) => has(node, file));
    return having.slice(0, id === chunk.id ? undefined : 1).map((node) => ({ node, id }));
  });
  return layoutOfFiles(found);
}

export class StoredChunks {
  readonly disks: readonly [SimFiles, ...SimFiles[]];
  private readonly world: Disks;
  private readonly node: NodeId;
  private readonly blockBytes: number;

  constructor(world: Disks, node: NodeId, blockBytes: number) {
    this.world = world;
    this.node = node;
    this.blockBytes = blockBytes;
    this.disks = world.allFilesOf(node, "chunks");
  }

  ids(): ChunkId[] {
    const small = smallKeysIn(this.snap, new Uint8Array(1)).map((key) => key.toHex());
    return [...small, ...this.disks.flatMap(sealedChunksIn)];
  }

  drafts(): readonly string[] {
    return this.disks.flatMap((files) => files.list(DRAFTS_FOLDER));
  }

  has(id: ChunkId): boolean {
    const isSmall = this.snap.get("small", Uint8Array.fromHex(id)) !== undefined;
    return isSmall || this.diskWith(id).size(chunkPath(id)) > 0;
  }

  /** Whether the store or one of these disks has a copy. It is read only if the node has marked it as damaged. */
  hasUsable(chunk: ChunkRef, disks: readonly Pick<SimFiles, "size">[] = this.disks): boolean {
    const { id } = chunk;
    if (this.disks[0].size(`${DAMAGED_FOLDER}/${id}`) > 0 && !this.isIntact(chunk)) return false;
    return (
      disks.some((files) => files.size(chunkPath(id)) > 0) ||
      this.snap.get("small", Uint8Array.fromHex(id)) !== undefined
    );
  }

  /** A chunk's stored bytes, which are empty if the node has no copy. */
  contentOf(id: ChunkId, files = this.diskWith(id)): Uint8Array {
    const row = this.snap.get("small", Uint8Array.fromHex(id));
    if (row !== undefined) return row;
    const content = new Uint8Array(files.size(chunkPath(id)));
    files.readNow(chunkPath(id), 0, content, 0, content.length);
    return content;
  }

  isIntact(chunk: ChunkRef): boolean {
    return this.disks.some((files) => {
      const content = this.contentOf(chunk.id, files);
      const stride = this.strideOf(chunk.id);
      for (let at = 0; at < content.length; at += stride)
        if (!isValidBlock(chunk, at / stride, content.subarray(at, at + stride), this.blockBytes))
          return false;
      return content.length === fileBytesOf(chunk, this.blockBytes);
    });
  }

  /** Flips a bit of one block, or removes the copy if `index` is null. False if there is none. */
  damageCopy(id: ChunkId, index: number | null, files = this.diskWith(id)): boolean {
    const key = Uint8Array.fromHex(id);
    const content = this.contentOf(id, files);
    const at = (index ?? 0) * this.strideOf(id);
    if (at >= content.length) return false;
    if (this.snap.get("small", key) !== undefined) {
      const value = content.with(at, (content[at] ?? 0) ^ 1);
      const op =
        index === null ? ({ op: "del", key } as const) : ({ op: "put", key, value } as const);
      this.world.changeDisk(this.node, (disk) =>
        applyFlush(disk, { change: "commit", db: "small", batch: [op] }),
      );
    } else if (index === null) files.remove(chunkPath(id));
    else files.flip(chunkPath(id), at);
    return true;
  }

  private strideOf(id: ChunkId): number {
    return blockBytesIn(id, this.blockBytes) + CHECKSUM_BYTES;
  }

  private diskWith(id: ChunkId): SimFiles {
    return this.disks.find((files) => files.size(chunkPath(id)) > 0) ?? this.disks[0];
  }

  private get snap(): DiskSnapshot {
    return new DiskSnapshot(this.world.node(this.node).disk, this.node);
  }
}
