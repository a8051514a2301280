/** The leader's rules for the row format, shared data, batches of deletes and quotas. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { CLIENT, type NodeId } from "../../src/engine/base/ids.ts";
import { Future, spawn } from "../../src/engine/host/task.ts";
import { FINALIZE_OPS, RELEASE_FORMAT } from "../../src/engine/paxos/cluster/finalized.ts";
import { addToOverlay, emptyOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { evaluate } from "../../src/engine/paxos/services/services.ts";
import { overlaid } from "../../src/engine/paxos/services/view.ts";
import { DEFAULT_SETTINGS, type S3Deps } from "../../src/engine/s3/chunks/deps.ts";
import { FormatUpgrader } from "../../src/engine/s3/chunks/upgrade.ts";
import { codingIn } from "../../src/engine/s3/metadata/chunk-table.ts";
import {
  type CopySource,
  commands,
  deletionOf,
  type S3Command,
} from "../../src/engine/s3/metadata/commands.ts";
import {
  FLOOR_S3_FORMAT,
  S3_FORMAT,
  s3FormatOf,
  uploadIdOf,
} from "../../src/engine/s3/metadata/format.ts";
import { listVersions } from "../../src/engine/s3/metadata/listing.ts";
import { PartList } from "../../src/engine/s3/metadata/manifest.ts";
import { findVersion } from "../../src/engine/s3/metadata/objects.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import {
  bucketRow,
  partRow,
  prefixes,
  rowKeys,
  uploadRow,
  versionIdOf,
} from "../../src/engine/s3/metadata/schema.ts";
import { s3Service } from "../../src/engine/s3/metadata/service.ts";
import { countNextRows, INITIAL_USAGE, usageOf } from "../../src/engine/s3/metadata/usage.ts";
import { checkReferences } from "../../src/engine/sim/s3/checkers.ts";
import { type Answer, refused } from "../../src/engine/wire/messages.ts";
import { DELETE, inBucket, Master, MEMBERS, PLAIN } from "./master.ts";

const { bucketId } = inBucket;
const sourceOf = (key: string, stamp: number): CopySource => ({
  bucket: "docs",
  key,
  versionId: null,
  stamp,
  isShared: true,
  keepsTags: true,
});
const newestIn = ({ rows }: Master, key: string) =>
  findVersion(rows, rows.get(rowKeys.bucket("docs"), bucketRow)!, key, null)?.version;
const versionsIn = ({ rows }: Master) =>
  listVersions(rows, {
    bucket: bucketId,
    prefix: "",
    delimiter: "",
    marker: "",
    stampMarker: null,
    countMax: 1_000,
  }).entries;

function upgraded(): Master {
  const master = new Master();
  master.upgrade();
  return master;
}

test("the leader raises the format only if the command names every member", () => {
  const master = new Master();
  expect(master.upgrade(MEMBERS.slice(1)).error).toBe("PreconditionFailed");
  expect(master.upgrade().error).toBe("");
});

test("a new leader records the format of a first upgrade, and never lowers it", () => {
  const layer = emptyOverlay();
  const view = overlaid({ get: () => null, range: () => [] }, layer);
  const proposed: S3Command[] = [
    { kind: "upgrade", format: S3_FORMAT, readers: [], blockBytes: null },
    { kind: "fence", boot: 1 },
  ];
  for (const [version, command] of proposed.entries()) {
    const body = { kind: "table.command", body: commands.encode(command) } as const;
    const queue = [{ id: 1, isForwarded: false, deadlineMs: 0, from: CLIENT, body }];
    addToOverlay(layer, version, evaluate([s3Service], queue, view, version).operations);
    expect(s3FormatOf(new S3Rows(view, version))).toBe(S3_FORMAT);
  }
});

/** Each member reports this release, or is down. */
function upgraderOf(master: Master, reports: Record<string, number | "down">): FormatUpgrader {
  let monotonicMs = 0;
  const answerOf = (release: number | "down"): Answer =>
    release === "down"
      ? refused("UNAVAILABLE", "down")
      : { kind: "chunk.report-is", release, capacityBytes: 0 };
  const deps: Partial<S3Deps> = {
    ask: (body) => new Future<Answer>().resolve(master.ask(body)),
    call: (to: NodeId) => new Future<Answer>().resolve(answerOf(reports[to] ?? "down")),
    read: (work) => work(master.rows),
    members: () => MEMBERS,
    settings: DEFAULT_SETTINGS,
    monotonicMs: () => (monotonicMs += 1_000),
  };
  return new FormatUpgrader(deps as S3Deps);
}

