/** Whole audits and histories of a dishonest operator, without processes. */
import { describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beginAudit } from "../../../src/cmd/s3/audit/bucket.ts";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { readSavedAudit, writeSavedAudit } from "../../../src/engine/client/audit/state-file.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { deletionOf } from "../../../src/engine/s3/metadata/commands.ts";
import type { Retention } from "../../../src/engine/s3/metadata/schema.ts";
import { DELETE, inBucket } from "../master.ts";
import { AUDIT_ID, LOG_KEY, Operator, POLICY } from "./operator.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** `passes`, or the code and the message. */
const verdictOf = (work: Promise<unknown>): Promise<string> =>
  work.then(
    () => "passes",
    (error: unknown) => {
      if (error instanceof EngineError) return `${error.code}: ${error.message}`;
      throw error;
    },
  );

/** Its records are start, ready, put march, and then these puts. */
function ledger(...puts: [key: string, body: string][]): Operator {
  const operator = new Operator();
  operator.put("march", "paid 100");
  for (const [key, body] of puts) operator.put(key, body);
  return operator.publish();
}

describe("freshness", () => {
  const witnessed = (agesMs: number[], maxAgeMs?: number) =>
    Object.assign(ledger(), { agesMs }).audit({ trust: createLogTrust(LOG_KEY, POLICY, maxAgeMs) });

  test.each([
    ["an old copy of the log", [30 * DAY_MS, 30 * DAY_MS, 30 * DAY_MS], "w1 30 days ago"],
    ["one fresh witness, which is no quorum", [0, 25 * HOUR_MS, 25 * HOUR_MS], "w2 25 hours ago"],
    ["a cosignature from the future", [0, -365 * DAY_MS, 2 * DAY_MS], "w2 365 days in the future"],
    ["a quorum from the future", [-HOUR_MS, -HOUR_MS], "w1 60 minutes in the future"],
    ["a time that no date holds", [0, -9e18], "in the future"],
  ])("an audit refuses %s", async (_, agesMs, says) => {
    const verdict = await verdictOf(witnessed(agesMs));
    expect(verdict).toStartWith("LOG_HEAD_STALE");
    expect(verdict).toContain(says);
  });

  test("the evidence is as old as the last witness of the newest quorum", async () => {
    const beforeMs = Date.now() - 1_000;
    const { cosignedMs } = (await witnessed([30 * DAY_MS, -60_000, 23 * HOUR_MS])).log!.head;
    expect(cosignedMs! + 23 * HOUR_MS).toBeWithin(beforeMs, Date.now() + 1);
    expect(await verdictOf(witnessed([0, 2 * HOUR_MS], HOUR_MS))).toStartWith("LOG_HEAD_STALE");
    expect(await verdictOf(witnessed([0, 2 * DAY_MS], 3 * DAY_MS))).toBe("passes");
  });

  test("a log that too few witnesses have cosigned, or only without a time, is refused", async () => {
    for (const agesMs of [[0], [0, Number.POSITIVE_INFINITY]])
      expect(await verdictOf(witnessed(agesMs))).toStartWith("LOG_SIGNATURE: quorum not reached");
  });

  test("an audit waits for cosignatures that are being renewed", async () => {
    const operator = Object.assign(ledger(), { agesMs: [2 * DAY_MS, 2 * DAY_MS] });
    operator.rewrite("checkpoint", (note) => {
      operator.agesMs = [0, 0];
      return note;
    });
    const plan = { trust: createLogTrust(LOG_KEY, POLICY), waitMs: 60_000 };
    expect(await verdictOf(operator.audit(plan))).toBe("passes");
  });
});

describe("changes", () => {
  test("an audit lists each replacement and deletion since its state, once", async () => {
    const operator = ledger(["april", "x"], ["april", "y"], ["may", "x"]);
    const { saved } = await operator.audit();
    operator.put("june");
    operator.put("march", "paid 1");
    operator.master.delete("april");
    operator.master.setVersioning("Enabled");
    operator.put("may", "x");
    operator.master.delete("june");
    operator.master.setVersioning("Suspended");
    operator.master.delete("march");
    const next = await operator.publish().audit({ saved });
    expect(next.changes.map(({ change, key }) => `${change} ${key}`)).toEqual([
      "added june",
      "replaced march",
      "deleted april",
      "superseded may",
      "hidden june",
      "deleted march",
    ]);
    expect((await operator.audit({ saved: next.saved })).changes).toEqual([]);
  });

  test("a replacement at the very end of an audit is listed by the next, once the log has it", async () => {
    const operator = ledger();
    const { saved } = await operator.audit();
    operator.put("april");
    let checkpointCount = 0;
    operator.change = (name, honest) => {
      if (name !== "checkpoint" || ++checkpointCount !== 2) return honest;
      operator.publish().put("march", "paid 1");
      return utf8(operator.checkpoint());
    };
    const during = await operator.audit({ saved, waitMs: 60_000 });
    expect([during.saved.count, during.changes]).toMatchObject([5, [{ key: "april" }]]);
    const after = await operator.publish().audit({ saved: during.saved });
    expect(after.changes).toMatchObject([{ seq: 4, change: "replaced", key: "march" }]);
  });
});

