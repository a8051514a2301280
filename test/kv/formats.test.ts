/** The formats of the `kv` service: their rows, the steps between them, and keys of several side by side. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { changesOfVersion } from "../../src/engine/kv/api/watch.ts";
import { type KvCommand, kvRequestOf } from "../../src/engine/kv/commands.ts";
import { WorkBudget } from "../../src/engine/kv/range.ts";
import {
  headRow,
  kvStateOf,
  NO_BYTES,
  putState,
  revisionJumpOps,
} from "../../src/engine/kv/schema.ts";
import { revisionedKvService } from "../../src/engine/kv/service.ts";
import { tokenOf } from "../../src/engine/kv/tokens.ts";
import { unlimitedRange } from "../../src/engine/kv/txn.ts";
import type { WatchEvent } from "../../src/engine/kv/watch-pages.ts";
import { Watches } from "../../src/engine/kv/watches.ts";
import { versionJumpFrom } from "../../src/engine/paxos/cluster/version-jump.ts";
import { whyFormatTooNew } from "../../src/engine/paxos/services/formats.ts";
import { kvService } from "../../src/engine/paxos/services/kv.ts";
import { addToOverlay, overlayOps } from "../../src/engine/paxos/services/overlay.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { onlyComputes } from "../only-computes.ts";
import {
  Bench,
  EVERY_KEY,
  listed,
  plainPut,
  put,
  remove,
  span,
  txn,
  upgradeTo,
} from "./etcd/bench.ts";

onlyComputes();

const rowLines = ({ view }: Bench): string =>
  Array.from(
    view.range(utf8("kv/"), utf8("kv0")),
    ({ key, value, version }) => `${key.toHex()} ${version} ${value.toHex()}\n`,
  ).join("");
const fixture = (name: string): string =>
  readFileSync(join(import.meta.dir, "../../fixtures/formats", name, "rows.txt"), "utf8");

test("the store stays in format 1 until every member is known to read format 2", () => {
  const bench = new Bench();
  bench.propose(plainPut("k", "v"));
  for (const asked of [kvRequestOf(put("k")), upgradeTo(2, ["a"])])
    expect(bench.propose(asked)).toMatchObject([{ kind: "refused", code: "NOT_READY" }]);
  expect(whyFormatTooNew([kvService], overlayOps(bench.layer))).toBeNull();
  expect(whyFormatTooNew([kvService], overlayOps(bench.upgraded(2).layer))).toContain("format 2");
  expect(whyFormatTooNew([revisionedKvService], overlayOps(bench.layer))).toBeNull();
});

test.each([2, 3])(
  "a key of format 1 has its version as its revision in format %d, and keeps its past",
  (format) => {
    const bench = new Bench();
    bench.propose(plainPut("a", "1"));
    bench.propose(plainPut("b", "2"));
    bench.upgraded(format).run(txn(put("a", "3"), remove("b")));
    expect(listed(bench)).toEqual(["a=3 2 5 2"]);
    expect(listed(bench, 4)).toEqual(["a=1 2 2 1", "b=2 3 3 1"]);
    expect(() => listed(bench, 3)).toThrow("compacted");
  },
);

test("the rows of format 2 are written and read as they were first released", () => {
  const bench = new Bench();
  bench.propose(plainPut("old", "0"));
  bench.upgraded(2).run({ kind: "grant", id: -2n, ttlSeconds: 30 }, "app");
  for (const command of [put("a", "1", -2n), txn(put("a", "2", -2n), put("b")), remove("old")])
    bench.run(command);
  const token = {
    hash: new Uint8Array(32).fill(7),
    grants: [{ ...span("a", "b"), mayWrite: true }],
  };
  bench.run({ kind: "create-token", volumes: null, name: "app", ...token });
  bench.run({ kind: "announce", node: "a", url: "http://a:7106" });
  expect(rowLines(bench)).toBe(fixture("kv-v2"));
  expect(listed(bench, 4)).toEqual(["a=1 4 4 1", "old=0 2 2 1"]);
  expect(tokenOf(bench.view, "app")).toMatchObject(token);
});

test("a token's grants for volumes are written and read as they were first released", () => {
  const bench = new Bench().upgraded();
  const token = { hash: new Uint8Array(32).fill(7), grants: [], volumes: ["db", "web-*"] };
  bench.run({ kind: "create-token", name: "app", ...token });
  bench.run({ kind: "rotate-token", name: "app", hash: new Uint8Array(32).fill(8) });
  expect(rowLines(bench)).toBe(fixture("kv-v3-volume-grants"));
  expect(tokenOf(bench.view, "app")).toMatchObject({ oldHash: token.hash, volumes: token.volumes });
});

test("the lease clock and a lease's stamp are written and read as they were first released", () => {
  const bench = new Bench().upgraded().finalized();
  bench.run({ kind: "grant", id: 1n, ttlSeconds: 60 });
  bench.term.monotonicMs = 20_000;
  bench.run({ kind: "expire" });
  expect(rowLines(bench)).toBe(fixture("kv-v3-lease-clock"));
  bench.term.memory = new Map();
  const left = bench.run({ kind: "time-to-live", id: 1n, wantsKeys: false });
  expect(left).toMatchObject({ leftSeconds: 40 });
});

test("a recovery raises the revision and compacts, also if the upgrade comes after it", () => {
  const bench = new Bench().upgraded();
  bench.run(put("a", "1"));
  for (const [isFromClock, revision] of [
    [true, 2e13],
    [false, 2e13 + 1e12],
  ] as const) {
    addToOverlay(
      bench.layer,
      ++bench.version,
      revisionJumpOps(bench.view, { version: 5e12, isFromClock }),
    );
    expect(kvStateOf(bench.view)).toMatchObject({ revision, compacted: revision });
  }
  expect(listed(bench)).toEqual(["a=1 2 2 1"]);
  bench.run({ kind: "sweep", keepBytes: 1e9 });
  expect([bench.rows("kv/rev/"), bench.source.state.historyBytes]).toEqual([[], 0]);

  const late = new Bench();
  late.version = 5e12;
  addToOverlay(late.layer, 5e12, [
    { op: "put", key: replicatedKeys.passedOver(), value: new Uint8Array(16) },
  ]);
  expect(late.upgraded().source.state.revision).toBe(2e13 + 4);
});

test("format 3 waits for every member, stops a release that reads format 2, and is never left", () => {
  const bench = new Bench().upgraded(2);
  const stopsEarlier = (): boolean =>
    whyFormatTooNew([{ ...revisionedKvService, format: 2 }], overlayOps(bench.layer)) !== null;
  for (const asked of [upgradeTo(3, ["a"]), upgradeTo(4, ["a", "b"])])
    expect(bench.propose(asked)).toMatchObject([{ kind: "refused" }]);
  bench.run(put("a", "1"));
  expect(stopsEarlier()).toBe(false);
  bench.upgraded(3).run(put("b", "2"));
  bench.upgraded(2).upgraded(3);
  expect([stopsEarlier(), listed(bench)]).toEqual([true, ["a=1 2 2 1", "b=2 3 3 1"]]);
});

test("the rows of format 3 are written and read as they were first released", () => {
  const bench = new Bench();
  bench.propose(plainPut("first", "1"));
  bench.upgraded(2).run(txn(put("second", "2"), put("moved", "2"), put("gone", "2")));
  bench.upgraded(3).run({ kind: "grant", id: -2n, ttlSeconds: 30 });
  const together = [put("moved", "3", -2n), txn(put("third", "3"), remove("gone"))];
  bench.propose(...together.map((command) => kvRequestOf(command)));
  bench.run(put("third", "4"));
  expect(rowLines(bench)).toBe(fixture("kv-v3"));
  const unchanged = ["first=1 2 2 1", "moved=3 4 5 2", "second=2 4 4 1"];
  expect(listed(bench)).toEqual([...unchanged, "third=4 6 7 2"]);
  expect(listed(bench, 5)).toEqual(unchanged.toSpliced(1, 0, "gone=2 4 4 1"));
});

test("the rows of a removal in progress are written and read as they were first released", () => {
  const bench = new Bench().upgraded(3);
  bench.run(txn(...["a", "b1", "b2", "b3", "b4", "c", "d"].map((key) => put(key, "v"))));
  const expiring = { ...plainPut("e", "v"), kind: "put-for", id: 7n, ttlSeconds: 30 };
  bench.propose(kvRequestOf(expiring as KvCommand));
  bench.term.opsMax = 12;
  bench.run(txn(remove("a"), remove("b", "d")));
  bench.run({ kind: "finish", revision: 4 });
  expect(rowLines(bench)).toBe(fixture("kv-v3-removal"));
  expect([bench.rows("kv/key/").length, listed(bench).length, listed(bench, 3).length]).toEqual([
    5, 2, 8,
  ]);
});

test("a put of format 3 writes two rows and copies no old value, and puts share their events' row", () => {
  const bench = new Bench().upgraded(3);
  const keys = Array.from({ length: 200 }, (_, at) => `k${at}`);
  for (const value of ["old", "new"])
    bench.propose(...keys.map((key) => kvRequestOf(put(key, value))));
  const rows = bench.newest.flatMap((op) =>
    op.op === "put" ? [fromUtf8(op.key.slice(0, 6))] : [],
  );
  const counts = ["kv/key", "kv/val", "kv/rev"].map(
    (name) => rows.filter((it) => it === name).length,
  );
  expect([counts, bench.newest.length]).toEqual([[200, 200, 2], 405]);
});

/** Every event from the oldest readable revision on, as a watch gets it. */
function watched(bench: Bench): WatchEvent[] {
  const events: WatchEvent[] = [];
  const watches = new Watches();
  const { revision, compacted } = bench.source.state;
  const stream = watches.open({
    send: (notice) => void events.push(...(notice.events ?? [])),
    isFull: () => false,
    encode: () => expect.unreachable(),
  });
  const wants = { wantsPuts: true, wantsDeletes: true, wantsPrev: true };
  const plain = { id: 0n, wantsProgress: false, wantsFragments: false };
  watches.create(stream, { ...EVERY_KEY, ...wants, ...plain, fromRevision: compacted }, revision);
  while (watches.advance(bench.source, new WorkBudget(5, 1e9)));
  return events;
}