test("the floor's format needs no member's answer, and a newer one needs all on this release", () => {
  const master = new Master();
  const newest = RELEASE_FORMAT;
  const reports: Parameters<typeof upgraderOf>[1] = { a: newest, b: newest - 1, c: "down" };
  const upgrader = upgraderOf(master, reports);
  const require = (format?: number) => () => spawn(upgrader.require(format)).result();
  require()();
  expect(require(FLOOR_S3_FORMAT + 1)).toThrow("b runs an older one, and c does not answer");
  expect(s3FormatOf(master.rows)).toBe(FLOOR_S3_FORMAT);
});

test("a new cluster codes its standard class from its first command on, without any member's answer", () => {
  const master = new Master();
  master.run({ kind: "delete-bucket", ...inBucket });
  addToOverlay(master.layer, 0, FINALIZE_OPS);
  spawn(upgraderOf(master, { a: "down", b: "down", c: "down" }).require()).result();
  expect(codingIn(master.rows)?.isStandardCoded).toBe(true);
});

test("an upload keeps its ID through each upgrade, and the format never falls", () => {
  const master = new Master();
  const uploads = [3, 4, 3].map((format) => {
    const { stamp } = master.run({ kind: "begin", ...PLAIN, key: "k" });
    const id = uploadIdOf(master.rows, stamp);
    master.upgrade(MEMBERS, format);
    return { stamp, id };
  });
  expect(uploads.map(({ id }) => id[0])).toEqual(["0", "u", "u"]);
  for (const { stamp, id } of uploads) expect(uploadIdOf(master.rows, stamp)).toBe(id);
  expect(master.upgrade(MEMBERS, S3_FORMAT + 1).error).toBe("PreconditionFailed");
  expect(s3FormatOf(master.rows)).toBe(4);
});

test("a copy is refused once its source is replaced or deleted, and takes the source's newest tags", () => {
  const master = upgraded();
  const stale = sourceOf("k", master.put("k", { chunk: master.newChunk(1) }).stamp);
  const source = sourceOf("k", master.put("k", { chunk: master.newChunk(2) }).stamp);
  const upload = master.run({ kind: "begin", ...PLAIN, key: "k" }).stamp;
  for (const isShared of [true, false]) {
    const fields = { source: { ...stale, isShared }, chunk: master.newChunk(1) };
    expect(master.put("k", fields).error).toBe("ConditionalRequestConflict");
    expect(
      master.run({ kind: "part", ...PLAIN, key: "k", upload, number: 1, ...fields }).error,
    ).toBe("ConditionalRequestConflict");
  }
  const tags = [{ name: "set", value: "meanwhile" }];
  master.run({ kind: "tag", ...inBucket, key: "k", versionId: null, tags });
  const { stamp } = master.put("k", { source });
  expect(newestIn(master, "k")).toMatchObject({ stamp, size: 2, tags });
  master.delete("k");
  expect(master.put("k", { source: sourceOf("k", stamp) }).error).toBe(
    "ConditionalRequestConflict",
  );
});

test("an item of a delete sees the version that an earlier item made current", () => {
  const master = new Master();
  master.setVersioning("Enabled");
  const [older, newer] = [master.put("k"), master.put("k")];
  const items = [
    deletionOf("k", newer.versionId),
    { ...deletionOf("k", older.versionId), ifStamp: older.stamp },
  ];
  while (items.length > 0) items.splice(0, master.run({ ...DELETE, items }).items.length);
  expect(newestIn(master, "k")?.stamp).toBe(older.stamp);
});

test("a quota refuses growth, and nothing else", () => {
  const master = upgraded();
  const put = (key: string, size: number) => master.put(key, { chunk: master.newChunk(size) });
  const source = sourceOf("a", put("a", 60).stamp);
  const limit = (quotaBytes: number | null) =>
    master.run({ kind: "set-quota", ...inBucket, quotaBytes }).error;
  expect(limit(100)).toBe("PreconditionFailed");
  master.run({ kind: "count", ...inBucket });
  limit(100);
  const upload = master.run({ kind: "begin", ...PLAIN, key: "u" }).stamp;
  const part = (size: number) =>
    master.run({
      kind: "part",
      ...PLAIN,
      key: "u",
      upload,
      number: 1,
      chunk: master.newChunk(size),
    });
  const over = [put("b", 41), master.put("b", { source }), part(41)];
  expect(over.map(({ error }) => error)).toEqual(over.map(() => "QuotaExceeded"));
  expect([part(40).error, put("b", 1).error]).toEqual(["", "QuotaExceeded"]);
  limit(10);
  expect([put("a", 50).error, put("a", 51).error, master.delete("a").error]).toEqual([
    "",
    "QuotaExceeded",
    "",
  ]);
  limit(null);
  expect(put("a", 1_000).error).toBe("");
});

