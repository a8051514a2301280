/** A dishonest operator, who has every disk and every key of real nodes. The audit catches each act. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { rmSync } from "node:fs";
import { forgeChunkFile } from "../../../src/cmd/demo/audit.ts";
import { parseLogKeyOption } from "../../../src/cmd/log/verify-input.ts";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { auditBucket, auditErrorOf } from "../../../src/engine/client/audit/run.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { urlSource } from "../../../src/engine/client/log/client.ts";
import { S3Client, type S3ClientRequest } from "../../../src/engine/client/s3.ts";
import { openDisk } from "../../../src/engine/node/store/disk.ts";
import { storedView } from "../../../src/engine/paxos/services/view.ts";
import type { AuditFinding } from "../../../src/engine/s3/audit/findings.ts";
import { SEALED_FOLDER } from "../../../src/engine/s3/chunks/storage/chunks.ts";
import {
  auditHash,
  parseRecord,
  recordText,
} from "../../../src/engine/s3/metadata/audit/record.ts";
import { auditOf } from "../../../src/engine/s3/metadata/audit/trail.ts";
import { NO_VALUE, RAW_CODEC, S3Rows } from "../../../src/engine/s3/metadata/rows.ts";
import { auditRow, bucketRow, objectRow, rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { eventually } from "../../cluster/eventually.ts";
import { chunkFiles, flipBit, randomBytes, sdkAt } from "../cluster.ts";
import { AuditedCluster, verdictOf } from "./cluster.ts";

setDefaultTimeout(120_000);

type Edit = (rows: S3Rows, bucket: number) => void;
const recordAt = (rows: S3Rows, bucket: number, seq: number) =>
  rows.get(rowKeys.record(bucket, seq), RAW_CODEC)!;

/** Each bucket has the records start, ready, put a, put b, put c. */
const EDITS: Record<string, Edit> = {
  replaced(rows, bucket) {
    const key = rowKeys.current(bucket, "b");
    rows.put(key, objectRow.encode({ ...rows.get(key, objectRow)!, etag: "0".repeat(32) }));
  },
  removed: (rows, bucket) => rows.delete(rowKeys.current(bucket, "b")),
  planted: (rows, bucket) =>
    rows.put(rowKeys.current(bucket, "d"), rows.get(rowKeys.current(bucket, "b"), RAW_CODEC)!),
  dropped: (rows, bucket) => rows.delete(rowKeys.record(bucket, 3)),
  reordered(rows, bucket) {
    const [third, fourth] = [recordAt(rows, bucket, 3), recordAt(rows, bucket, 4)];
    rows.put(rowKeys.record(bucket, 3), fourth);
    rows.put(rowKeys.record(bucket, 4), third);
  },
  /** The last write and its record are undone, so that all rows agree. */
  shortened(rows, bucket) {
    rows.delete(rowKeys.current(bucket, "c"));
    rows.delete(rowKeys.record(bucket, 4));
    const head = auditHash(recordAt(rows, bucket, 3));
    rows.put(
      rowKeys.audit(bucket),
      auditRow.encode({ ...auditOf(rows, bucket)!, count: 4, logged: 4, head }),
    );
  },
  /** The same, and below a client writes again, so the relay signs a second record 4. */
  forked: (rows, bucket) => EDITS["shortened"]!(rows, bucket),
  /** A deletion with a proper record, which the relay is told to pass over. */
  unlogged(rows, bucket) {
    const audit = auditOf(rows, bucket)!;
    const text = recordText({
      ...parseRecord(fromUtf8(recordAt(rows, bucket, 4)))!,
      seq: 5,
      prev: audit.head,
      op: "delete",
    });
    rows.delete(rowKeys.current(bucket, "c"));
    rows.put(rowKeys.record(bucket, 5), utf8(text));
    rows.put(
      rowKeys.audit(bucket),
      auditRow.encode({ ...audit, count: 6, logged: 6, head: auditHash(text) }),
    );
    rows.put(rowKeys.auditWork(bucket), NO_VALUE);
  },
};

const live = new AuditedCluster();
const fresh = async (bucket: string, ...words: string[]) =>
  verdictOf(await live.run("s3", "audit", bucket, "--vkey", live.ready.log.vkey, ...words));
const put = (Bucket: string, Key: string, Body: Uint8Array | string = Key) =>
  sdkAt(live, 1, 10).putObject({ Bucket, Key, Body });