describe("a history", () => {
  const replaced = (): Operator => ledger(["april", "x"], ["march", "paid 1"]);
  const without = (seq: number) => (text: string) =>
    text.replace(new RegExp(`^.*"seq":${seq},.*\n`, "m"), "");
  const cutShort = (text: string): string => without(4)(text).replace('"count":5', '"count":4');

  test.each([
    ["a gap", without(3), "record 3 is missing"],
    ["a missing end", without(4), "record 4 is missing"],
    ["a rewritten record", (text: string) => text.replace("april", "other"), "record 4 does not"],
  ])("fails on %s, even without the log", async (_, edit, says) => {
    const operator = replaced();
    operator.rewrite("records", edit);
    expect(await verdictOf(operator.history(false))).toStartWith(`S3_AUDIT: ${says}`);
  });

  test.each([
    ["a shortened chain", cutShort, "record 4 is entry 4"],
    [
      "another writer",
      (text: string) => text.replace(/("seq":4,.*"by":")/, "$1x"),
      "two histories",
    ],
    [
      "another time",
      (text: string) => text.replace(/("seq":4,.*"timeMs":)/, "$11"),
      "two histories",
    ],
  ])("fails on %s that only the log shows", async (_, edit, says) => {
    const operator = replaced();
    operator.rewrite("records", edit);
    expect(await verdictOf(operator.history())).toContain(says);
  });

  test("shows a record that was held back at first, and fails on one that the log lacks", async () => {
    const operator = replaced();
    let pageCount = 0;
    operator.rewrite("records", (text) => (pageCount++ === 0 ? cutShort(text) : text));
    expect((await operator.history()).map(({ seq }) => seq)).toEqual([0, 1, 2, 3, 4]);
    operator.entries.pop();
    expect(await verdictOf(operator.history())).toStartWith(
      "LOG_BEHIND: record 4 is not in the log",
    );
  });

  test("has the records of an earlier audit too", async () => {
    const operator = ledger();
    operator.start();
    const ops = (await operator.history(false)).map(({ op }) => op);
    expect(ops).toEqual(["start", "ready", "put", "end", "start"]);
  });
});

describe("locks", () => {
  const untilMs = Date.now() + 30 * DAY_MS;

  /** The operator overrules a lock by lying about the time, or by bypassing it. */
  function locked(retention: Retention | null) {
    const operator = new Operator();
    operator.master.setVersioning("Enabled");
    operator.master.run({ kind: "set-lock", ...inBucket, rule: null });
    const versionId = operator.put("k", "x", { retention });
    const named = { ...inBucket, key: "k", versionId };
    const release = { agreedMs: (retention?.untilMs ?? 0) + 1, bypasses: false };
    const run: typeof operator.master.run = (command) => {
      const done = operator.master.run(command);
      expect(done.error).toBe("");
      operator.publish();
      return done;
    };
    return {
      operator: operator.publish(),
      remove: (how = {}) =>
        run({ ...DELETE, items: [deletionOf("k", versionId)], ...release, ...how }),
      retain: (next: Retention | null, how = {}) =>
        run({ kind: "retain", ...named, retention: next, ...release, ...how }),
      hold: (isHeld: boolean) => run({ kind: "hold", ...named, isHeld }),
    };
  }
  const BYPASS = { agreedMs: 0, bypasses: true };

  test("a delete before its date is a finding, also if it is dated ahead and the lock is from a state file", async () => {
    const { operator, remove } = locked({ mode: "COMPLIANCE", untilMs });
    const folder = mkdtempSync(join(tmpdir(), "cairn-audit-"));
    await writeSavedAudit(join(folder, "state"), (await operator.audit()).saved);
    const saved = (await readSavedAudit(join(folder, "state")))!;
    rmSync(folder, { recursive: true });
    remove();
    // The first release with audits saved no locks.
    const versions = saved.versions.map((each) => ({ ...each, lock: undefined }));
    for (const state of [null, saved, { ...saved, versions, timeMs: 0, hasDates: false }])
      expect(await verdictOf(operator.audit({ saved: state, allowsBypass: true }))).toMatch(
        /^S3_AUDIT: record 5 removed "k" .* before its compliance retention ends/,
      );
  });

  test("an older state file accepts only the records that it has seen", async () => {
    const { saved } = await ledger().audit();
    const other = new Operator();
    other.put("march", "paid 1");
    const { findings } = await other
      .publish()
      .report({ saved: { ...saved, timeMs: 0, hasDates: false } });
    expect(findings.map(({ message }) => message).slice(1)).toEqual([
      "the records before 3 are not those that an earlier audit saw",
      '"march" is not what an earlier audit saw: its bytes differ',
    ]);
  });

  test("an early delete stays a finding after the date, and one on time is none under a slow leader", async () => {
    const ended = { mode: "GOVERNANCE", untilMs: Date.now() - DAY_MS } as const;
    const verdicts = [BYPASS, {}].map((how) => {
      const { operator, remove } = locked(ended);
      operator.master.timeMs -= 2 * DAY_MS;
      remove(how);
      return verdictOf(operator.audit());
    });
    expect(await Promise.all(verdicts)).toEqual([expect.stringContaining("before its"), "passes"]);
  });

  test.each([
    [null],
    [{ mode: "COMPLIANCE", untilMs: untilMs - 1 }],
    [{ mode: "GOVERNANCE", untilMs }],
  ] as const)("a retention that is weakened first is a finding (%#)", async (next) => {
    const { operator, retain } = locked({ mode: "COMPLIANCE", untilMs });
    retain(next);
    expect(await verdictOf(operator.audit())).toStartWith("S3_AUDIT: record 5 weakened the lock");
  });

  test("a bypass is a finding unless it is allowed, also of a retention that was set later", async () => {
    const { operator, retain, hold, remove } = locked(null);
    retain({ mode: "GOVERNANCE", untilMs });
    retain({ mode: "GOVERNANCE", untilMs: untilMs + 1 });
    hold(true);
    hold(false);
    const { saved } = await operator.audit();
    remove(BYPASS);
    expect(await verdictOf(operator.audit({ saved }))).toContain("--allow-bypass");
    const { changes } = await operator.audit({ saved, allowsBypass: true });
    expect(changes).toMatchObject([{ change: "deleted", detail: "retention bypassed" }]);
  });

  test("a delete under a legal hold is a finding", async () => {
    const { operator, hold, retain, remove } = locked(null);
    hold(true);
    retain(null);
    const { saved } = await operator.audit();
    // The operator lifts the hold on disk, and gives the delete the number of that record.
    hold(false);
    remove();
    const [lifted = "", removed = ""] = operator.records().slice(-2);
    const forged = { ...JSON.parse(removed), seq: saved.count, prev: JSON.parse(lifted).prev };
    operator.rewrite("records", (text) => text.replace(lifted, JSON.stringify(forged)));
    expect(await verdictOf(operator.audit({ saved }))).toEndWith("under a legal hold");
  });
});

test("beginning an audit outlasts an election, and no other error", async () => {
  const { client } = ledger().plan();
  const send = client.send;
  const faults = ["UNAVAILABLE", "adopting", "UNAVAILABLE", "done", "S3_DENIED"] as const;
  let askedCount = 0;
  client.send = async (ask) => {
    const fault = faults[askedCount++]!;
    if (fault === "UNAVAILABLE" || fault === "S3_DENIED") throw new EngineError(fault, "no");
    const state = fromUtf8((await Array.fromAsync(await send(ask)))[0]);
    return [utf8(state.replace("ready", fault))] as never;
  };
  const begin = () => beginAudit({ logLine() {}, timeoutMs: 60_000 }, client, "docs");
  expect([(await begin()).id, askedCount]).toEqual([AUDIT_ID, 4]);
  expect(await verdictOf(begin())).toStartWith("S3_DENIED");
});

test("a listing is read the same way when its entries have other elements", async () => {
  const operator = ledger(["a %é&<", "x"]);
  operator.master.setVersioning("Enabled");
  operator.master.delete("march");
  const unusual = (text: string): string => text.replaceAll("<Owner>", "<New/><Owner>");
  for (const edit of [(text: string) => text, unusual]) {
    operator.publish().rewrite("listing", edit);
    expect((await operator.audit()).saved.versions).toHaveLength(3);
    operator.rewrite("listing", (text) => edit(text).replace("<Size>8<", "<Size>9<"));
    expect(await verdictOf(operator.audit())).toEndWith("its size or ETag differs");
  }
});

describe("answers without an end", () => {
  test("a listing that repeats itself, or has only empty pages, is given up", async () => {
    const operator = ledger();
    const more = "<IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker>";
    const endless = (text: string): string =>
      text.replace("<IsTruncated>false</IsTruncated>", more);
    operator.rewrite("listing", endless);
    expect(await verdictOf(operator.audit())).toStartWith("UNAVAILABLE: the listing of docs");
    operator.rewrite("listing", (text) => endless(text).replace("march", "planted"));
    expect(await verdictOf(operator.audit())).toStartWith('S3_AUDIT: "planted" is in the bucket');
    operator.rewrite("listing", (text) => endless(text).replace(/<Version>.*<\/Version>/, ""));
    expect(await verdictOf(operator.audit())).toStartWith("FRAME_CORRUPT");
  });

  test("an object is read no further than its size", async () => {
    const operator = ledger();
    let sentCount = 0;
    function* endless(honest: Uint8Array): Generator<Uint8Array> {
      while (sentCount++ < 1_000) yield honest;
    }
    operator.change = (name, honest) => (name === "object" ? endless(honest) : honest);
    expect(await verdictOf(operator.audit())).toEndWith("its bytes differ");
    expect(sentCount).toBe(2 * 2);
  });
});
