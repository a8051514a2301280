/** A cluster whose disk fills up, by its own puts or by another program: deletes go on, and puts resume. */

import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { b64, Client, prefix } from "../kv/etcd/client.ts";
import { COMPILED, type Ready } from "../node/up-bench.ts";
import { canMount, onSmallDisk } from "./small-disk.ts";

async function ask({ nodes }: Ready, method: string, key: string, bytes = 0): Promise<number> {
  const body = method === "PUT" ? crypto.getRandomValues(new Uint8Array(bytes)) : null;
  const answer = await fetch(`${nodes.at(-1)!.admin}/kv/${key}`, { method, body });
  await answer.arrayBuffer();
  return answer.status;
}

const succeeds = (...words: Parameters<typeof ask>): Promise<number> =>
  eventually(
    () => ask(...words),
    (status) => status < 300,
  );

test.skipIf(!canMount)(
  "three nodes refuse puts before their disk is full, so every key can be deleted (unshare)",
  async () => {
    await using bench = await onSmallDisk(150);
    const { ready } = await bench.up("--no-merge");
    let count = 0;
    // Near the end a refusal may be temporary, while versions wait to be stored.
    for (let refused = 0; refused < 5 && count < 2_000;) {
      const status = await ask(ready, "PUT", `large${count}`, 60_000);
      refused = status === 507 ? refused + 1 : 0;
      if (status === 200) count++;
      else await Bun.sleep(200);
    }
    expect(count).toBeWithin(100, 2_000);
    for (let n = 0; n < count; n++) await succeeds(ready, "DELETE", `large${n}`);
    for (let n = 0; n < 20; n++) await succeeds(ready, "PUT", `again${n}`, 60_000);
    expect(await ask(ready, "GET", "large0")).toBe(404);
  },
  120_000,
);

test.skipIf(!canMount)(
  "deleting thousands of keys by prefix or with their lease frees a full disk (unshare)",
  async () => {
    await using bench = await onSmallDisk(70);
    const { ready } = await bench.up("--nodes", "1", "--no-merge");
    using client = new Client(ready.nodes[0]!.etcd);
    const { ID } = await client.call("grant", { TTL: 600 });
    for (let from = 0; from < 4_000; from += 100) {
      const success = Array.from({ length: 100 }, (_, at) => ({
        request_put: { key: b64(`small/${from + at}`), lease: ID },
      }));
      expect(await client.call("txn", { success })).toHaveProperty("header");
    }
    let count = 0;
    for (let refused = 0; refused < 5 && count < 2_000;) {
      const status = await ask(ready, "PUT", `large/${count}`, 60_000);
      refused = status === 507 ? refused + 1 : 0;
      if (status === 200) count++;
      else await Bun.sleep(200);
    }
    const withValues = { ...prefix("small/"), prev_kv: true };
    expect(await client.call("delete", withValues)).toMatchObject({ code: 8 });
    expect(await client.call("revoke", { ID })).toHaveProperty("header");
    const words = ["kv", "delete", "--prefix", "large/", "--cluster", ready.nodes[0]!.admin];
    const deleted = Bun.spawn([...COMPILED, ...words, "--json"]);
    expect(await deleted.stdout.json()).toMatchObject({ deleted: count });
    for (let n = 0; n < 20; n++) await succeeds(ready, "PUT", `again${n}`, 60_000);
  },
  120_000,
);

test.skipIf(!canMount)(
  "another program takes the last byte: thousands of deletes still work, and then puts (unshare)",
  async () => {
    await using bench = await onSmallDisk(100);
    const { ready } = await bench.up("--nodes", "1", "--no-merge");
    const [lanes, each] = [16, 250];
    const forAll = (method: string): Promise<unknown> =>
      Promise.all(
        Array.from({ length: lanes }, async (_, lane) => {
          for (let n = 0; n < each; n++) await succeeds(ready, method, `${n}/${lane}`, 4_000);
        }),
      );
    await forAll("PUT");
    const { pid, admin } = ready.nodes[0]!;
    await eventually(
      async () =>
        ((await (await fetch(`${admin}/status`)).json()) as { paxos: Record<string, number> })
          .paxos,
      ({ last, applied }) => last === applied,
    );
    const fill = join(`/proc/${pid}/root`, bench.data, "fill");
    expect(() => writeFileSync(fill, new Uint8Array(100 * 2 ** 20))).toThrow("ENOSPC");
    await forAll("DELETE");
    await succeeds(ready, "PUT", "again", 4_000);
    const applied = await eventually(
      async () => (await fetch(`${admin}/health`)).status,
      (status) => status === 200,
    );
    expect([applied, await ask(ready, "GET", "0/0")]).toEqual([200, 404]);
  },
  120_000,
);
