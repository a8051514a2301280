/** What the leader refuses for Object Lock, whatever a gateway sends and whatever its own clock says. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import * as fc from "fast-check";
import { fromUtf8 } from "../../../src/engine/base/bytes.ts";
import { auditHash, parseRecord } from "../../../src/engine/s3/metadata/audit/record.ts";
import { type CommandOf, deletionOf } from "../../../src/engine/s3/metadata/commands.ts";
import { DAY_MS } from "../../../src/engine/s3/metadata/lifecycle.ts";
import { PartList } from "../../../src/engine/s3/metadata/manifest.ts";
import { findVersion } from "../../../src/engine/s3/metadata/objects.ts";
import {
  bucketRow,
  type LockMode,
  objectRow,
  type Retention,
  type RetentionRule,
  rowKeys,
  uploadRow,
} from "../../../src/engine/s3/metadata/schema.ts";
import { DELETE, inBucket, Master, PLAIN } from "../master.ts";

type Release = Partial<Pick<CommandOf<"delete">, "agreedMs" | "bypasses">>;

const compliance = (untilMs: number): Retention => ({ mode: "COMPLIANCE", untilMs });
const governance = (untilMs: number): Retention => ({ mode: "GOVERNANCE", untilMs });

class Locked extends Master {
  constructor(rule: RetentionRule | null = null) {
    super();
    this.upgrade();
    this.put("before");
    this.setVersioning("Enabled");
    expect(this.run({ kind: "set-lock", ...inBucket, rule }).error).toBe("");
  }

  find(key: string, versionId: string | null = null) {
    const bucket = this.rows.get(rowKeys.bucket("docs"), bucketRow);
    return (bucket && findVersion(this.rows, bucket, key, versionId))?.version;
  }

  remove(key: string, versionId: string | null, release: Release = {}): string | undefined {
    return this.run({ ...DELETE, items: [deletionOf(key, versionId)], ...release }).items[0]?.error;
  }

  retain(
    key: string,
    versionId: string | null,
    retention: Retention | null,
    release: Release = {},
  ) {
    return this.run({ ...DELETE, kind: "retain", key, versionId, retention, ...release }).error;
  }

  hold(key: string, versionId: string | null, isHeld: boolean): string {
    return this.run({ kind: "hold", ...inBucket, key, versionId, isHeld }).error;
  }
}

test("a retention ends at the agreed time, and the leader's clock does not count", () => {
  const master = new Locked();
  const chunk = master.newChunk(9);
  const { versionId } = master.put("k", { chunk, retention: compliance(1_000) });
  master.timeMs = 3_650 * DAY_MS;
  for (const release of [{}, { agreedMs: 999 }, { agreedMs: 999, bypasses: true }])
    expect(master.remove("k", versionId, release)).toBe("ComplianceRetention");
  expect(master.rows.has(rowKeys.chunk(chunk.id))).toBe(true);
  expect(master.remove("k", versionId, { agreedMs: 1_000 })).toBe("");
  expect(master.rows.has(rowKeys.chunk(chunk.id))).toBe(false);
});

test("governance retention yields to a bypass, and a legal hold to nothing", () => {
  const master = new Locked();
  const { versionId } = master.put("k", { retention: governance(1_000), isHeld: true });
  expect(master.remove("k", versionId, { agreedMs: 2_000, bypasses: true })).toBe("LegalHold");
  expect(master.hold("k", versionId, false)).toBe("");
  expect(master.remove("k", versionId)).toBe("GovernanceRetention");
  expect(master.remove("k", versionId, { bypasses: true })).toBe("");
  expect(master.find("k")).toBeUndefined();
});

test("a retention in force can only be extended", () => {
  const master = new Locked();
  const changes = [compliance, governance].flatMap((of) => [of(999), of(1_000), of(1_001)]);
  const allowed = (old: Retention, release: Release): string =>
    [...changes, null]
      .map((wanted) => {
        master.put("k", { retention: old });
        const isDone = master.retain("k", null, wanted, release) === "";
        expect(master.find("k")?.retention).toEqual(isDone ? wanted : old);
        return isDone ? "y" : "-";
      })
      .join("");
  expect(allowed(compliance(1_000), { agreedMs: 999, bypasses: true })).toBe("-yy----");
  expect(allowed(governance(1_000), { agreedMs: 999 })).toBe("----yy-");
  expect(allowed(governance(1_000), { bypasses: true })).toBe("yyyyyyy");
  expect(allowed(compliance(1_000), { agreedMs: 1_000 })).toBe("yyyyyyy");
});

test("locks need Object Lock, which needs versioning and keeps it on", () => {
  const master = new Master();
  const setLock = () => master.run({ kind: "set-lock", ...inBucket, rule: null }).error;
  master.put("k");
  master.upgrade();
  expect(setLock()).toBe("InvalidBucketState");
  const named = { ...DELETE, key: "k", versionId: null };
  for (const command of [
    { kind: "put", ...PLAIN, key: "k", retention: compliance(1) },
    { kind: "begin", ...PLAIN, key: "k", isHeld: true },
    { ...named, kind: "retain", retention: compliance(1) },
    { ...named, kind: "hold", isHeld: true },
  ] as const)
    expect(master.run(command).error).toBe("NoObjectLock");
  master.setVersioning("Enabled");
  expect(setLock()).toBe("");
  for (const versioning of ["Suspended", ""] as const)
    expect(master.run({ kind: "set-bucket", ...inBucket, versioning, isPublic: null }).error).toBe(
      "InvalidBucketState",
    );
});

test("the default retention counts from the agreed time, for puts, copies and uploads", () => {
  const master = new Locked({ mode: "COMPLIANCE", count: 2, isYears: false });
  master.timeMs = 3_650 * DAY_MS;
  expect(master.put("k").error).toBe("SlowDown");
  const { stamp } = master.put("own", { retention: governance(5), isHeld: true });
  master.put("k", { agreedMs: 7 });
  const source = { bucket: "docs", key: "own", versionId: null, stamp, isShared: true };
  master.put("copy", { source: { ...source, keepsTags: true }, agreedMs: 8 });
  for (const [key, retention] of [
    ["parts", null],
    ["own parts", governance(6)],
  ] as const) {
    const upload = master.run({ kind: "begin", ...PLAIN, key, retention }).stamp;
    master.run({ kind: "complete", ...PLAIN, key, upload, parts: PartList.of([]), agreedMs: 9 });
  }
  master.run({
    kind: "set-lock",
    ...inBucket,
    rule: { mode: "GOVERNANCE", count: 1, isYears: true },
  });
  master.put("year", { agreedMs: Date.UTC(2027, 5) });
  master.remove("marker", null);
  const keys = ["before", "own", "k", "copy", "parts", "own parts", "year", "marker"];
  expect(keys.map((key) => master.find(key)?.retention)).toEqual([
    null,
    governance(5),
    ...[7, 8, 9].map((ms) => compliance(2 * DAY_MS + ms)),
    governance(6),
    governance(Date.UTC(2028, 5)),
    null,
  ]);
  expect(master.find("copy")?.isHeld).toBeNull();
});

test("no sequence of commands takes a locked version or its data away", async () => {
  const retention = fc.option(
    fc.record({ mode: fc.constantFrom<LockMode>("COMPLIANCE", "GOVERNANCE"), untilMs: fc.nat(40) }),
  );
  const kind = fc.constantFrom(
    ...["put", "copy", "delete", "expire", "mark", "retain", "hold", "tag", "suspend", "drop"],
  );
  const step = fc.record({ kind, pick: fc.nat(), retention, flag: fc.boolean() });
  await fc.assert(
    fc.property(fc.array(step, { minLength: 30, maxLength: 40 }), (steps) => {
      const master = new Locked();
      const ids = ["null"];
      const key = "before";
      for (const [agreedMs, { kind, pick, retention, flag }] of steps.entries()) {
        const versionId = ids[pick % ids.length]!;
        const stamp = master.find(key, versionId)?.stamp ?? 0;
        const release = { agreedMs, bypasses: flag };
        const before = ids.map((id) => master.find(key, id));
        const source = { bucket: "docs", key, versionId, stamp, isShared: true, keepsTags: true };
        if (kind === "put" || kind === "copy") {
          const data = kind === "put" ? { chunk: master.newChunk(1) } : { source };
          const done = master.put(key, { ...data, retention });
          if (done.error === "") ids.push(done.versionId);
        } else if (kind === "delete" || kind === "mark")
          master.remove(key, kind === "mark" ? null : versionId, release);
        else if (kind === "expire")
          master.run({
            ...DELETE,
            agreedMs,
            items: [{ ...deletionOf(key, versionId), ifStamp: stamp }],
          });
        else if (kind === "retain") master.retain(key, versionId, retention, release);
        else if (kind === "hold") master.hold(key, versionId, flag);
        else if (kind === "tag") master.run({ kind, ...inBucket, key, versionId, tags: [] });
        else if (kind === "suspend") master.setVersioning("Suspended");
        else master.run({ kind: "delete-bucket", ...inBucket });
        for (const [at, old] of before.entries()) {
          const [now, isNamed] = [master.find(key, ids[at]), ids[at] === versionId];
          const isBypassed = isNamed && flag && ["delete", "retain"].includes(kind);
          if (old?.isHeld === true && !(isNamed && kind === "hold")) expect(now?.isHeld).toBe(true);
          if (now?.chunk) expect(master.rows.has(rowKeys.chunk(now.chunk))).toBe(true);
          if (!old?.retention || old.retention.untilMs <= agreedMs) continue;
          if (isBypassed && old.retention.mode === "GOVERNANCE") continue;
          expect([now?.stamp, now?.retention?.mode]).toEqual([old.stamp, old.retention.mode]);
          expect(now?.retention?.untilMs).toBeGreaterThanOrEqual(old.retention.untilMs);
        }
      }
    }),
    { numRuns: 40 },
  );
});

test("an audited bucket records every change of a lock, and no refused one", () => {
  const master = new Locked();
  const [id, sealedSeed] = [auditHash("id"), new Uint8Array(32)];
  master.run({
    kind: "audit-start",
    ...inBucket,
    id,
    sealedSeed,
    saltKey: id,
    replaces: null,
    isKeyLost: null,
  });
  master.run({
    kind: "set-lock",
    ...inBucket,
    rule: { mode: "GOVERNANCE", count: 1, isYears: false },
  });
  const { versionId } = master.put("k", { digests: [], agreedMs: 0, isHeld: true });
  master.remove("k", versionId);
  master.hold("k", versionId, false);
  master.retain("k", versionId, null);
  master.retain("k", versionId, null, { bypasses: true });
  master.retain("k", versionId, governance(1_000));
  master.remove("k", versionId, { bypasses: true });
  const records = Array.from(
    master.rows.scan(rowKeys.recordTexts(inBucket.bucketId)),
    ({ value }) => parseRecord(fromUtf8(value)),
  );
  expect(records.slice(1).map((record) => `${record?.op}: ${record?.detail}`)).toEqual([
    "configure: object lock, GOVERNANCE for 1 day",
    "put: GOVERNANCE until 1970-01-02T00:00:00.000Z, legal hold on",
    "hold: legal hold off",
    "retain: retention removed",
    "retain: GOVERNANCE until 1970-01-01T00:00:01.000Z",
    "delete: retention bypassed",
  ]);
});

test("the rows of fixtures/formats/s3-v3-locks read as they were written", () => {
  const path = new URL("../../../fixtures/formats/s3-v3-locks/rows.json", import.meta.url);
  const rows = JSON.parse(readFileSync(path, "utf8")) as Record<string, string>;
  const raw = (name: string) => Uint8Array.fromHex(rows[name] ?? "");
  expect(bucketRow.decode(raw("bucket"))).toMatchObject({
    versioning: "Enabled",
    lock: { rule: { mode: "GOVERNANCE", count: 3, isYears: true } },
  });
  expect(objectRow.decode(raw("object"))).toMatchObject({
    acl: "private",
    retention: compliance(Date.UTC(2140, 0)),
    isHeld: true,
    auditSeq: 3,
  });
  expect(uploadRow.decode(raw("upload"))).toMatchObject({
    retention: governance(Date.UTC(2140, 0)),
    isHeld: false,
  });
});
