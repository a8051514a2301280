/** The etcd API on rows in memory: who may do what, locks, long reads, and a leader that stalls. */

import { describe, expect, test } from "bun:test";
import { joinBytes, utf8 } from "../../../src/engine/base/bytes.ts";
import { type KvCredentials, tokenHash } from "../../../src/engine/kv/etcd/access.ts";
import { leaseListRead } from "../../../src/engine/kv/etcd/long-answers.ts";
import type { EncodedResponse } from "../../../src/engine/kv/etcd/pieces.ts";
import { createToken, revokeToken, rotateToken } from "../../../src/engine/kv/etcd/token-routes.ts";
import { ETCD_LIMITS_MAX } from "../../../src/engine/kv/settings.ts";
import { UnreadAnswers } from "../../../src/engine/node/http/client-memory.ts";
import { type Answer, refused } from "../../../src/engine/wire/messages.ts";
import { eventually } from "../../cluster/eventually.ts";
import { fill, listed, put, remove, txn } from "./bench.ts";
import { b64, type Json, prefix, text } from "./client.ts";
import { ADMIN, as, message, Node, READER, SHOP, secretOf, turn } from "./node.ts";

describe("tokens", () => {
  test("only the admin token, a token's own secret or a named certificate gets in", async () => {
    const node = new Node();
    for (const [who, code] of [
      [ADMIN, undefined],
      [SHOP, undefined],
      [as(null, "kube"), undefined],
      [as(null), 3],
      [as(secretOf("shop", 2)), 16],
      [as(secretOf("kube")), 16],
      [as("wrong", "kube"), 16],
      [as(null, "shop"), 7],
      [as(null, "nobody"), 7],
    ] as const)
      expect([who, (await node.call("put", { key: b64("shop/a") }, who))["code"]]).toEqual([
        who,
        code,
      ]);
    expect(await node.call("authenticate", { password: "wrong" })).toMatchObject({ code: 3 });
    const watch = node.stream("watch", as(null));
    await watch.ask({ create_request: prefix("shop/") });
    expect(watch.got).toEqual([{ code: 3 }]);
  });

  test("a token reaches only its keys, in every part of a request", async () => {
    const node = new Node();
    const other = { key: b64("shop0") };
    for (const [name, body] of [
      ["range", { key: b64("shop") }],
      ["range", { key: b64("shop/"), range_end: "AA==" }],
      ["put", { key: b64("motd") }],
      ["delete", { key: b64("motd") }],
      ["txn", { compare: [other] }],
      ["txn", { success: [{ request_put: other }] }],
      ["txn", { failure: [{ request_txn: { success: [{ request_range: other }] } }] }],
      ["compact", { revision: 1 }],
      ["lock", { name: b64("shop0") }],
      ["unlock", other],
    ] as const)
      expect([body, (await node.call(name, body, SHOP))["code"]]).toEqual([body, 7]);
    expect(await node.call("range", { key: b64("motd") }, SHOP)).toHaveProperty("header");
    expect(await node.call("grant", { TTL: 5 }, READER)).toMatchObject({ code: 7 });
    const watch = node.stream("watch", SHOP);
    await watch.ask({ create_request: other });
    expect(watch.got).toMatchObject([{ canceled: true }]);
  });

  test("a token sees only its leases, and only its keys in them", async () => {
    const node = new Node();
    await node.call("grant", { ID: 1, TTL: 5 }, SHOP);
    await node.call("grant", { ID: 2, TTL: 5 });
    node.bench.run(txn(put("secret", "", 1n), put("shop/a", "", 1n), put("motd", "", 2n)));
    await node.call("grant", { ID: 3, TTL: 5 });
    node.bench.run(put("other", "", 3n));
    expect(await node.call("timeToLive", { ID: 3, keys: true }, SHOP)).not.toHaveProperty("keys");
    const { keys } = await node.call("timeToLive", { ID: 1, keys: true }, SHOP);
    expect(keys.map(text)).toEqual(["shop/a"]);
    expect((await node.call("leases", {}, SHOP))["leases"]).toEqual([{ ID: "1" }, { ID: "2" }]);
    for (const name of ["keepAlive", "revoke"] as const)
      expect(await node.call(name, { ID: 2 }, SHOP)).toMatchObject({ code: 7 });
    expect(await node.call("put", { key: b64("shop/b"), lease: 2 }, SHOP)).toMatchObject({
      code: 7,
    });
  });

  test("a long list of leases goes by the newest keys and grants", async () => {
    const node = new Node();
    for (let id = 1n; id <= 600n; id++) node.bench.run({ kind: "grant", id, ttlSeconds: 5 });
    node.bench.run(put("shop/a", "", 7n));
    const grants = [{ key: utf8("shop/a"), end: utf8(""), mayWrite: false }];
    node.bench.run({
      kind: "create-token",
      volumes: null,
      name: "new",
      hash: tokenHash(secretOf("new")),
      grants,
    });
    expect((await node.call("leases", {}, as(secretOf("new"))))["leases"]).toEqual([{ ID: "7" }]);
  });

  test("the streams of a removed admin token end, and begin no further watch", async () => {
    const node = new Node();
    const { access } = node.api.deps;
    const admin = as(access.token!);
    const [busy, quiet] = [node.stream("watch", admin), node.stream("watch", admin)];
    for (const each of [busy, quiet]) await each.ask({ create_request: prefix("shop/") });
    Object.assign(access, { token: "another" });
    await busy.ask({ create_request: prefix("other/") });
    expect(busy.got.slice(1)).toEqual([{ code: 7 }]);
    node.api.checkStreams();
    expect(quiet.got.slice(1)).toEqual([{ code: 7 }]);
  });

  test("a revoked token's streams end, also if its name is used again", async () => {
    const node = new Node();
    const [busy, quiet] = [node.stream("watch", SHOP), node.stream("watch", SHOP)];
    const renewing = node.stream("keepAlive", SHOP);
    await busy.ask({ create_request: prefix("shop/") });
    await quiet.ask({ create_request: { key: b64("motd") } });
    await renewing.ask({ ID: 1 });
    node.bench.run({ kind: "revoke-token", name: "shop" });
    node.bench.run({ kind: "create-token", volumes: null, name: "shop", hash: null, grants: [] });
    await node.call("put", { key: b64("shop/secret") });
    await turn();
    await renewing.ask({ ID: 1 });
    expect([busy.got.slice(1), renewing.got.slice(1)]).toEqual([[{ code: 7 }], [{ code: 7 }]]);
    node.api.checkStreams();
    expect(quiet.got.slice(1)).toEqual([{ code: 7 }]);
  });
});

