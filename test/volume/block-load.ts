/**
 * Random writes and reads of single blocks, with a record of what each block may hold. A block's
 * content names its number and version, so a stale, torn or misplaced block is recognised.
 */
import { BLOCK, type RawNbd } from "./raw-nbd.ts";

const LANES = 8;
const FLUSH_EVERY = 32;
/** Some writes are large enough to bypass the journal. */
const LARGE_BLOCKS = 8;
const LARGE_EVERY = 4;

function blockOf(block: number, version: number): Buffer {
  const mark = Buffer.alloc(8);
  mark.writeUInt32BE(version);
  mark.writeUInt32BE(block + 1, 4);
  return Buffer.alloc(BLOCK, mark);
}

export class BlockLoad {
  /** The blocks that `run` has written. */
  readonly changed = new Set<number>();
  writes = 0;
  /** The longest time that a write and the read after it have taken. */
  longestMs = 0;
  private readonly sent: Uint32Array;
  private readonly answered: Uint32Array;
  private flushed: Uint32Array;
  private version = 0;
  private seed = 1;
  private isStopped = false;

  constructor(blocks: number) {
    this.sent = new Uint32Array(blocks);
    this.answered = new Uint32Array(blocks);
    this.flushed = new Uint32Array(blocks);
  }

  /** Writes version 0 of the blocks `[from, to)`. */
  async fill(client: RawNbd, from = 0, to = this.sent.length): Promise<void> {
    const blocks = Array.from({ length: to - from }, (_, at) => blockOf(from + at, 0));
    await client.write(from * BLOCK, Buffer.concat(blocks));
    await client.flush();
  }

  /** Uses every `stride`th block until `stop`. Throws on a client error and on a stale read. */
  async run(client: RawNbd, { stride = 1, flushes = true } = {}): Promise<void> {
    this.isStopped = false;
    const lane = async (number: number): Promise<void> => {
      const span = stride === 1 && this.sent.length >= LARGE_BLOCKS * LANES ? LARGE_BLOCKS : 1;
      const pick = (): number => {
        const group = this.random(this.sent.length / stride / span / LANES) * LANES + number;
        return group * span * stride + this.random(span);
      };
      while (!this.isStopped) {
        const [block, other, version] = [pick(), pick(), ++this.version];
        const count = this.random(LARGE_EVERY) === 0 ? span : 1;
        const first = block - (block % count);
        const blocks = Array.from({ length: count }, (_, at) => first + at);
        this.sent.fill(version, first, first + count);
        for (const each of blocks) this.changed.add(each);
        const startMs = performance.now();
        await client.write(
          first * BLOCK,
          Buffer.concat(blocks.map((each) => blockOf(each, version))),
        );
        this.answered.fill(version, first, first + count);
        if (++this.writes % FLUSH_EVERY === 0 && flushes) await this.flush(client);
        const found = await client.read(other * BLOCK, BLOCK);
        this.longestMs = Math.max(this.longestMs, performance.now() - startMs);
        if (!found.equals(blockOf(other, this.answered[other]!)))
          throw new Error(
            `block ${other} reads as ${found.toString("hex", 0, 8)}, not version ${this.answered[other]}`,
          );
      }
    };
    const ends = await Promise.allSettled(Array.from({ length: LANES }, (_, at) => lane(at)));
    for (const end of ends) if (end.status === "rejected") throw end.reason;
  }

  stop(): void {
    this.isStopped = true;
  }

  /** Waits for so many more writes, or throws what ended `running`. */
  async advance(writes: number, running: Promise<unknown>): Promise<void> {
    const ended = running.then((why) => Promise.reject(why ?? new Error("the load has ended")));
    ended.catch(() => {});
    for (const goal = this.writes + writes; this.writes < goal;)
      await Promise.race([ended, Bun.sleep(2)]);
  }

  /**
   * The blocks of the image that are damaged, or older than their last flushed or answered write.
   * The load goes on from what the image holds.
   */
  lost(image: Buffer, since: "flushed" | "answered"): string[] {
    const problems: string[] = [];
    for (const [block, oldest] of this[since].entries()) {
      const found = image.subarray(block * BLOCK, (block + 1) * BLOCK);
      const version = found.readUInt32BE();
      if (version < oldest || version > this.sent[block]! || !found.equals(blockOf(block, version)))
        problems.push(`block ${block}: ${found.toString("hex", 0, 8)}, ${since} ${oldest}`);
      this.answered[block] = version;
    }
    return problems.slice(0, 10);
  }

  private async flush(client: RawNbd): Promise<void> {
    const covered = this.answered.slice();
    await client.flush();
    this.flushed = this.flushed.map((version, block) => Math.max(version, covered[block]!));
  }

  private random(below: number): number {
    this.seed = (Math.imul(this.seed, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((this.seed / 2 ** 32) * below);
  }
}
