/** Writers and readers of one thread share a pool of blocks. Here the store takes its time over each. */
import { expect, test } from "bun:test";
import { Future, toPromise } from "../../src/engine/host/task.ts";
import { Outflow } from "../../src/engine/s3/api/data/outflow.ts";
import { TransferSlots } from "../../src/engine/s3/api/data/transfers.ts";
import { BlockPool } from "../../src/engine/s3/chunks/transfer/block-pool.ts";
import { ChunkMover } from "../../src/engine/s3/chunks/transfer/mover.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { KIB, Rng } from "../requests/rng.ts";

const BLOCK = 64 * KIB;

function storeAndPath() {
  const stored = new Map<string, Uint8Array>();
  const deps = {
    self: "a",
    settings: { blockBytes: BLOCK },
    monotonicMs: () => 0,
    timer: () => () => {},
    mark() {},
    call(_to: string, { id, index, block }: { id: string; index: number; block?: Uint8Array }) {
      const answer = new Future();
      setImmediate(() => {
        if (block?.length) stored.set(`${id}/${index}`, block.slice());
        const found = stored.get(`${id}/${index}`)?.slice();
        answer.resolve(block ? { kind: "chunk.ack" } : { kind: "chunk.block", block: found });
      });
      return answer;
    },
  };
  const spare = new BlockPool(deps, BLOCK + 8);
  const readCached = (id: string, index: number, length: number): Uint8Array => {
    const block = spare.take(length);
    block.set(stored.get(`${id}/${index}`)!);
    return block;
  };
  const router = {
    *sourcesOf() {
      return yield* new Future().resolve({ holders: ["a"], shards: [], doubted: [] });
    },
    failed() {},
  };
  const mover = new ChunkMover(deps as never, router as never, 1, { spare, readCached });
  return {
    stored,
    path: { mover, transfers: new TransferSlots(mover), random: () => new Uint8Array() },
  };
}

async function write(mover: ChunkMover, id: string, pieces: readonly Buffer[]): Promise<void> {
  const writer = mover.openWriter({
    id,
    targets: ["a"],
    standbys: [],
    ackCount: 1,
    requiredTarget: null,
    coded: null,
  });
  for (const piece of pieces) await toPromise(writer.write(piece));
  await toPromise(writer.finish());
}

test("chunks that are written and read beside each other keep their own bytes, also through rewinds", async () => {
  const { path } = storeAndPath();
  const client = async (number: number): Promise<void> => {
    const rng = new Rng(number);
    const spans = [1, 2].map((part) => {
      const size = 1 + rng.sizeAround([BLOCK, 2 * BLOCK, 5 * BLOCK]);
      return { id: chunkIdOf(number, part), size, from: 0, to: size, data: rng.bytes(size) };
    });
    for (const { id, data } of spans) await write(path.mover, id, rng.split(data));
    using outflow = new Outflow(path, { spans, key: null });
    const pieces: Uint8Array[] = [];
    for (
      let piece = await toPromise(outflow.next());
      piece !== null;
      piece = await toPromise(outflow.next())
    ) {
      const unusedBytes = rng.pick([0, rng.below(piece.length)]);
      pieces.push(piece.slice(0, piece.length - unusedBytes));
      if (unusedBytes > 0) outflow.rewind(unusedBytes);
    }
    expect(Buffer.concat(pieces).equals(Buffer.concat(spans.map(({ data }) => data)))).toBe(true);
  };
  await Promise.all(Array.from({ length: 12 }, (_, at) => client(at + 1)));
  expect(path.mover.transferCount).toBe(0);
});

test("a damaged block in the page cache is not handed on", async () => {
  const { stored, path } = storeAndPath();
  const id = chunkIdOf(1, 1);
  await write(path.mover, id, [Buffer.alloc(BLOCK)]);
  stored.get(`${id}/0`)![9] = 1;
  using outflow = new Outflow(path, {
    spans: [{ id, size: BLOCK, from: 0, to: BLOCK }],
    key: null,
  });
  await expect(toPromise(outflow.next())).rejects.toMatchObject({ code: "CHUNK_UNREADABLE" });
});
