/**
 * Opens the writers and readers of chunks in one thread. Each lane has one, and the main thread has
 * one for small bodies.
 */
import type { NodeId } from "../../base/ids.ts";
import type { MoverPorts, Router } from "./ports.ts";
import { ChunkReader, type Span } from "./reader.ts";
import { ChunkWriter, type NewChunk } from "./writer.ts";

/** Blocks in flight for all transfers of a node together, and for one of them. */
const BLOCKS_IN_FLIGHT = 64;
const WINDOW_BLOCKS_MAX = 8;

export class Mover {
  readonly ports: MoverPorts;
  readonly router: Router;
  /** This many threads share the node's limits. */
  readonly sharers: number;
  /** Uploads and downloads in progress. */
  transferCount = 0;

  constructor(ports: MoverPorts, router: Router, sharers: number) {
    this.ports = ports;
    this.router = router;
    this.sharers = sharers;
  }

  openWriter(chunk: NewChunk): ChunkWriter {
    return new ChunkWriter(this.ports, this.router, chunk, this.window);
  }

  /** `firstSources` are those of the first span, if the caller knows them. */
  openReader(spans: readonly Span[], firstSources?: readonly NodeId[]): ChunkReader {
    return new ChunkReader(this.ports, this.router, spans, this.window, firstSources);
  }

  private readonly window = (): number => {
    const share = Math.floor(BLOCKS_IN_FLIGHT / this.sharers / this.transferCount);
    return Math.max(1, Math.min(WINDOW_BLOCKS_MAX, share));
  };
}