describe("leases", () => {
  test("an ID that JSON gives as a number keeps all its digits", async () => {
    const node = new Node();
    const { ID } = await node.call("grant", { TTL: 5 });
    for (const body of [`{"ID":${ID}}`, `{"ID": ${ID}}`])
      expect(await node.call("keepAlive", body)).toMatchObject({ ID, TTL: "5" });
  });

  test("a keep-alive does not wait for a stalled leader, and a write is never sent twice", async () => {
    const node = new Node();
    await node.call("grant", { ID: 1, TTL: 5 });
    const key = b64("k");
    const stalled = Promise.withResolvers<Answer>();
    node.instead = () => stalled.promise;
    const write = node.call("txn", { failure: [], success: [{ request_put: { key } }] });
    const renewal = node.call("keepAlive", { ID: 1 });
    const read = node.call("txn", { success: [{ request_range: { key } }] });
    await turn();
    [node.instead, node.leader] = [null, "b"];
    node.store.wake();
    await turn();
    await turn();
    stalled.resolve(refused("PAXOS_NO_QUORUM", ""));
    expect([await renewal, await read, await write]).toMatchObject([
      { TTL: "5" },
      { succeeded: true },
      { code: 14 },
    ]);
    expect(node.bench.rows("kv/key/")).toEqual([]);
  });

  test("a keep-alive is sent again if the link to the leader is lost", async () => {
    const node = new Node();
    await node.call("grant", { ID: 1, TTL: 5 });
    node.instead = async () => {
      node.instead = null;
      return refused("PAXOS_OUTCOME_UNKNOWN", "");
    };
    expect(await node.call("keepAlive", { ID: 1 })).toMatchObject({ TTL: "5" });
  });
});

test("a branch may put a key only once, and not where another of its operations deletes", async () => {
  const node = new Node();
  const putOf = (key: string): Json => ({ request_put: { key: b64(key) } });
  const deletion = { request_delete_range: { key: b64("b"), range_end: b64("d") } };
  const either = (one: Json, other: Json): Json => ({
    request_txn: { success: [one], failure: [other] },
  });
  for (const [success, code] of [
    [[putOf("a"), deletion, putOf("d"), deletion], undefined],
    [[either(putOf("c"), deletion), either(putOf("a"), putOf("a"))], undefined],
    [[putOf("b"), putOf("a"), deletion], 3],
    [[either(deletion, putOf("b")), putOf("c")], 3],
    [[putOf("a"), either(putOf("x"), putOf("a"))], 3],
  ] as const)
    expect([success, (await node.call("txn", { failure: success }))["code"]]).toEqual([
      success,
      code,
    ]);
});

