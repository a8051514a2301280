/** What an audit reports after a restore, a restart or a lie, and how its state moves on. */
import { describe, expect, test } from "bun:test";
import { uncheckedWitnessLines } from "../../../src/cmd/s3/audit/unchecked.ts";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import type { AuditReport } from "../../../src/engine/client/audit/run.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { deletionOf } from "../../../src/engine/s3/metadata/commands.ts";
import { rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { DELETE, inBucket } from "../master.ts";
import { LOG_KEY, Operator, POLICY_WITH_URLS } from "./operator.ts";
import { refusal } from "./served.ts";

const namesIn = ({ findings }: AuditReport): string[] =>
  findings.map(({ kind, key = "" }) => `${kind} ${key}`.trim());
const changesIn = ({ changes }: AuditReport): string[] =>
  changes.map(({ change, key }) => `${change} ${key}`);

function write(operator: Operator, ...keys: string[]): Operator {
  for (const key of keys) {
    operator.master.timeMs += 1_000;
    operator.put(key, `${key} at ${operator.master.timeMs}`);
  }
  return operator.publish();
}

function dropRow({ master: { layer } }: Operator, key: string): void {
  layer.rows.delete(rowKeys.current(inBucket.bucketId, key).toHex());
  layer.order = null;
}

describe("after a restore", () => {
  async function restored() {
    const operator = write(new Operator(), "kept", "altered", "deleted");
    const restore = operator.backUp();
    write(operator, "lost", "altered").master.delete("deleted");
    const { saved } = await operator.publish().audit();
    restore();
    return { operator, saved };
  }
  const LOST = ["different altered", "gone lost", "new deleted"];

  test("an audit names what was lost, and lists later writes as changes", async () => {
    const { operator, saved } = await restored();
    const before = await operator.report({ saved });
    expect([before.verdict, before.findings[0]?.code]).toEqual(["tampered", "LOG_HEAD_ROLLBACK"]);
    expect(namesIn(before)).toEqual(["log", "records", ...LOST]);
    const after = await write(operator, "kept", "later", "later", "later").report({ saved });
    expect([after.findings[0]?.code, after.acceptCode]).toEqual([
      "LOG_HEAD_FORK",
      before.acceptCode,
    ]);
    expect(changesIn(after).slice(0, 2)).toEqual(["replaced kept", "added later"]);
  });

  test("a restart hides nothing, and neither does a log without its witnesses", async () => {
    const { operator, saved } = await restored();
    operator.start();
    Object.assign(operator.adopt().publish(), { agesMs: [] });
    const report = await operator.report({
      saved,
      trust: createLogTrust(LOG_KEY, POLICY_WITH_URLS),
      post: silent,
    });
    expect(namesIn(report)).toEqual(["restart", "log", "records", ...LOST]);
    expect([report.acceptCode, report.obstacles[0]?.code]).toEqual([null, "LOG_SIGNATURE"]);
  });

  test("a code accepts its own findings, and none that came after it", async () => {
    const { operator, saved } = await restored();
    const { acceptCode } = await operator.report({ saved });
    const accepted = await operator.audit({ saved, acceptCode: acceptCode! });
    expect((await operator.audit({ saved: accepted.saved })).findings).toEqual([]);
    dropRow(operator, "kept");
    expect((await operator.report({ saved, acceptCode: acceptCode! })).verdict).toBe("tampered");
  });

  test("a bucket that is no longer audited is compared with the state", async () => {
    const operator = write(new Operator(), "a", "b");
    const { saved } = await operator.audit();
    dropRow(operator, "a");
    operator.master.layer.rows.delete(rowKeys.audit(inBucket.bucketId).toHex());
    expect(namesIn(await operator.report({ saved }))).toEqual(["records", "gone a"]);
  });
});

describe("a restart", () => {
  test("keeps the changes before it, and names what went missing between two of them", async () => {
    const operator = write(new Operator(), "a");
    const { saved } = await operator.audit();
    write(operator, "a").start();
    write(operator.adopt(), "brief");
    dropRow(operator, "brief");
    operator.start();
    const report = await operator.adopt().publish().report({ saved });
    expect(namesIn(report)).toEqual(["restart", "restart", "gone brief"]);
    expect(changesIn(report)).toEqual(["replaced a", "added brief"]);
    expect(report.saved.versions.map(({ key }) => key)).toEqual(["a"]);
  });

  test("shows in the log to an auditor who is given a frozen copy of the bucket", async () => {
    const operator = write(new Operator(), "a");
    const { saved } = await operator.audit();
    const freeze = operator.backUp();
    operator.start();
    operator.adopt().publish();
    freeze(false);
    expect(namesIn(await operator.report({ saved }))).toEqual(["records"]);
  });
});

describe("what users see", () => {
  test("an accepted difference is found again once it changes", async () => {
    const operator = write(new Operator(), "a");
    const { saved } = await operator.audit();
    operator.rewrite("object", (text) => text.replace("a", "b"));
    const { acceptCode } = await operator.report({ saved });
    const accepted = (await operator.audit({ saved, acceptCode: acceptCode! })).saved;
    expect((await operator.audit({ saved: accepted })).acceptedCount).toBe(1);
    operator.rewrite("object", (text) => text.replace("a", "c"));
    expect(namesIn(await operator.report({ saved: accepted }))).toEqual(["different a"]);
  });

  test.each([
    [/<Contents><Key>a<.*?<\/Contents>/, "", "gone a"],
    [/<Size>\d/, "<Size>9", "different a"],
    [/<LastModified>\d{4}/, "<LastModified>2016", "different a"],
    ["<Contents>", "<Contents><Key>0</Key><LastModified/></Contents><Contents>", "new 0"],
  ])("the ordinary listing is compared (%#)", async (from, to, found) => {
    const operator = write(new Operator(), "a", "b");
    operator.rewrite("objects", (text) => text.replace(from, to));
    expect(namesIn(await operator.report())).toEqual([found]);
  });

  test("a date is compared, also that of an adopted object once an audit has seen it", async () => {
    const operator = write(new Operator((early) => early.put("adopted")), "put");
    const { saved } = await operator.audit();
    operator.change = (name, honest) =>
      ["listing", "objects"].includes(name)
        ? utf8(
            new TextDecoder()
              .decode(honest)
              .replaceAll(/<LastModified>\d{4}/g, "<LastModified>2016"),
          )
        : honest;
    expect(namesIn(await operator.report())).toEqual(["different put"]);
    expect(namesIn(await operator.report({ saved }))).toEqual([
      "different adopted",
      "different put",
    ]);
  });

  test("a marker whose record is dated by the voters is no finding", async () => {
    const operator = new Operator();
    operator.master.setVersioning("Enabled");
    const items = [deletionOf("a", operator.put("a")), deletionOf("b")];
    operator.master.run({ ...DELETE, items, agreedMs: operator.master.timeMs + 60_000 });
    expect((await operator.publish().audit()).saved.versions).toHaveLength(1);
  });
});

const answering =
  (status: number, text: (size: number) => string) =>
  async ({ oldSize, size }: { oldSize: number; size: number }) =>
    ({ kind: "witness.answered", oldSize, size, status, body: utf8(text(size)) }) as const;
const silent = answering(0, () => "refused");

describe("what proves nothing", () => {
  const trust = createLogTrust(LOG_KEY, POLICY_WITH_URLS);

  test.each([
    ["more entries", answering(409, (size) => `${size + 1}\n`), "unfinished"],
    ["another history", answering(422, () => ""), "unfinished"],
    ["fewer entries", answering(409, (size) => `${size - 1}\n`), "passed"],
    ["nothing", silent, "passed"],
  ])("a witness that tells of %s decides whether the audit is stale", async (_, post, verdict) => {
    expect((await write(new Operator(), "a").report({ trust, post })).verdict).toBe(
      verdict as never,
    );
  });

  test("a witness's checkpoint that is forged or outdated accuses nobody, and is named", async () => {
    const operator = Object.assign(write(new Operator(), "a", "b"), { agesMs: [0, 0] });
    const post = answering(409, () => "3\n");
    const older = operator.checkpoint(2);
    for (const note of [older, older.replace("\n2\n", "\n3\n"), "<html>"]) {
      const get = async () => ({ status: 200, body: utf8(note) });
      const { log } = await operator.audit({ trust, post, get });
      expect(uncheckedWitnessLines(log!.witnesses)).toEqual([
        expect.stringContaining("w3 did not show its checkpoint of 3 entries"),
      ]);
    }
  });

  test("an audit waits for what the witnesses have cosigned", async () => {
    const operator = write(new Operator(), "a", "b");
    let readCount = 0;
    operator.rewrite("checkpoint", (note) => (readCount++ < 3 ? operator.checkpoint(3) : note));
    const post = answering(409, () => "4\n");
    expect((await operator.audit({ trust, post, waitMs: 10_000 })).log?.head.size).toBe(4);
  });

  test("a log that lags behind the state, or lacks a record, neither passes nor accuses", async () => {
    const operator = write(new Operator(), "a");
    const { saved } = await operator.audit();
    write(operator, "b");
    for (const size of [2, 3]) {
      operator.rewrite("checkpoint", () => operator.checkpoint(size));
      const { verdict, obstacles } = await operator.report({ saved });
      expect([verdict, obstacles[0]?.code]).toEqual(["unfinished", "LOG_BEHIND"]);
    }
  });

  test("a refusal is outlasted for as long as it asks, and a proxy's 404 is no loss", async () => {
    const operator = write(new Operator(), "a");
    const plan = { ...operator.plan(), triesMin: 3 };
    operator.change = (_, honest) => {
      if (plan.clock!.nowMs() < 60_000) throw refusal(429, null, "", 30_000);
      return honest;
    };
    expect((await operator.report(plan)).verdict).toBe("passed");
    operator.change = (name, honest) => {
      if (name === "object") throw refusal(404, null);
      return honest;
    };
    expect((await operator.report()).verdict).toBe("unfinished");
  });

  test.each(["state", "records", "listing", "objects", "object", "checkpoint", "tile"])(
    "one maintenance page in place of the %s is asked for again",
    async (target) => {
      const operator = write(new Operator(), "a");
      let pageCount = 0;
      operator.change = (name, honest) =>
        name.split("/")[0] === target && pageCount++ === 0
          ? utf8("<html>Back soon</html>")
          : honest;
      expect((await operator.report({ triesMin: 2 })).verdict).toBe("passed");
    },
  );

  test("a page without an ETag, or a tile of another history, accuses nobody", async () => {
    const operator = write(new Operator(), "a");
    const plan = operator.plan();
    const { send } = plan.client;
    const page = Object.assign([utf8("Back soon")], {
      headers: { "content-type": "text/html" },
      destroy() {},
    });
    plan.client.send = async (ask) => (ask.path === "docs" ? send(ask) : (page as never));
    expect((await operator.report(plan)).verdict).toBe("unfinished");
    operator.change = (name, honest) => (name.startsWith("tile/0") ? honest.toReversed() : honest);
    const { verdict, obstacles } = await operator.report();
    expect([verdict, obstacles[0]?.code]).toEqual(["unfinished", "LOG_BEHIND"]);
  });

  test("an object that is refused hides no other, and a gateway that refuses all is given up", async () => {
    const operator = write(new Operator(), ...Array.from({ length: 100 }, (_, at) => `k${at}`));
    let askedCount = 0;
    const refusing = (refusedCount: number) => {
      askedCount = 0;
      operator.change = (name, honest) => {
        if (name === "object" && askedCount++ < refusedCount) throw refusal(503, "SlowDown");
        return name === "object" ? utf8("other") : honest;
      };
      return operator.report();
    };
    const { findings, obstacles, acceptCode } = await refusing(1);
    expect([findings.length, obstacles.length, acceptCode]).toEqual([99, 1, null]);
    expect([(await refusing(100)).verdict, askedCount < 30]).toEqual(["unfinished", true]);
  });
});
