/** No object becomes weaker unasked, and policies can name the class. The leader's rows are in memory. */
import { expect, test } from "bun:test";
import { FREED_CHUNKS_MAX } from "../../src/engine/s3/metadata/change.ts";
import { chunkAt, codingIn } from "../../src/engine/s3/metadata/chunk-table.ts";
import { S3_FORMAT } from "../../src/engine/s3/metadata/format.ts";
import { rowKeys, uploadRow } from "../../src/engine/s3/metadata/schema.ts";
import { Bench, statement } from "./identity/bench.ts";
import { inBucket, Master, MEMBERS, PLAIN } from "./master.ts";

/** Begins a reduced upload with `sentCount` parts, copies one from a standard object, and returns what is reduced then. */
function afterPartCopy(sentCount: number, isReducedAsked: boolean) {
  const master = new Master();
  master.run({ kind: "upgrade", format: S3_FORMAT, readers: MEMBERS, blockBytes: 16 });
  expect(codingIn(master.rows)).not.toBeNull();
  const { stamp } = master.put("source", { chunk: master.newChunk(64) });
  const begin = { kind: "begin", ...PLAIN, key: "k", isReduced: true, isReducedAsked } as const;
  const upload = master.run(begin).stamp;
  const addPart = (number: number, source: object | null) => {
    const chunk = master.newChunk(64);
    const part = { kind: "part", ...PLAIN, key: "k", upload, number, chunk, source };
    expect(master.run(part).error).toBe("");
    return chunk.id;
  };
  const [sent] = Array.from({ length: sentCount }, (_, at) => addPart(at + 2, null));
  const source = { ...inBucket, key: "source", versionId: null, stamp };
  const copied = addPart(1, { ...source, isShared: false, keepsTags: false });
  return {
    upload: master.rows.get(rowKeys.upload(inBucket.bucketId, "k", upload), uploadRow)?.isReduced,
    sent: chunkAt(master.rows, sent)?.isReduced,
    copied: chunkAt(master.rows, copied)?.isReduced,
  };
}

test("a part from a standard object makes its upload standard, with the parts that it has", () => {
  expect(afterPartCopy(2, false)).toEqual({ upload: false, sent: false, copied: false });
  expect(afterPartCopy(2, true)).toEqual({ upload: true, sent: true, copied: true });
  const ofMany = afterPartCopy(FREED_CHUNKS_MAX + 1, false);
  expect(ofMany).toEqual({ upload: true, sent: true, copied: false });
});

const Condition = { StringEquals: { "s3:x-amz-storage-class": "REDUCED_REDUNDANCY" } };
const DENIAL = statement("Deny", "s3:PutObject", "docs/*", { Condition });

test("a policy can deny the reduced class", async () => {
  const bench = new Bench();
  const ada = await bench.user("ada", statement("Allow", "s3:PutObject", "docs/*"), DENIAL);
  const begin = (name: string) =>
    bench.code(ada, "POST /docs/k?uploads", { headers: { "x-amz-storage-class": name } });
  expect([await begin("STANDARD"), await begin("REDUCED_REDUNDANCY")]).toEqual([
    "ok",
    "AccessDenied",
  ]);
});