test("a value may fill a request once the store has its newest format, and not before", async () => {
  const body = { key: b64("k"), value: b64("v".repeat(1_500_000)) };
  const node = new Node(3);
  await node.call("put", body);
  const { responses } = await node.call("txn", {
    success: [{ request_put: { ...body, prev_kv: true } }],
  });
  expect(responses[0].response_put.prev_kv.value === body.value).toBe(true);
});

test("both secrets of a token work until its rotation is finished, with the same leases", async () => {
  const node = new Node();
  const [{ ID }, watch] = [await node.call("grant", { TTL: 9 }, SHOP), node.stream("watch", SHOP)];
  await watch.ask({ create_request: prefix("shop/") });
  const rotate = async (fill: number | null) =>
    as(
      (await rotateToken(node.store, "shop", fill === null ? null : new Uint8Array(32).fill(fill)))
        .token,
    );
  const codeOf = async (who: KvCredentials) =>
    (await node.call("put", { key: b64("shop/a"), lease: ID }, who))["code"];
  const [lost, next] = [await rotate(2), await rotate(3)];
  expect([await codeOf(SHOP), await codeOf(lost), await codeOf(next)]).toEqual([
    undefined,
    16,
    undefined,
  ]);
  node.api.checkStreams();
  expect(watch.got).not.toContainEqual({ code: 7 });
  await rotate(null);
  node.api.checkStreams();
  expect([await codeOf(SHOP), await codeOf(next), watch.got.at(-1)]).toEqual([
    16,
    undefined,
    { code: 7 },
  ]);
  await expect(rotateToken(node.store, "kube", null)).rejects.toThrow("token-has-no-secret");
});

test("a certificate of any name can have grants, or all can have full access", async () => {
  const node = new Node();
  const long = `system:node:${"ü".repeat(60)}`;
  for (const name of ["system:kube_api server", long])
    await createToken(node.store, name, ["kv:a:rw"], null);
  const codesOf = async (...names: string[]) =>
    Promise.all(
      names.map(
        async (name) => (await node.call("put", { key: b64("a") }, as(null, name)))["code"],
      ),
    );
  expect(await codesOf("system:kube_api server", long, `${long}2`, "")).toEqual([
    undefined,
    undefined,
    7,
    7,
  ]);
  await revokeToken(node.store, long);
  expect(await codesOf(long)).toEqual([7]);
  Object.assign(node.api.deps.access, { trustsCertificates: true });
  expect(await codesOf(long, "")).toEqual([undefined, undefined]);
  expect(await node.call("put", { key: b64("a") }, as(null))).toMatchObject({ code: 3 });
});

test("a put that finds no space raises the alarm, until one succeeds", async () => {
  const node = new Node();
  const alarmsAfter = async (name: "put" | "delete"): Promise<unknown> => {
    await node.call(name, { key: b64("k") });
    return (await node.call("alarm", {}))["alarms"]?.length;
  };
  node.instead = async () => refused("STORE_FULL", "");
  const whileFull = await alarmsAfter("put");
  node.instead = null;
  expect([whileFull, await alarmsAfter("delete"), await alarmsAfter("put")]).toEqual([
    1,
    1,
    undefined,
  ]);
});

test("a higher setting allows longer transactions", async () => {
  const node = new Node();
  const success = Array.from({ length: 1_024 }, (_, at) => ({
    request_put: { key: b64(`k${at}`) },
  }));
  const txn = { compare: success.map(({ request_put }) => request_put), success };
  expect(await node.call("txn", txn)).toMatchObject({ code: 3 });
  Object.assign(node.api.deps, { limits: ETCD_LIMITS_MAX });
  expect((await node.call("txn", txn))["responses"]).toHaveLength(1_024);
});