/** What `/kv/` shows: one key, all keys, and the changes of the newest version. */
const plainly = ({ view, version, newest }: Bench, key: string): unknown[] => {
  const fresh = { local: true, minVersion: 0 };
  const scan = { kind: "kv.scan", prefix: NO_BYTES, after: null, limit: 0, ...fresh } as const;
  return [
    revisionedKvService.read({ kind: "kv.read", key: utf8(key), ...fresh }, view, version),
    revisionedKvService.read(scan, view, version),
    changesOfVersion({ get: () => encodeBatch(newest, null) }, version).changes,
  ];
};

test.each([1, 2, 3, 4])(
  "a store that is raised to format 3 answers as one of format 2 (seed %d)",
  (seed) => {
    const random = prng(seed);
    const [kept, raised] = [new Bench(), new Bench()];
    const meta = { createRevision: 2, modRevision: 2, version: 1, lease: 0n };
    const likeHead = headRow.encode({ ...meta, valueBytes: 0 });
    const someKey = (): string => `k${nextBelow(random, 40)}`;
    const someValue = () =>
      pickRandom(random, [likeHead, NO_BYTES, utf8(`v${nextBelow(random, 1_000)}`)]);
    const someRevision = (): number => {
      const { revision, compacted } = kept.source.state;
      return compacted + nextBelow(random, revision - compacted + 4);
    };
    const someRequest = (): WireRequest => {
      const key = someKey();
      const lease = BigInt(nextBelow(random, 3));
      if (nextChance(random, 0.15)) return plainPut(key, "plain");
      if (nextChance(random, 0.03))
        return kvRequestOf({ kind: "compact", revision: someRevision() });
      const keeps = { keepsValue: nextChance(random, 0.5), keepsLease: nextChance(random, 0.5) };
      const read = {
        ...unlimitedRange(pickRandom(random, [span(key), span("k", key)])),
        kind: "range",
      } as const;
      return kvRequestOf(
        pickRandom<KvCommand>(random, [
          put(key, someValue()),
          put(key, someValue(), lease),
          { ...put(key, "v", lease), ...keeps, wantsPrev: true } as KvCommand,
          txn(put(key, someValue()), put(someKey(), "second"), read),
          { kind: "delete", ...span(key, `${key}2`), wantsPrev: true },
          { ...read, revision: someRevision(), keysOnly: nextChance(random, 0.3) },
          {
            kind: pickRandom(random, ["grant", "grant", "revoke"] as const),
            id: lease + 1n,
            ttlSeconds: 9,
          },
          { kind: "sweep", keepBytes: 1e9 },
        ]),
      );
    };
    for (let at = 0; at < 30; at++) {
      const first = { ...plainPut(someKey(), ""), value: someValue() } as WireRequest;
      for (const bench of [kept, raised]) bench.propose(first);
    }
    for (const bench of [kept, raised]) bench.upgraded(2);
    for (let round = 0; round < 60; round++) {
      if (round === 4 * (seed - 1)) kept.version = raised.upgraded(3).version;
      const requests = [
        plainPut(someKey(), "p"),
        ...Array.from({ length: nextBelow(random, 20) }, someRequest),
      ];
      const isTight = nextChance(random, 0.05);
      for (const bench of [kept, raised]) bench.term.isTight = isTight;
      expect(raised.propose(...requests)).toEqual(kept.propose(...requests));
      expect(watched(raised)).toEqual(watched(kept));
      const key = someKey();
      expect(plainly(raised, key)).toEqual(plainly(kept, key));
    }
    expect(listed(raised)).toEqual(listed(kept));

    // Nothing is left behind.
    raised.term.isTight = false;
    for (const command of [remove("k", "l"), put("last"), { kind: "sweep", keepBytes: 0 } as const])
      raised.run(command);
    const counts = ["key", "value", "rev", "gone", "meta", "old", "leased"].map(
      (name) => raised.rows(`kv/${name}/`).length,
    );
    expect([counts, raised.source.state.historyBytes]).toEqual([[1, 1, 1, 0, 0, 0, 0], 164]);
  },
);

