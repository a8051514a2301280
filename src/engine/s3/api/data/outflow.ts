/**
 * Reads object data from the chunk stores, and decrypts it. This runs in a worker thread, unless the
 * range is small.
 */

import type { Task } from "../../../host/task.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import type { ChunkSpan } from "../../chunks/transfer/reader.ts";
import { ciphertextSpan, Decryptor } from "../../protocol/cipher.ts";
import { allSpansOf, type ReadPlan } from "../../protocol/plans.ts";
import type { DataPath } from "./intake.ts";
import type { ReleaseSlot } from "./transfers.ts";

/** Gives the next piece of data, or null after the last. */
export type PieceReader = () => Task<Uint8Array | null>;

function openPlan(mover: ChunkMover, plan: ReadPlan, skippedBytes: number) {
  const all = allSpansOf(plan);
  const spans = skippedBytes === 0 ? all : spansAfter(all, skippedBytes);
  const sources = spans[0]?.id === all[0]?.id ? plan.firstSources : undefined;
  return {
    reader: mover.openReader(plan.key === null ? spans : spans.map(ciphertextSpan), sources),
    decryptor: plan.key && new Decryptor(plan.key, spans),
  };
}

function spansAfter(spans: readonly ChunkSpan[], skippedBytes: number): ChunkSpan[] {
  let leftBytes = skippedBytes;
  return spans.flatMap((span) => {
    const from = Math.min(span.to, span.from + leftBytes);
    leftBytes -= from - span.from;
    return from < span.to ? [{ ...span, from }] : [];
  });
}

/** Reads a small range. The caller may keep the pieces. */
export function openDataStream({ mover, transfers }: DataPath, plan: ReadPlan): PieceReader {
  const { reader, decryptor } = openPlan(mover, plan, 0);
  return function* () {
    const release = yield* transfers.takeRead();
    try {
      const piece = yield* reader.next();
      return piece === null || decryptor === null ? piece : decryptor.open(piece);
    } finally {
      release();
    }
  };
}

/** Reads a range of any size in a worker thread. A piece is valid until the next call, which reuses its buffer. */
export class Outflow implements Disposable {
  private readonly path: DataPath;
  private readonly plan: ReadPlan;
  private open: (ReturnType<typeof openPlan> & { readonly end: ReleaseSlot }) | null = null;
  private last: Uint8Array | null = null;
  private givenBytes = 0;

  constructor(path: DataPath, plan: ReadPlan) {
    this.path = path;
    this.plan = plan;
  }

  *next(): Task<Uint8Array | null> {
    const { mover, transfers } = this.path;
    this.releaseLast();
    this.open ??= { end: transfers.begin(), ...openPlan(mover, this.plan, this.givenBytes) };
    const { reader, decryptor } = this.open;
    const stored = yield* reader.next();
    this.last = stored;
    const piece = stored === null || decryptor === null ? stored : decryptor.open(stored, stored);
    this.givenBytes += piece?.length ?? 0;
    return piece;
  }

  /** Drops all buffers. A later `next` gives the last `unusedBytes` again. */
  rewind(unusedBytes: number): void {
    this.givenBytes -= unusedBytes;
    this.releaseLast();
    this.open?.end();
    this.open = null;
  }

  [Symbol.dispose](): void {
    this.rewind(0);
  }

  private releaseLast(): void {
    if (this.last !== null) this.path.mover.spare.release(this.last);
    this.last = null;
  }
}