describe("a long read", () => {
  function filled(format?: number) {
    const counted = { node: new Node(format), steps: 0 };
    fill(counted.node.bench, 3_000);
    counted.node.onStep = () => void counted.steps++;
    return counted;
  }
  const textsIn = ({ kvs }: Json): string[] =>
    kvs.map(
      (it: Json) =>
        `${text(it["key"])}=${text(it["value"])} ${it["create_revision"]} ${it["mod_revision"]} ${it["version"]}`,
    );

  test.each([
    [2, "protobuf"],
    [3, "protobuf"],
    [3, "json"],
  ] as const)(
    "in format %d as %s is one state, whatever is written or swept meanwhile",
    async (format, form) => {
      const { node } = filled(format);
      const { bench } = node;
      node.encoding = form;
      const { revision } = bench.source.state;
      for (const command of [put("k1", "new"), remove("k2", "k21"), put("k1", "newer")])
        bench.run(command);
      const newest = listed(bench);
      expect(textsIn(await node.call("range", { ...prefix("k"), revision }))).toEqual(
        listed(bench, revision),
      );
      node.onStep = () => {
        for (const command of [
          remove("k9", "l"),
          put("k5", "later"),
          { kind: "sweep", keepBytes: 0 } as const,
        ])
          bench.run(command);
      };
      const answer = await node.call("range", prefix("k"));
      expect([textsIn(answer), answer["count"]]).toEqual([newest, `${newest.length}`]);
      expect(await node.call("range", { ...prefix("k"), revision })).toMatchObject({ code: 11 });
    },
  );

  test("leaves the main thread by its keys or by its bytes, and a short one does not", async () => {
    const counted = filled();
    for (const key of ["large1", "large2", "large3"])
      counted.node.bench.run(put(key, new Uint8Array(600_000)));
    const leaves = async (request: Json): Promise<boolean> => {
      counted.steps = 0;
      expect(await counted.node.call("range", request)).toHaveProperty("count");
      return counted.steps > 0;
    };
    const asked = [prefix("k"), prefix("large"), prefix("k10"), { key: b64("large1") }];
    for (const [at, request] of asked.entries()) expect(await leaves(request)).toBe(at < 2);
  });

  test("of leases, and a delete's long answer, are whole in both forms", async () => {
    for (const form of ["protobuf", "json"] as const) {
      const { node } = filled();
      node.encoding = form;
      let steps = 0;
      const ids = Array.from({ length: 1_200 }, (_, at) => at + 1);
      for (const id of ids) node.bench.run({ kind: "grant", id: BigInt(id), ttlSeconds: 9 });
      expect((await node.call("leases", {}))["leases"]).toEqual(ids.map((id) => ({ ID: `${id}` })));
      const before = listed(node.bench);
      node.onStep = () => void steps++;
      const deleted = await node.call("delete", { ...prefix("k"), prev_kv: true });
      expect([textsIn({ kvs: deleted["prev_kvs"] }), deleted["deleted"]]).toEqual([before, "3000"]);
      expect(steps).toBeGreaterThan(0);
      expect(deleted["header"]).toEqual((await node.call("range", prefix("k")))["header"]);
    }
  });

  test("of a lease's keys is whole in both forms", async () => {
    const node = new Node();
    node.bench.run({ kind: "grant", id: -1n, ttlSeconds: 9 });
    fill(node.bench, 1_250, -1n);
    for (const form of ["protobuf", "json"] as const) {
      node.encoding = form;
      const { keys, ...rest } = await node.call("timeToLive", { ID: -1, keys: true });
      expect(keys.map(text)).toEqual(node.bench.rows("kv/key/"));
      expect(rest).toMatchObject({ ID: "-1", grantedTTL: "9" });
      expect((await node.call("range", prefix("k")))["kvs"][0].lease).toBe("-1");
    }
  });

  test("that keeps too much to hold is found again, and read only as its client takes it", async () => {
    const node = new Node(2);
    for (let at = 0; at < 20; at++) node.bench.run(put(`large${at}`, new Uint8Array(1_000_000)));
    const memory = new UnreadAnswers(64 * 2 ** 20);
    const ask = ({ signal }: AbortController, limit = 0) =>
      node.api.call(
        "range",
        message("range", { ...prefix("l"), limit }),
        ADMIN,
        { signal, memory },
        "protobuf",
      );
    const clients = Array.from({ length: 5 }, () => new AbortController());
    const answers = clients.map((client) => ask(client, 3) as Promise<EncodedResponse>);
    for (const { parts } of await Promise.all(answers.slice(0, -1)))
      expect(joinBytes(parts).length).toBeLessThan(2_100_000);
    // The last waits for one of the others to leave, and a shorter answer does not.
    expect(await node.call("range", { ...prefix("l"), keys_only: true })).toMatchObject({
      count: "20",
    });
    expect(await Promise.race([answers.at(-1), turn()])).toBeUndefined();
    for (const client of clients.slice(0, -1)) client.abort();
    expect((await answers.at(-1))?.rest).not.toBeNull();
    expect((await node.call("range", prefix("l")))["kvs"]).toHaveLength(20);
    clients.at(-1)?.abort();
    await eventually(
      () => memory.bytes,
      (bytes) => bytes === 0,
    );
  });

  test("is dropped at its turn if its client has closed its side, and is served if it need not wait", async () => {
    const { node } = filled();
    const client = { signal: new AbortController().signal, isHalfClosed: () => true };
    const ask = { caller: "", header: {}, encoding: "protobuf" } as const;
    const read = () => node.store.stream(leaseListRead, ask, client, () => {});
    const answers = await Promise.allSettled(Array.from({ length: 6 }, read));
    expect(answers.map(({ status }) => status)).toEqual([
      ...Array(4).fill("fulfilled"),
      ...Array(2).fill("rejected"),
    ]);
    expect((await read()).rest).toBeNull();
  });

  test("stops when its client leaves", async () => {
    const [{ node }, client] = [filled(), new AbortController()];
    client.abort();
    expect(await node.call("range", prefix("k"), ADMIN, client)).toMatchObject({ code: 14 });
  });

  test("in pages counts the keys once, and still gives each page its count", async () => {
    const counted = filled();
    const { node } = counted;
    const [counts, keys] = [[] as string[], [] as string[]];
    for (let [key, revision] = ["k", 0]; ;) {
      const page = await node.call("range", {
        ...prefix("k"),
        key: b64(key),
        revision,
        limit: 100,
      });
      counts.push(page["count"]);
      keys.push(...page["kvs"].map((row: Json) => text(row["key"])));
      if (page["more"] !== true) break;
      [key, revision] = [`${keys.at(-1)}\0`, revision || page["header"].revision];
      node.bench.run(txn(remove(`k${counts.length}99`), put(`k${counts.length}99x`)));
    }
    expect(counts).toEqual(Array.from({ length: 30 }, (_, at) => `${3_000 - 100 * at}`));
    expect(keys).toEqual(Array.from({ length: 3_000 }, (_, at) => `k${at}`).sort());
    expect(counted.steps).toBeLessThan(10);
  });
});

