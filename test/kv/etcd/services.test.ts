/** etcd's Election and Maintenance services, on rows in memory. */
import { describe, expect, test } from "bun:test";
import { eventually } from "../../cluster/eventually.ts";
import { b64, type Json, text } from "./client.ts";
import { ADMIN, Node, SHOP } from "./node.ts";

describe("the Election service", () => {
  const name = b64("E");
  const LEASES = ["9007199254740993", "9007199254740995"];
  async function election() {
    const node = new Node();
    for (const ID of LEASES) await node.call("grant", { ID, TTL: 5 });
    const campaign = (at: number, value: string): Promise<Json> =>
      node.call("campaign", { name, lease: LEASES[at], value: b64(value) });
    return { node, campaign };
  }

  test("passes the leadership on, and a former leader changes nothing", async () => {
    const { node, campaign } = await election();
    expect(await node.call("leader", { name })).toEqual({
      code: 2,
      message: "election: no leader",
    });
    const { leader } = await campaign(0, "first");
    expect(leader).toMatchObject({ name, key: b64("E/20000000000001"), lease: LEASES[0] });
    const second = campaign(1, "second");
    await node.call("proclaim", { leader, value: b64("again") });
    expect(text((await node.call("leader", { name }))["kv"].value)).toBe("again");
    await node.call("resign", { leader });
    expect((await second)["leader"].lease).toBe(LEASES[1]);
    for (const former of [leader, { ...leader, rev: 0 }])
      expect(await node.call("proclaim", { leader: former })).toEqual({
        code: 2,
        message: "election: not leader",
      });
    expect(text((await node.call("leader", { name }))["kv"].value)).toBe("second");
    expect(await node.call("resign", {})).toMatchObject({ code: 2 });
  });

  test("reports every leader and value once, however fast they change", async () => {
    const { node, campaign } = await election();
    const observer = node.stream("observe", ADMIN);
    await observer.ask({ name });
    await eventually(
      () => node.store.watches.count,
      (count) => count === 1,
    );
    const { leader } = await campaign(0, "a");
    const second = campaign(1, "z");
    const long = "b".repeat(1_100_000);
    for (const value of [long, "c"]) await node.call("proclaim", { leader, value: b64(value) });
    await node.call("revoke", { ID: LEASES[0] });
    await second;
    await eventually(
      () => observer.got.length,
      (count) => count >= 4,
    );
    expect(observer.got.map(({ kv }) => [text(kv.value).slice(0, 1), kv.lease])).toEqual([
      ...["a", "b", "c"].map((value) => [value, LEASES[0]]),
      ["z", LEASES[1]],
    ]);
  });

  test("keeps to a token's keys", async () => {
    const { node, campaign } = await election();
    const { leader } = await campaign(0, "a");
    for (const method of ["campaign", "leader"] as const)
      expect(await node.call(method, { name }, SHOP)).toMatchObject({ code: 7 });
    for (const method of ["proclaim", "resign"] as const)
      expect(await node.call(method, { leader }, SHOP)).toMatchObject({ code: 7 });
    const observer = node.stream("observe", SHOP);
    await observer.ask({ name });
    expect(
      await eventually(
        () => observer.got,
        (got) => got.length > 0,
      ),
    ).toEqual([{ code: 7 }]);
  });
});

describe("the Maintenance service", () => {
  async function filled(format: number, last: string): Promise<Node> {
    const node = new Node(format);
    for (let from = 0; from < 1_500; from += 100) {
      const keys = Array.from({ length: 100 }, (_, at) => b64(`k${from + at}`));
      await node.call("txn", { success: keys.map((key) => ({ request_put: { key } })) });
    }
    await node.call("put", { key: b64("z"), value: b64(last) });
    return node;
  }

  test("a hash depends on the keys at its revision, and on nothing else", async () => {
    const node = await filled(3, "1");
    const { hash, hash_revision: revision } = await node.call("hashKv", {});
    expect((await (await filled(2, "1")).call("hashKv", {}))["hash"]).toBe(hash);
    expect((await (await filled(3, "2")).call("hashKv", {}))["hash"]).not.toBe(hash);
    await node.call("delete", { key: b64("k1"), range_end: "AA==" });
    await node.call("compact", { revision });
    expect(await node.call("hashKv", { revision })).toMatchObject({
      hash,
      compact_revision: revision,
    });
    for (const off of [-1, 9])
      expect(await node.call("hashKv", { revision: Number(revision) + off })).toMatchObject({
        code: 11,
      });
  });

  test("the status tells the bytes in use from the size of the file", async () => {
    expect(await new Node().call("status", {})).toMatchObject({
      dbSize: "900",
      dbSizeInUse: "200",
      dbSizeQuota: "5200",
      isLearner: true,
    });
  });

  test("only the administrator hashes and defragments", async () => {
    const node = new Node();
    for (const method of ["hashKv", "defragment"] as const) {
      expect(await node.call(method, {}, SHOP)).toMatchObject({ code: 7 });
      expect(await node.call(method, {})).toHaveProperty("header");
    }
  });
});
