/**
 * Hashes of the blocks that were flushed last, by which `FailoverGateway` recognises its volume on another
 * node. A history is always lost from its end, so a few of the newest stand for all.
 */
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import { type BlockRange, contentHashOf, dataOffset, overlaps } from "../runs.ts";
import type { WriteOperation } from "./connection.ts";
import type { TrackedRequest } from "./requests.ts";

const SAMPLES_MAX = 32;
/** The most writes that are tried as samples, among those that one flush covers. */
const TRIED_COUNT_MAX = 8;

/** The hash of the bytes `[from, to)` of a block. */
export type BlockSample = Readonly<Record<"block" | "from" | "to" | "hash", number>>;

export const matchesSample = ({ from, to, hash }: BlockSample, content: Uint8Array): boolean =>
  contentHashOf(content.subarray(from, to)) === hash;

export class BlockSamples {
  /** The samples, oldest first. */
  private samples: BlockSample[] = [];

  all(): readonly BlockSample[] {
    return this.samples;
  }

  replace(samples: readonly BlockSample[]): void {
    this.samples = [...samples];
  }

  /** Drops the samples in a range that is about to be written. */
  forget({ first, count }: BlockRange): void {
    const isIn = ({ block }: BlockSample): boolean => block >= first && block < first + count;
    if (this.samples.some(isIn)) this.samples = this.samples.filter((each) => !isIn(each));
  }

  /** Stores hashes of a few blocks that the flush `flushId` made durable. `writes` has all unflushed writes. */
  take(writes: readonly TrackedRequest<WriteOperation>[], flushId: number, among = writes): void {
    const isSettled = ({ id, operation }: TrackedRequest<WriteOperation>): boolean =>
      id < flushId && operation.stamp !== null;
    const covered = among.filter((each) => isSettled(each) && each.operation.write.kind === DATA);
    for (const { id, operation } of covered.slice(-TRIED_COUNT_MAX)) {
      const { first: block, count, keepHead, keepTail, body } = operation.write;
      const range = { first: block, count: 1 };
      const mayChange = (other: TrackedRequest<WriteOperation>): boolean =>
        (other.id > id || !isSettled(other)) && overlaps(other.operation.write, range);
      if (writes.some(mayChange)) continue;
      const [at, to] = [dataOffset(operation.write, 0), BLOCK_BYTES - (count === 1 ? keepTail : 0)];
      const hash = contentHashOf(body.subarray(at + keepHead, at + to));
      if (this.samples.push({ block, from: keepHead, to, hash }) > SAMPLES_MAX)
        this.samples.shift();
    }
  }
}