async function editEveryStore(): Promise<void> {
  for (const id of live.ids) {
    const disk = await openDisk(live.path(id), { create: false });
    const snap = disk.snapshot();
    const rows = new S3Rows(storedView(snap), 0);
    for (const [name, edit] of Object.entries(EDITS))
      edit(rows, rows.get(rowKeys.bucket(name), bucketRow)!.id);
    const batch = rows.ops();
    snap[Symbol.dispose]();
    await disk.write({ db: "replicated", batch, wroteAt: 1 });
    await disk.close();
  }
}

beforeAll(async () => {
  await live.open();
  for (const bucket of [...Object.keys(EDITS), "honest"]) {
    await live.json("s3", "bucket", "create", bucket, "--audit");
    for (const key of ["a", "b", "c"]) await put(bucket, key);
  }
  for (const bucket of ["removed", "shortened", "forked", "unlogged", "honest"])
    await live.audit(bucket);
  await eventually(
    async () => (await fetch(`${live.admin(0)}/metrics`)).text(),
    (text) => text.includes("\ncairn_s3_audit_backlog 0\n"),
  );
  await live.settled();
  await live.stopUp();
  await editEveryStore();
  await live.startUp();
}, 120_000);
afterAll(() => live[Symbol.asyncDispose]());

test.each([
  ["replaced", '"b" is not what record 3 stored'],
  ["removed", '"b" is gone: record 3 stored it'],
  ["planted", '"d" is in the bucket, but no record put it there'],
  ["dropped", "record 3 is missing"],
  ["reordered", "record 3 is missing: record 4 is in its place"],
  ["shortened", "record 4 is entry"],
])("a first audit catches what was %s", async (bucket, says) => {
  expect(await fresh(bucket)).toStartWith(`7 error[S3_AUDIT]: ${says}`);
});

test("so does a later audit, and an untouched bucket passes", async () => {
  expect(await live.verdict("removed")).toStartWith('7 error[S3_AUDIT]: "b" is gone');
  expect(await live.verdict("shortened")).toStartWith("7 error[S3_AUDIT]: record 4 is gone");
  expect(await live.verdict("unlogged", "--timeout", "3s")).toStartWith(
    "6 error[LOG_BEHIND]: record 5 is not in the log",
  );
  expect(await live.audit("honest", "--deep")).toMatchObject({ newRecords: 0, hashed: 3 });
});

test("two histories are caught by whoever saw the first, and by whoever sees only the second", async () => {
  await put("forked", "c", "another");
  await live.json("s3", "proof", "forked/c");
  const { status, stdout } = await live.run(...live.auditWords("forked"));
  expect([status, stdout]).toEqual([
    7,
    expect.stringMatching(/record 4, of "c", .* two histories/),
  ]);
  expect(await fresh("forked")).toMatch(/^7 .* record 4, .* two histories/);
});

test("swapped bytes with right checksums pass a scrub, and fail a deep audit", async () => {
  const [real, forged] = [randomBytes(100_000), randomBytes(100_000)];
  await live.json("s3", "bucket", "create", "swapped", "--audit");
  await put("swapped", "ledger", real);
  for (const id of live.ids)
    await eventually(() => forgeChunkFile(live.path(id), real, forged), Boolean);
  expect((await live.run("s3", "scrub")).status).toBe(0);
  expect(await fresh("swapped", "--deep")).toBe(
    '7 error[S3_AUDIT]: "ledger" is not what record 2 stored: its bytes differ',
  );
});

test("bytes that are damaged on every disk fail a deep audit, also behind the first block", async () => {
  await live.json("s3", "bucket", "create", "edited", "--audit");
  await put("edited", "film", randomBytes(3_000_000));
  for (const id of live.ids) {
    const large = () => chunkFiles(live.path(id)).filter((file) => Bun.file(file).size > 3_000_000);
    const [file = ""] = await eventually(
      large,
      ([first]) => first?.includes(SEALED_FOLDER) === true,
    );
    flipBit(file, 2_900_000);
  }
  expect(await fresh("edited", "--deep")).toBe(
    '7 error[S3_AUDIT]: "film" is not what record 2 stored: the cluster finds no intact copy of its data',
  );
  await sdkAt(live, 1, 10).deleteObject({ Bucket: "edited", Key: "film" });
});

const accessOf = () => ({ ...live.ready.s3, url: live.node(1).s3 });
const planFor = (bucket: string) => ({
  bucket,
  client: new S3Client(accessOf(), 60_000),
  log: urlSource(live.node(1).log, 60_000),
  trust: createLogTrust(parseLogKeyOption(live.ready.log.vkey)),
  saved: null,
  wantedId: undefined,
  isDeep: true,
  waitMs: 60_000,
});

