/**
 * Opens the writers and readers of chunks in one thread. Each worker thread has a mover, and the main
 * thread has one for small bodies.
 */

import { LISTED_WAITS_MAX, type ListedWait } from "../../../base/waits.ts";
import { TransferQueue } from "../../../host/transfer-queue.ts";
import { CHECKSUM_BYTES } from "../blocks.ts";
import type {
  CachedBlocks,
  ChunkRouter,
  ChunkSources,
  MoverDeps,
  WaitingTransfer,
} from "../deps.ts";
import { BlockPool } from "./block-pool.ts";
import { ChunkReader, type ChunkSpan } from "./reader.ts";
import { StoreSpeeds } from "./store-paces.ts";
import { TransferWindow, WINDOW_BLOCKS_MAX } from "./transfer-window.ts";
import { ChunkWriter, type NewChunk } from "./writer.ts";

/** Blocks in flight for all transfers of a node together. */
const BLOCKS_IN_FLIGHT = 64;

export class ChunkMover {
  readonly deps: MoverDeps;
  readonly router: ChunkRouter;
  readonly paces = new StoreSpeeds();
  readonly waiting = new Set<WaitingTransfer>();
  readonly uploads: TransferQueue;
  readonly spare: BlockPool;
  readonly files: CachedBlocks | null;
  /** The number of threads among which the node's limits on blocks in flight are divided. */
  private readonly sharers: number;
  /** Uploads and downloads in progress. */
  transferCount = 0;

  constructor(deps: MoverDeps, router: ChunkRouter, sharers: number, files: CachedBlocks | null) {
    this.deps = deps;
    this.router = router;
    this.uploads = new TransferQueue(deps, BLOCKS_IN_FLIGHT * deps.settings.blockBytes);
    this.sharers = sharers;
    this.files = files;
    this.spare = files?.spare ?? new BlockPool(deps, deps.settings.blockBytes + CHECKSUM_BYTES);
  }

  openWriter(chunk: NewChunk): ChunkWriter {
    return new ChunkWriter(this, chunk, new TransferWindow(this.deps, this.shareOf));
  }

  /** Opens a reader. `firstSources` are the files of the first span, if the caller knows them. */
  openReader(spans: readonly ChunkSpan[], firstSources?: ChunkSources): ChunkReader {
    return new ChunkReader(this, spans, new TransferWindow(this.deps, this.shareOf), firstSources);
  }

  waits(): ListedWait[] {
    const nowMs = this.deps.monotonicMs();
    return Array.from(this.waiting.values().take(LISTED_WAITS_MAX + 1), (each) => ({
      request: each.request,
      waitedMs: nowMs - each.sinceMs,
      wait: each.wait(),
    }));
  }

  /** Returns one transfer's share of the blocks in flight. For distant stores, each thread gets a whole window. */
  private readonly shareOf = (isFar: boolean): number => {
    const blockCount = Math.max(BLOCKS_IN_FLIGHT / this.sharers, isFar ? WINDOW_BLOCKS_MAX : 0);
    return Math.floor(blockCount / this.transferCount);
  };
}
