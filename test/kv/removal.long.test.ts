/** Deletes and transactions that are too wide for one step of the leader, and the watches of them. */
import { describe, expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { type KvCommand, kvRequestOf } from "../../src/engine/kv/commands.ts";
import { NO_BYTES } from "../../src/engine/kv/schema.ts";
import { revisionedKvService } from "../../src/engine/kv/service.ts";
import { changesAt } from "../../src/engine/kv/stored.ts";
import { onlyComputes } from "../only-computes.ts";
import { Bench, fill, listed, plainPut, put, remove, resultOf, txn } from "./etcd/bench.ts";
import { b64, type Json, prefix } from "./etcd/client.ts";
import { ADMIN, Node, turn } from "./etcd/node.ts";

onlyComputes();

const FRESH = { local: true, minVersion: 0 };
const ROWS = ["key", "value", "rev", "gone", "meta", "old", "leased", "lease"];
const WAYS: readonly (readonly [string, KvCommand])[] = [
  ["a range", remove("k", "l")],
  ["a lease", { kind: "revoke", id: 1n }],
];

/** 2,250 keys of lease 1, half of them in format 2, between two others. */
function filled(): Bench {
  const bench = new Bench().upgraded(2);
  bench.run({ kind: "grant", id: 1n, ttlSeconds: 1_000 });
  bench.run(txn(put("a", "1"), put("z", "2")));
  fill(bench, 2_250, 1n);
  fill(bench.upgraded(3), 1_125, 1n);
  return bench;
}

function plainKeys({ view, version }: Bench): number {
  const scan = { kind: "kv.scan", prefix: NO_BYTES, after: null, limit: 0, ...FRESH } as const;
  return (revisionedKvService.read(scan, view, version) as unknown as { rows: unknown[] }).rows
    .length;
}

describe.each(WAYS)("the removal of %s", (_, command) => {
  test("is whole from its first version on, and the past stays readable at every step", () => {
    const bench = filled();
    const [base, before] = [bench.source.state.revision, listed(bench)];
    const after = before.filter((line) => !line.startsWith("k"));
    bench.run(command);
    let stepCount = 0;
    for (; bench.source.state.removal !== null; stepCount++) {
      bench.run(txn(put("other"), remove("gone")));
      bench.run(remove("other"));
      expect([listed(bench), listed(bench, base + 1), plainKeys(bench)]).toEqual([after, after, 2]);
      expect(listed(bench, base)).toEqual(before);
      for (const key of ["k0", "k999"]) {
        const read = { kind: "kv.read", key: utf8(key), ...FRESH } as const;
        expect(revisionedKvService.read(read, bench.view, bench.version)).toMatchObject({
          value: null,
        });
      }
      // Neither a sweep nor a new leader disturbs it.
      bench.term.memory = new Map();
      bench.run({ kind: "sweep", keepBytes: 0 });
      bench.run({ kind: "finish", revision: base + 1 });
    }
    expect([stepCount, changesAt(bench.source, base + 1).length]).toEqual([5, 2_250]);
    expect(bench.run({ kind: "finish", revision: base + 1 })).toMatchObject({ counts: [2_250] });

    bench.run({ kind: "sweep", keepBytes: 0 });
    expect(listed(bench, base)).toEqual(before);
    bench.term.monotonicMs = 60_000;
    if (command.kind === "delete") bench.run({ kind: "revoke", id: 1n });
    for (const each of [remove("a"), remove("z"), put("last")]) bench.run(each);
    while ((bench.run({ kind: "sweep", keepBytes: 0 }) as { more: boolean }).more);
    expect(ROWS.map((name) => bench.rows(`kv/${name}/`).length)).toEqual([1, 1, 1, 0, 0, 0, 0, 0]);
    expect(bench.source.state).toMatchObject({ historyBytes: 164, leaseCount: 0 });
  });

  test("makes a write to one of its keys wait and take it further, and no other write", () => {
    const bench = filled();
    bench.run(command);
    const writes = [plainPut("k999", "new"), kvRequestOf(put("k998", "new"))];
    for (const at of [1, 2, 3, 4, 5]) {
      const answers = bench.propose(...writes, kvRequestOf(put(`other${at}`)));
      expect(answers.map((answer) => answer?.kind)).toEqual([undefined, undefined, "kv.done"]);
    }
    expect(bench.propose(...writes)).not.toContain(undefined);
    const { revision } = bench.source.state;
    expect(listed(bench)).toContain(`k998=new ${revision} ${revision} 1`);
  });

  test("makes a second one wait, and a change of the members is never proposed with its step", () => {
    const bench = filled();
    for (let at = 0; at < 1_125; at += 125)
      bench.run(txn(...Array.from({ length: 125 }, (_, n) => put(`m${at + n}`))));
    bench.run(command);
    const second = kvRequestOf(remove("m", "n"));
    const alone = { kind: "kv.upgrade", readers: ["a", "b"], format: 3 } as const;
    expect(bench.propose(second, alone)).toEqual([undefined, undefined]);
    bench.finishRemoval();
    expect(resultOf(bench.propose(second)[0])).toMatchObject({ kind: "deferred" });
  });

  test("holds up only the watches of its keys, and each gets its events whole and in order", async () => {
    const node = new Node();
    const { bench, store } = node;
    bench.run({ kind: "grant", id: 1n, ttlSeconds: 1_000 });
    fill(bench, 1_125, 1n);
    const base = bench.source.state.revision;
    const watch = (keys: Json, start_revision = 0) => {
      const stream = node.stream("watch", ADMIN);
      void stream.ask({ create_request: { ...keys, start_revision } });
      return stream;
    };
    const told = async (): Promise<string[][]> => {
      store.wake();
      for (let count = 0; count < 30; count++) await turn();
      return streams.map(({ got }) =>
        got
          .splice(0)
          .filter(({ created }) => !created)
          .map(({ header, events }) => `${events?.length ?? "progress"}@${header.revision - base}`),
      );
    };
    const everything = { key: b64("a"), range_end: b64("\0") };
    const streams = [watch(prefix("other")), watch(everything), watch({ key: b64("k999") })];
    await told();
    for (const each of [command, { kind: "finish", revision: base + 1 } as const, put("other")])
      bench.run(each);
    streams.push(watch(prefix("other"), base), watch(everything, base + 1));
    await turn();
    for (const stream of streams) await stream.ask({ progress_request: {} });
    const passing = ["1@2", "progress@2"];
    expect(await told()).toEqual([passing, [], [], passing, []]);
    bench.finishRemoval();
    const all = ["1125@1", ...passing];
    expect(await told()).toEqual([[], all, ["1@1", "progress@2"], [], all]);
  });

  test("on a nearly full disk keeps no old value", () => {
    const bench = filled();
    bench.run({ kind: "sweep", keepBytes: 0 });
    bench.run(command);
    const { revision } = bench.source.state;
    bench.term.isTight = true;
    bench.finishRemoval();
    expect([bench.rows("kv/value/"), bench.source.state.compacted]).toEqual([[], revision]);
  });
});

test("a page of /kv/ passes over the keys of a removal", async () => {
  const node = new Node();
  node.bench.run({ kind: "grant", id: 1n, ttlSeconds: 9 });
  fill(node.bench, 1_125, 1n);
  for (const command of [put("z", "kept"), { kind: "revoke", id: 1n } as const])
    node.bench.run(command);
  const { parts } = await node.store.list(
    { prefix: NO_BYTES, after: null, limit: 9 },
    new AbortController(),
  );
  expect(JSON.parse(Buffer.concat(parts).toString())).toMatchObject({ key: "z", value: "kept" });
  const counted = await node.store.list(
    { prefix: NO_BYTES, after: null, limit: 9, only: "count" },
    new AbortController(),
  );
  expect(JSON.parse(Buffer.concat(counted.parts).toString())).toEqual({ count: 1, key: "z" });
});

test("a transaction cannot put a key that its removal covers", () => {
  const bench = filled();
  for (const operations of [
    [put("kk"), remove("k", "l")],
    [remove("k", "l"), put("kk")],
  ])
    expect(bench.run(txn(...operations))).toEqual({ kind: "failed", fault: "duplicate-key" });
});

test("a removal waits for the next version if this one writes a key", () => {
  const answers = filled().propose(kvRequestOf(put("kk")), kvRequestOf(remove("k", "l")));
  expect(answers.map((answer) => answer?.kind)).toEqual(["kv.done", undefined]);
});

test("a client whose result the leader has forgotten is told that the outcome is unknown", async () => {
  const node = new Node();
  fill(node.bench, 1_125);
  node.instead = async (request) => {
    node.bench.term.memory = new Map();
    return node.bench.propose(request)[0]!;
  };
  const answer = await node.call("delete", prefix("k"));
  expect([answer, listed(node.bench)]).toEqual([
    { code: 14, message: "etcdserver: request timed out" },
    [],
  ]);
});

const byKey = (events: Json[]): Json[] =>
  events.toSorted((a, b) => (a["kv"].key < b["kv"].key ? -1 : 1));

/** What a stream has been told, by watch and revision. No revision may come in two responses. */
function revisionsIn(responses: readonly Json[]): Record<string, Json[]> {
  const told: Record<string, Json[]> = {};
  let events: Json[] = [];
  for (const response of responses) {
    events = events.concat(response["events"] ?? []);
    if (response["fragment"] === true) continue;
    for (const [revision, some] of Map.groupBy(events, ({ kv }) => kv.mod_revision)) {
      const name = `${response["watch_id"]}@${revision}`;
      expect(told).not.toHaveProperty([name]);
      told[name] = byKey(some);
    }
    events = [];
  }
  return told;
}

// Format 2 evaluates up to 10,000 keys in one step, so it shows what the answers must be.
test.each([
  [1, "protobuf"],
  [2, "json"],
] as const)("deferred results are those of one step (seed %d, %s)", async (seed, form) => {
  const random = prng(seed);
  const nodes = [new Node(2), new Node(3)];
  const both = async (
    name: "txn" | "delete" | "range" | "grant" | "revoke",
    body: Json,
  ): Promise<Json> => {
    const answers: Json[] = [];
    for (const node of nodes) answers.push(await node.call(name, body));
    expect(answers[1]).toEqual(answers[0]!);
    return answers[0]!;
  };
  const streams = nodes.map((node) => {
    node.encoding = form;
    return node.stream("watch", ADMIN);
  });
  for (const stream of streams)
    await stream.ask(
      { create_request: { ...prefix("k"), prev_kv: true } },
      { create_request: { ...prefix("k1"), fragment: true, watch_id: 7 } },
      { create_request: { key: b64("k2000") } },
    );
  const someSpan = (): Json =>
    pickRandom(random, [prefix("k"), prefix("k1"), prefix("k2"), { key: b64("k1500") }]);
  const operations = (): Json[] => [
    { request_range: { ...someSpan(), limit: pickRandom(random, [0, 3, 1_200]) } },
    { request_range: { ...someSpan(), count_only: true } },
    { request_range: { ...someSpan(), limit: 2, sort_order: "DESCEND", sort_target: "MOD" } },
    { request_range: { key: b64("j"), range_end: b64("k1"), keys_only: true } },
    { request_delete_range: { ...someSpan(), prev_kv: nextChance(random, 0.5) } },
    { request_delete_range: { ...someSpan(), prev_kv: nextChance(random, 0.5) } },
    { request_put: { key: b64("j"), value: b64(`${nextBelow(random, 9)}`), prev_kv: true } },
  ];
  for (let round = 0; round < 3; round++) {
    await both("grant", { ID: round + 1, TTL: 1_000 });
    for (const { bench } of nodes) fill(bench, 2_250, BigInt(round + 1));
    const success = operations()
      .map((operation) => ({ operation, place: nextBelow(random, 100) }))
      .sort((a, b) => a.place - b.place)
      .map(({ operation }) => operation);
    const nested = [...success.slice(0, 4), { request_txn: { success: success.slice(4) } }];
    const answer =
      round === 2 ? await both("revoke", { ID: 3 }) : await both("txn", { success: nested });
    await both("range", { ...prefix("k"), revision: answer["header"].revision - 1, limit: 1_500 });
  }
  for (const { store } of nodes) store.wake();
  for (let count = 0; count < 200; count++) await turn();
  const [expected, told] = streams.map(({ got }) => revisionsIn(got));
  expect(told).toEqual(expected!);
  expect(Object.values(told!).filter(({ length }) => length === 2_250)).not.toBeEmpty();
});

test("two wide deletes in one transaction both erase all their keys", () => {
  const bench = filled();
  for (let at = 0; at < 1_500; at += 125)
    bench.run(txn(...Array.from({ length: 125 }, (_, n) => put(`m${at + n}`))));
  const revision = bench.source.state.revision + 1;
  bench.run(txn(remove("k", "l"), remove("m", "n")));
  expect(bench.source.state.removal?.spans.length).toBe(2);
  while (bench.source.state.removal !== null) bench.run({ kind: "finish", revision });
  expect(bench.run({ kind: "finish", revision })).toMatchObject({ counts: [2_250, 1_500] });
  expect(listed(bench).map((line) => line[0])).toEqual(["a", "z"]);
});
