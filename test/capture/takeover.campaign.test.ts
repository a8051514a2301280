/** A capture of a real cluster in which a volume changes its owner meanwhile. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { adminGet, must } from "../cluster/members.ts";
import { problemsIn, worldOf } from "./world.ts";

test("a handover between the reading of the stores and the mirrors is in both", async () => {
  await using cluster = await new Cluster().open();
  await fetch(`${cluster.admin("a")}/volumes/vol0/data?offset=0`, {
    method: "PUT",
    body: new Uint8Array(4_096),
  });
  const { owner } = await adminGet<{ owner: string }>(cluster, "a", "/volumes/vol0");
  let handover: Promise<unknown> | null = null;
  await using proxies = new AsyncDisposableStack();
  const addresses = cluster.ids.map((id) => {
    const proxy = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      idleTimeout: 0,
      async fetch(request) {
        const { method, url } = request;
        const body = method === "GET" ? null : await request.text();
        if (body?.includes('"data"')) {
          handover ??= must(cluster, "node", "drain", owner, "--timeout", "60s");
          await handover;
        }
        return fetch(cluster.admin(id) + new URL(url).pathname, { method, body });
      },
    });
    return proxies.use(proxy).url.origin;
  });
  const to = join(cluster.bench.folder, "takeover.capture");
  const words = ["debug", "capture", "--to", to, "--timeout", "90s"];
  const { status } = await cluster.bench.run(...words, "--cluster", addresses.join());
  expect([status, handover === null]).toEqual([0, false]);
  const type = worldOf(to);
  const { epoch } = await adminGet<{ epoch: number }>(cluster, "a", "/volumes/vol0");
  expect(type("status")).toContain(`volume vol0: epoch ${epoch},`);
  expect(problemsIn(type("run 10s show=none; status"))).toEqual([]);
}, 180_000);