/** A deep audit through a gateway that does `before` ahead of the first read, and may serve other bytes. */
async function auditWith(bucket: string, before: () => Promise<unknown>, isLying: boolean) {
  let done: Promise<unknown> | null = null;
  class Gateway extends S3Client {
    override async send(ask: S3ClientRequest) {
      if (ask.path === bucket) return super.send(ask);
      done ??= before();
      await done;
      return super.send(isLying ? { method: "GET", path: "honest/b" } : ask);
    }
  }
  return auditBucket({ ...planFor(bucket), client: new Gateway(accessOf(), 60_000) });
}

test("an auditor can change its witnesses and keep its state", async () => {
  await live.json("s3", "bucket", "create", "cosigned", "--audit");
  const plan = planFor("cosigned");
  const { saved } = await auditBucket(plan);
  await put("cosigned", "k");
  await live.json("s3", "proof", "cosigned/k", "--node", "b");
  // The new witnesses have cosigned every checkpoint but the saved one.
  const open = (note: string) => plan.trust.open(note === saved.checkpoint ? "" : note);
  expect(await auditBucket({ ...plan, saved, trust: { ...plan.trust, open } })).toMatchObject({
    verdict: "passed",
    hashed: 1,
  });
});

test("a write during a deep audit excuses its own version, and no other", async () => {
  const [s3, Bucket, Key] = [sdkAt(live, 1, 10), "hot", "k"];
  await live.json("s3", "bucket", "create", Bucket, "--audit");
  await put(Bucket, Key);
  const customer = { SSECustomerAlgorithm: "AES256", SSECustomerKey: "k".repeat(32) };
  const replace = () => s3.putObject({ Bucket, Key, Body: "sealed", ...customer });
  expect(await auditWith(Bucket, replace, false)).toMatchObject({
    verdict: "passed",
    hashed: 0,
    skipped: 1,
  });
  await put(Bucket, Key);
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  const hide = () => s3.deleteObject({ Bucket, Key });
  const touch = async () => s3.deleteObject({ Bucket, Key, VersionId: (await hide()).VersionId });
  expect(auditErrorOf(await auditWith(Bucket, touch, true))?.message).toEndWith("its bytes differ");
  expect(await auditWith(Bucket, hide, false)).toMatchObject({
    verdict: "passed",
    hashed: 1,
    skipped: 0,
  });
});

test("last week's backup is whole and passes by itself, but not with an auditor's state", async () => {
  const backup = async (...words: string[]) => {
    const env = { ...live.bench.env, CAIRN_BACKUP_PASSPHRASE: "a passphrase for this test" };
    const child = Bun.spawn([...live.bench.program, "backup", ...words], {
      env,
      stdout: "ignore",
      stderr: "pipe",
    });
    const notes = await new Response(child.stderr).text();
    expect(await child.exited, notes).toBe(0);
    return notes;
  };
  const target = `dir:${live.file("backups")}`;
  await backup("create", "--init", "--to", target, "--cluster", live.bench.data);
  const only = ["--only", "bucket:honest", "--as", "copy", "--cluster", live.bench.data];
  expect(await backup("restore", "--from", target, ...only)).toContain("this copy is not");
  await put("honest", "this week");
  await live.audit("honest");
  await live.stopUp();
  rmSync(live.bench.data, { recursive: true });
  await backup("restore", "--from", target, "--dir", live.bench.data, "--nodes", "3");
  await live.startUp();
  expect(await fresh("honest", "--deep")).toBe("0");
  expect(await live.verdict("honest", "--timeout", "3s")).toStartWith("7 error[LOG_HEAD_ROLLBACK]");
  await live.json("log", "resume", "--accept-fork");
  await put("honest", "next week");
  await live.json("s3", "proof", "honest/next week");
  expect(await live.verdict("honest")).toStartWith("7 error[LOG_HEAD_FORK]");
  await live.json("s3", "bucket", "audit", "honest", "--restart", "--yes");
  const { stdout } = await live.run(...live.auditWords("honest"), "--json", "--timeout", "60s");
  const { verdict, error, findings, added, acceptCode } = JSON.parse(stdout);
  expect([verdict, error.exit, added]).toMatchObject(["tampered", 7, [{ key: "next week" }]]);
  expect(findings.filter(({ key }: AuditFinding) => key)).toMatchObject([
    { kind: "gone", key: "this week" },
  ]);
  await live.audit("honest", "--accept", acceptCode);
  expect(await live.audit("honest", "--deep")).toMatchObject({ findings: [], hashed: 4 });
});