describe("the Lock service", () => {
  async function contended() {
    const node = new Node();
    const lock = (lease: number, client?: AbortController) =>
      node.call("lock", { name: b64("L"), lease }, ADMIN, client);
    for (const ID of [1, 2, 3]) await node.call("grant", { ID, TTL: 5 });
    expect(await lock(1)).toMatchObject({ key: b64("L/1") });
    return { node, lock };
  }
  const settled = async (call: Promise<Json>): Promise<Json | null> => {
    for (let count = 0; count < 5; count++) await turn();
    return Promise.race([call, null]);
  };

  test("passes the lock on in order, and lets its holder ask again", async () => {
    const { node, lock } = await contended();
    const [second, third] = [lock(2), lock(3)];
    expect(await lock(1)).toMatchObject({ key: b64("L/1") });
    expect(await settled(second)).toBeNull();
    await node.call("unlock", { key: b64("L/1") });
    expect([await settled(second), await settled(third)]).toMatchObject([
      { key: b64("L/2") },
      null,
    ]);
    await node.call("revoke", { ID: 2 });
    expect(await third).toMatchObject({ key: b64("L/3") });
    expect(node.store.watches.count).toBe(0);
  });

  test("gives no lock to a lease that ended while it waited, nor to the one behind it", async () => {
    const { node, lock } = await contended();
    const [second, third] = [lock(2), lock(3)];
    await turn();
    await node.call("revoke", { ID: 2 });
    expect([await settled(second), await settled(third)]).toMatchObject([{ code: 9 }, null]);
  });

  test("keeps a waiter in its place while the node is cut off or copies the store", async () => {
    const { node, lock } = await contended();
    const second = lock(2);
    await turn();
    for (const trouble of [{ isCutOff: true }, { canServe: false }]) {
      Object.assign(node, trouble);
      node.api.checkStreams();
      expect(await settled(second)).toBeNull();
    }
    node.bench.run(txn(remove("L/1")));
    Object.assign(node, { isCutOff: false, canServe: true });
    expect(await second).toMatchObject({ key: b64("L/2") });
  });

  test("sends a waiter away when the node stops", async () => {
    const { node, lock } = await contended();
    const second = lock(2);
    await turn();
    Object.assign(node, { isStopping: true, canServe: false });
    node.api.checkStreams();
    expect(await second).toMatchObject({ code: 14 });
    expect(node.bench.rows("kv/key/")).toEqual(["L/1"]);
  });

  test("forgets a contender that leaves, unless it has asked again", async () => {
    const { node, lock } = await contended();
    const client = new AbortController();
    const calls = [lock(2, client), lock(3, client)];
    await turn();
    const again = lock(3);
    await turn();
    client.abort();
    await Promise.all(calls);
    expect([node.bench.rows("kv/key/"), await settled(again)]).toEqual([["L/1", "L/3"], null]);
  });
});
