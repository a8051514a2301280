/** The kernel and the stripes: any k shards of a chunk give its blocks, for lengths around every boundary. */
import { expect, test } from "bun:test";
import { joinBytes } from "../../../src/engine/base/bytes.ts";
import { nextBelow, nextBytes, prng } from "../../../src/engine/base/prng.ts";
import { dataOf, fileBytesOf, fileOf, isValidBlock } from "../../../src/engine/s3/chunks/blocks.ts";
import { factorsOf, multiply } from "../../../src/engine/s3/chunks/coding/field.ts";
import { combine } from "../../../src/engine/s3/chunks/coding/kernel.ts";
import { dataBlocksIn, decodeStripe } from "../../../src/engine/s3/chunks/coding/stripes.ts";
import { BlockPool } from "../../../src/engine/s3/chunks/transfer/block-pool.ts";
import { StripeBuffer } from "../../../src/engine/s3/chunks/transfer/stripe-buffer.ts";
import {
  CODES,
  type Code,
  chunkOfFile,
  codeName,
  placesOfCode,
  possibleFilesOf,
  shardIdOf,
} from "../../../src/engine/s3/metadata/codes.ts";
import { chunkIdOf, counterOf } from "../../../src/engine/s3/metadata/schema.ts";
import { choicesOf } from "../../../src/engine/sim/s3/layout-checks.ts";

const ID = chunkIdOf(65_536, 7);
const dirty = (length: number) => new Uint8Array(length).fill(0xa5);

/** The stripes of a body, as a writer sends them. */
function stripesOf(body: Uint8Array, code: Code, blockBytes: number): Uint8Array[][] {
  const pool = new BlockPool({ timer: () => () => {} }, blockBytes + 8);
  const buffer = new StripeBuffer(ID, code, blockBytes, Object.assign(pool, { take: dirty }));
  const stripes = [];
  for (let rest = body; rest.length > 0; rest = rest.subarray(buffer.add(rest)))
    if (buffer.isFull) stripes.push(buffer.take());
  return [...stripes, buffer.take()];
}

function checkEveryChoice(code: Code, size: number, blockBytes: number): void {
  const body = nextBytes(prng(size), size);
  const chunk = { id: ID, size };
  const { dataCount } = code;
  const stripes = stripesOf(body, code, blockBytes);
  for (const place of placesOfCode(code)) {
    const file = fileOf(chunk, shardIdOf(ID, place), blockBytes);
    const blocks = stripes.map((stripe) => stripe[place.position]!).filter(({ length }) => length);
    expect(joinBytes(blocks).length).toBe(fileBytesOf(file, blockBytes));
    expect(blocks.every((block, at) => isValidBlock(file, at, block, blockBytes))).toBe(true);
  }
  for (const choice of choicesOf(placesOfCode(code), dataCount)) {
    const pieces = stripes.flatMap((blocks, index) => {
      const stripe = { chunk, dataCount, index, blockBytes };
      const chosen = choice.map(({ position }) => [position, blocks[position]!] as const);
      const known = new Map(chosen.filter(([, block]) => block.length > 0));
      const positions = [...Array(dataBlocksIn(stripe)).keys()];
      const missing = positions.filter((position) => !known.has(position));
      const decoded = decodeStripe(stripe, known, missing, dirty)!;
      return positions.map((position) => dataOf(known.get(position) ?? decoded.shift()!));
    });
    expect(Bun.deepEquals(joinBytes(pieces), body), `${size} bytes`).toBe(true);
  }
}

for (const code of CODES) {
  test(`every choice of shards of ${codeName(code)} decodes, for lengths around each block`, () => {
    const blockBytes = 48;
    for (let count = code.dataCount; count <= 3 * code.dataCount; count++)
      for (const more of [0, 1, 7, 8, 9, 15, 16, 17, blockBytes - 1])
        checkEveryChoice(code, count * blockBytes + more, blockBytes);
  });

  test(`every choice of shards of ${codeName(code)} decodes blocks of the real size`, () => {
    const blockBytes = 256 * 1_024;
    checkEveryChoice(code, code.dataCount * blockBytes + 32 * 1_024 - 7, blockBytes);
  });
}

test("the kernel multiplies as the field's definition does", () => {
  const slowly = (a: number, b: number): number =>
    b === 0 ? 0 : (b & 1 ? a : 0) ^ slowly(a & 0x80 ? (a << 1) ^ 0x11d : a << 1, b >> 1);
  const bytes = Uint8Array.from({ length: 256 }, (_, at) => at);
  for (const factor of bytes) {
    const into = dirty(256);
    combine([bytes], [{ factors: [factor], into }]);
    expect(into).toEqual(bytes.map((byte) => slowly(byte, factor)));
    expect(into).toEqual(bytes.map((byte) => multiply(byte, factor)));
  }
});

test("a shorter input ends in zeros, whatever the kernel held before", () => {
  const rng = prng(1);
  for (let round = 0; round < 50; round++) {
    const long = nextBytes(rng, 1 + nextBelow(rng, 100));
    const short = nextBytes(rng, nextBelow(rng, long.length));
    const into = dirty(long.length);
    combine([long, short], [{ factors: [1, 1], into }]);
    expect(into).toEqual(long.map((byte, at) => byte ^ (short[at] ?? 0)));
  }
});

test("wrong parity gives no block", () => {
  const [code, blockBytes] = [CODES[0]!, 48];
  const chunk = { id: ID, size: 4 * blockBytes };
  const [blocks] = stripesOf(nextBytes(prng(1), chunk.size), code, blockBytes);
  blocks![4]![3]! ^= 1;
  const known = new Map([...blocks!.entries()].slice(1, 5));
  expect(decodeStripe({ chunk, dataCount: 4, index: 0, blockBytes }, known, [0], dirty)).toBeNull();
});

test("the first parity of each code is the XOR of the data", () => {
  for (const { dataCount } of CODES)
    expect(factorsOf(dataCount, dataCount)).toEqual(Array(dataCount).fill(1));
});

test("every file of a chunk has an ID of its own, which leads back to the chunk", () => {
  const id = chunkIdOf(65_536, Number.MAX_SAFE_INTEGER);
  const files = possibleFilesOf(id);
  expect(new Set(files).size).toBe(15);
  expect(new Set(files.map(chunkOfFile))).toEqual(new Set([id]));
  expect(new Set(files.map(counterOf))).toEqual(new Set([Number.MAX_SAFE_INTEGER]));
});
