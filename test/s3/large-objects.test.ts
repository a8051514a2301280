/** Objects of many parts: their manifests, the list that completes them, and what their uploads leave. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { chunkSpans, ManifestCache } from "../../src/engine/s3/chunks/transfer/reader.ts";
import { FREED_CHUNKS_MAX } from "../../src/engine/s3/metadata/change.ts";
import { parseUploadId } from "../../src/engine/s3/metadata/format.ts";
import { manifestRow, PartList, partList } from "../../src/engine/s3/metadata/manifest.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import {
  chunkIdOf,
  type ObjectVersion,
  PART_COUNT_MAX,
  partFields,
  prefixes,
  type S3Part,
} from "../../src/engine/s3/metadata/schema.ts";
import { bucketOf } from "../../src/engine/sim/s3/cluster.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { list, struct, WireReader } from "../../src/engine/wire/codec.ts";
import { record } from "../../src/engine/wire/record.ts";
import { Master, PLAIN } from "./master.ts";

const partOf = (number: number, size: number, value: string | null = null): S3Part => ({
  number,
  size,
  etag: "e".repeat(number % 33),
  checksum: value === null ? null : { algorithm: "CRC32", value },
  chunk: size === 0 ? null : chunkIdOf(1, number),
});
const anyParts = fc
  .array(fc.tuple(fc.nat(9), fc.option(fc.string())), { maxLength: 12 })
  .map((drawn) => drawn.map(([size, value], at) => partOf(2 * at + 1, size, value)));

test("a manifest is stored as a list of parts, and any part or range is found in it", async () => {
  const plainRow = record("manifest", { parts: list(struct(partFields), PART_COUNT_MAX) });
  await fc.assert(
    fc.property(anyParts, fc.nat(60), fc.nat(30), (parts, from, length) => {
      const found = manifestRow.decode(plainRow.encode({ parts })).parts;
      expect([...found]).toEqual(parts);
      expect(manifestRow.encode({ parts: PartList.of(parts) })).toEqual(plainRow.encode({ parts }));
      const after = found.indexAfter(length);
      expect([...found.slice(after, after + 3)]).toEqual(
        parts.filter(({ number }) => number > length).slice(0, 3),
      );
      const bytesIn = (id: string | null, from: number, to: number): string[] =>
        Array.from({ length: to - from }, (_, at) => `${id} ${from + at}`);
      expect(
        chunkSpans(found, from, from + length).flatMap((span) =>
          bytesIn(span.id, span.from, span.to),
        ),
      ).toEqual(
        parts.flatMap(({ chunk, size }) => bytesIn(chunk, 0, size)).slice(from, from + length),
      );
    }),
  );
});

test("a list of parts that is cut short anywhere is refused", () => {
  const { encoded } = PartList.of([partOf(1, 5, "sum"), partOf(2, 0), partOf(3, 7)]);
  for (let length = 0; length < encoded.length; length++)
    expect(() => partList.read(new WireReader(encoded.slice(0, length)), "parts")).toThrow(
      /^parts: /,
    );
});

test("a long manifest is read once, and only so many are remembered", () => {
  const parts = PartList.of(Array.from({ length: PART_COUNT_MAX }, (_, at) => partOf(at + 1, 1)));
  let readCount = 0;
  const rows = { get: () => ++readCount && { parts } } as unknown as S3Rows;
  const manifests = new ManifestCache();
  const read = (manifest: number) => manifests.partsOf(rows, { manifest } as ObjectVersion);
  for (let manifest = 2; manifest <= 100; manifest++) [1, manifest].map(read);
  expect(readCount).toBe(100);
  read(2);
  expect(readCount).toBe(101);
});

test("an upload is not completed with a part that was replaced since the gateway read it", () => {
  const master = new Master();
  const named = {
    ...PLAIN,
    key: "k",
    upload: master.run({ kind: "begin", ...PLAIN, key: "k" }).stamp,
  };
  const upload = (): PartList => {
    const chunk = master.newChunk(1);
    master.run({ kind: "part", ...named, number: 1, chunk });
    return PartList.of([{ ...PLAIN, number: 1, size: 1, chunk: chunk.id }]);
  };
  const errors = [upload(), upload()].map(
    (parts) => master.run({ kind: "complete", ...named, parts }).error,
  );
  expect(errors).toEqual(["InvalidPart", ""]);
});

test("expiry removes all that a large aborted upload leaves, and no part of an open upload", () => {
  const sim = new S3Sim({ seed: 1, nodeCount: 1, settings: {} });
  const { cluster, clients } = sim;
  const node = "a" as NodeId;
  cluster.begin();
  sim.wait([clients.begin(node, "open"), clients.begin(node, "large")]);
  sim.wait([clients.part(node, "open", 1, 5)]);
  const bucketId = bucketOf(cluster.rowsAt(node)!).id;
  const named = {
    ...PLAIN,
    bucketId,
    key: "large",
    upload: parseUploadId(clients.uploads.get("large")!.id)!,
  };
  sim.wait(
    Array.from({ length: 2 * FREED_CHUNKS_MAX + 1 }, (_, at) =>
      clients.operate(node, "part", function* (table) {
        return (yield* table.commit({ kind: "part", ...named, number: at + 1 })).error;
      }),
    ),
  );
  const counts = (): number[] =>
    [prefixes.part, prefixes.dropped, prefixes.manifest].map(
      (prefix) => [...cluster.rowsAt(node)!.scan(prefix)].length,
    );
  sim.wait([clients.abort(node, "large")]);
  expect(counts()).toEqual([FREED_CHUNKS_MAX + 2, 1, 1]);
  sim.wait([sim.expire(node)]);
  expect(counts()).toEqual([1, 0, 0]);
});
