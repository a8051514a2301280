/**
 * `fixtures/formats/kv-v1-cluster` is from release 0.1.0, before revisions. `users/ann` was written twice, and `gone` was
 * written and deleted.
 */
import { expect, test } from "bun:test";
import { unpackCluster } from "../../cluster/stored.ts";
import { UpBench } from "../../node/up-bench.ts";
import { b64, Client, type Json, prefix, text } from "./client.ts";

const lineOf = (kv: Json): string =>
  `${text(kv["key"])}=${text(kv["value"])} ${kv["create_revision"]} ${kv["mod_revision"]}`;

test("the keys of a store in format 1 are read, compared and watched through the etcd API", async () => {
  await using bench = await UpBench.open();
  await unpackCluster("kv-v1-cluster", bench.data);
  const { ready } = await bench.up("--no-merge");
  using client = new Client(ready.nodes[0]!.etcd);
  const all = { key: b64("\0"), range_end: b64("\0") };
  const { header, kvs } = await client.call("range", all);
  expect(kvs.map(lineOf)).toEqual([
    "bytes=\0\xff 8 8",
    "empty= 9 9",
    "users/ann=second 5 5",
    "users/bob=kept 4 4",
  ]);

  const next = Number(header.revision) + 1;
  await client.call("txn", {
    compare: [{ key: b64("users/ann"), target: "MOD", mod_revision: 5 }],
    success: [{ request_put: { key: b64("users/ann"), value: b64("third") } }],
  });
  await bench.run("kv", "delete", "users/bob", "--if-version", "4", "--cluster", bench.data);
  const stream = await client.watch({ ...prefix("users/"), start_revision: next, prev_kv: true });
  await stream.until(() => stream.events.length === 2);
  expect(
    stream.events.map(({ type, kv, prev_kv }) => [type, kv.mod_revision, lineOf(prev_kv)]),
  ).toEqual([
    [undefined, `${next}`, "users/ann=second 5 5"],
    ["DELETE", `${next + 1}`, "users/bob=kept 4 4"],
  ]);
  expect(await client.get("users/ann")).toBe("third");
  expect((await client.call("range", { ...all, revision: header.revision }))["kvs"]).toEqual(kvs);
}, 60_000);
