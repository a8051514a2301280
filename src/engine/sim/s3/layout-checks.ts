/**
 * The invariants of chunks' layouts in the simulated S3 cluster:
 *   S-copies   a committed chunk survives the loss of any disk, and one of shards alone that of any zone
 *   S-spread   the shards of a code have different positions and nodes, and no zone has more than its parity
 *   S-weaker   no commit lowers what a chunk survives below what its class promises
 *   S-class    no standard version has a reduced chunk
 *   S-totals   the marks and totals of conversions, codes and spreads are what the rows add up to
 *   S-decodes  every sufficient choice of a chunk's listed shards gives its blocks
 */
import { countInZone, type Topology } from "../../base/zones.ts";
import { blockBytesIn, blockCountOf, CHECKSUM_BYTES } from "../../s3/chunks/blocks.ts";
import { dataBlocksIn, decodeStripe } from "../../s3/chunks/coding/stripes.ts";
import { readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { chunkAt, codingTotalsIn } from "../../s3/metadata/chunk-table.ts";
import { CODES, codeName, shardIdOf } from "../../s3/metadata/codes.ts";
import {
  lossesSurvived,
  nodesOf,
  shardsIn,
  strongestForm,
  vitalZones,
} from "../../s3/metadata/layout.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import {
  type Chunk,
  chunkName,
  keyParts,
  objectRow,
  prefixes,
  type Shard,
} from "../../s3/metadata/schema.ts";
import { chunkCountOf, type Spread } from "../../s3/metadata/spread-counts.ts";
import { formsIn, spreadsIn } from "../../s3/metadata/spreads.ts";

/** Checks one chunk's row. `before` is the last row seen of it. `places` are the zones, if they have never changed. */
export function checkLayout(
  chunk: Chunk,
  before: Chunk | undefined,
  nodeCount: number,
  places: Topology,
): string | null {
  const name = chunkName(chunk.id);
  const survived = lossesSurvived(chunk);
  const isInOneZone = chunk.holders.length === 0 && vitalZones(places, chunk).length > 0;
  // The chunks of a single node have one copy until it has grown and copied them.
  const survivedBefore = before === undefined ? 1 : lossesSurvived(before);
  if (survived < Math.min(1, nodeCount - 1, survivedBefore) || isInOneZone)
    return `S-copies ${name} is committed on ${nodesOf(chunk)} alone`;
  for (const code of chunk.shards.length === 0 ? [] : CODES) {
    const shards = shardsIn(chunk, code);
    const nodes = shards.map(({ node }) => node);
    const isCrowded = nodes.some((node) => countInZone(places, nodes, node) > code.parityCount);
    const isDistinct = [nodes, shards.map(({ position }) => position)].every(
      (each) => new Set<unknown>(each).size === shards.length,
    );
    if (isCrowded || !isDistinct) return `S-spread ${name} has its ${codeName(code)} on ${nodes}`;
  }
  if (before === undefined) return null;
  const promised = Math.min(chunk.isReduced || before.isReduced ? 1 : 2, nodeCount - 1);
  return survived < Math.min(promised, lossesSurvived(before))
    ? `S-weaker ${name} survived ${lossesSurvived(before)} lost disks, and now ${survived}`
    : null;
}

export function checkClasses(rows: S3Rows): string | null {
  for (const { value } of [...rows.scan(prefixes.current), ...rows.scan(prefixes.older)]) {
    const version = objectRow.decode(value);
    for (const { chunk } of version.isReduced
      ? []
      : (readManifestParts(rows, version) ?? [version]))
      if (chunk !== null && chunkAt(rows, chunk)?.isReduced === true)
        return `S-class the standard version ${version.etag} has the reduced chunk ${chunkName(chunk)}`;
  }
  return null;
}

export function checkTotals(rows: S3Rows, chunks: readonly Chunk[]): string | null {
  const tallyOf = (some: readonly Chunk[]) => ({
    count: some.length,
    bytes: some.reduce((sum, { size }) => sum + size, 0),
  });
  const unconverted = chunks.filter(({ isUnconverted }) => isUnconverted);
  const marked = Array.from(rows.scan(prefixes.unconverted), ({ key }) => keyParts.chunk(key));
  const wanted = {
    codes: CODES.map((code) => ({
      dataCount: code.dataCount,
      ...tallyOf(chunks.filter((chunk) => strongestForm(chunk) === code)),
    })),
    unconverted: tallyOf(unconverted),
  };
  const tallyBy = (spreads: readonly Spread[]): Map<string, number> =>
    new Map(
      Map.groupBy(spreads, ({ forms }) => JSON.stringify(forms))
        .entries()
        .map(([name, same]) => [name, chunkCountOf(same)]),
    );
  const spreads = chunks.map((chunk) => ({ forms: formsIn(chunk), count: 1 }));
  const { counted, isComplete } = spreadsIn(rows);
  const isRight =
    (!isComplete || Bun.deepEquals(tallyBy(counted), tallyBy(spreads))) &&
    Bun.deepEquals(codingTotalsIn(rows), wanted) &&
    marked.join() === unconverted.map(({ id }) => id).join();
  return isRight ? null : `S-totals the totals or marks of version ${rows.version} are wrong`;
}

export function choicesOf<T>(items: readonly T[], count: number): T[][] {
  if (count === 0) return [[]];
  return items.flatMap((item, at) =>
    choicesOf(items.slice(at + 1), count - 1).map((rest) => [item, ...rest]),
  );
}

/** `contentOf` gives a shard's stored bytes, or null if a fault has harmed it. */
export function checkDecoding(
  chunk: Chunk,
  blockBytes: number,
  contentOf: (shard: Shard) => Uint8Array | null,
): string | null {
  for (const code of CODES) {
    const { dataCount } = code;
    const files = shardsIn(chunk, code).flatMap((shard) => {
      const content = contentOf(shard);
      const stride = blockBytesIn(shardIdOf(chunk.id, shard), blockBytes) + CHECKSUM_BYTES;
      return content === null ? [] : { position: shard.position, content, stride };
    });
    for (const choice of choicesOf(files, dataCount))
      for (let index = 0; index * dataCount < blockCountOf(chunk.size, blockBytes); index++) {
        const stripe = { chunk, dataCount, index, blockBytes };
        const known = new Map<number, Uint8Array>();
        for (const { position, content, stride } of choice)
          if (index * stride < content.length)
            known.set(position, content.subarray(index * stride, (index + 1) * stride));
        const missing = [...Array(dataBlocksIn(stripe)).keys()].filter((at) => !known.has(at));
        if (decodeStripe(stripe, known, missing, (length) => new Uint8Array(length)) === null)
          return `S-decodes the shards ${choice.map(({ position }) => position)} of ${chunkName(chunk.id)} (${codeName(code)}) do not give stripe ${index}`;
      }
  }
  return null;
}