const key = fc.constantFrom("a", "b", "c");
const step = fc.record({
  kind: fc.constantFrom(
    "put",
    "copy",
    "copy",
    "part",
    "copy part",
    "copy part",
    "complete",
    "abort",
    "delete",
    "delete some",
    "Enabled",
    "Suspended",
  ),
  key,
  other: key,
  picks: fc.array(fc.nat(20), { minLength: 1, maxLength: 6 }),
});

test("after any commands, references and counts are exact, and each key's newest version is its current one", async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 10, maxLength: 50 }), (steps) => {
      const master = upgraded();
      master.run({ kind: "count", ...inBucket });
      const uploads = new Map<string, number>();
      for (const { kind, key, other, picks } of steps) {
        const upload = uploads.get(key) ?? master.run({ kind: "begin", ...PLAIN, key }).stamp;
        uploads.set(key, upload);
        const ofPart = {
          kind: "part",
          ...PLAIN,
          key,
          upload,
          number: 1 + (picks[0]! % 3),
        } as const;
        const from = newestIn(master, other);
        const source = from?.isMarker === false ? sourceOf(other, from.stamp) : null;
        if (kind === "put" && picks[0]! % 2 === 1)
          master.put(key, { inline: new Uint8Array(picks[0]!) });
        else if (kind === "put") master.put(key, { chunk: master.newChunk(1 + picks[0]!) });
        else if (kind === "copy") master.put(key, { source });
        else if (kind === "part") master.run({ ...ofPart, chunk: master.newChunk(7) });
        else if (kind === "copy part") {
          if (from?.chunk)
            master.run({
              ...ofPart,
              source,
              chunk: { id: from.chunk, size: from.size, holders: [] },
            });
        } else if (kind === "complete" || kind === "abort") {
          const stored = Array.from(master.rows.scan(rowKeys.partsOf(upload)), ({ value }) =>
            partRow.decode(value),
          );
          expect(
            master.run({
              kind,
              ...PLAIN,
              key,
              upload,
              parts: PartList.of(stored.slice(picks[0]! % 2)),
            } as S3Command).error,
          ).toBe("");
          uploads.delete(key);
        } else if (kind === "delete") master.delete(key);
        else if (kind === "delete some") {
          const all = versionsIn(master);
          const items = picks.map((at) =>
            all[at] ? deletionOf(all[at].key, versionIdOf(all[at].head)) : deletionOf(key),
          );
          while (items.length > 0) items.splice(0, master.run({ ...DELETE, items }).items.length);
        } else master.setVersioning(kind);
        const { rows } = master;
        expect(checkReferences(rows)).toBeNull();
        expect(usageOf(rows, bucketId)).toEqual(countNextRows(rows, bucketId, "", INITIAL_USAGE));
        const newest = versionsIn(master).filter(
          ({ isLatest, head }) => isLatest && !head.isMarker,
        );
        expect([...rows.scan(prefixes.current)]).toHaveLength(newest.length);
      }
    }),
    { numRuns: 100 },
  );
});

test("a part that was written in the clear is refused once its upload has got a data key", () => {
  const master = new Master();
  addToOverlay(master.layer, 0, FINALIZE_OPS);
  const { stamp } = master.put("source", { chunk: master.newChunk(64) });
  const source = { ...inBucket, key: "source", versionId: null, stamp, isShared: false };
  const named = { ...PLAIN, key: "k" };
  let upload = master.run({ kind: "begin", ...named }).stamp;
  const encrypt = (fill: number) => {
    const encryption = { isCustomer: false, sealedKey: new Uint8Array(60).fill(fill) };
    return master.run({ kind: "encrypt-upload", ...named, upload, encryption }).error;
  };
  const part = (more: object) =>
    master.run({ kind: "part", ...named, upload, number: 1, chunk: master.newChunk(64), ...more })
      .error;
  expect([encrypt(1), part({}), part({ source: { ...source, keepsTags: false } })]).toEqual([
    "",
    "SlowDown",
    "ConditionalRequestConflict",
  ]);
  expect([part({ isEncrypted: true }), encrypt(2)]).toEqual(["", ""]);
  const row = master.rows.get(rowKeys.upload(inBucket.bucketId, "k", upload), uploadRow);
  expect(row?.encryption?.sealedKey[0]).toBe(1);
  upload = master.run({ kind: "begin", ...named }).stamp;
  expect([part({}), encrypt(3)]).toEqual(["", "InvalidRequest"]);
});