function recoveredRevision(revision: number, timeMs: number): number {
  const bench = new Bench().upgraded();
  addToOverlay(bench.layer, ++bench.version, [putState({ ...kvStateOf(bench.view)!, revision })]);
  addToOverlay(
    bench.layer,
    ++bench.version,
    revisionJumpOps(bench.view, versionJumpFrom(77, timeMs, true)),
  );
  return kvStateOf(bench.view)!.revision;
}

test("revisions keep to 14 digits over a yearly recovery for 30 years", () => {
  let revision = 9;
  for (let year = 2027; year <= 2057; year++) {
    const next = recoveredRevision(revision, Date.UTC(year));
    expect(next).toBeGreaterThan(revision);
    expect(next).toBeLessThan(1e14);
    revision = next + 1e9;
  }
});

test("a second restore of one backup begins above the revisions of the first, however long they are", () => {
  const [nowMs, dayMs, writesPerMs] = [Date.UTC(2027), 86_400_000, 50];
  for (const revision of [9, 1e12, 3e13, 7e13, 5.4e14]) {
    const first = recoveredRevision(revision, nowMs);
    expect(first).toBeGreaterThan(revision);
    expect(first < 1e14).toBe(revision < 1e14);
    expect(recoveredRevision(revision, nowMs + dayMs)).toBeGreaterThan(first + writesPerMs * dayMs);
  }
});
