/** Identities on three real nodes: through a change of leader, a rotation of the secret, and a backup and restore. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { create, quickRepository, SigningCluster } from "../../backup/backups.ts";
import { eventually } from "../../cluster/eventually.ts";
import { s3Json, sendRaw, signRaw } from "../cluster.ts";
import { keysOf, policy, statement, stsRequest, temporaryKeysIn } from "./bench.ts";

/** The codes with which each node answers each key, in a header and in a presigned URL. */
async function codesOn(live: SigningCluster, nodes: readonly string[], all): Promise<string[]> {
  const codes = new Set<string>();
  for (const node of nodes)
    for (const keys of all)
      for (const signQuery of [false, true]) {
        const request = signRaw(live.node(node).s3, keys, {
          method: "GET",
          path: "/docs/k",
          signQuery,
        });
        // A node has no answer until it knows a leader.
        const { code } = await eventually(
          () => sendRaw(request),
          ({ status }) => status !== 503,
          60_000,
        );
        codes.add(code);
      }
  return [...codes];
}

test("a disabled user's keys, tokens and URLs end on every node, and identities survive a restore", async () => {
  await using live = await new SigningCluster().open();
  const s3 = (line: string, cluster = live) => s3Json(cluster, ...line.split(" "));
  const file = join(live.bench.folder, "policy.json");
  await Bun.write(file, JSON.stringify(policy(statement("Allow", "s3:GetObject", "docs/*"))));
  await s3("bucket create docs");
  await s3(`policy create reads ${file}`);
  await s3("group create staff --policy reads");
  await s3(`user create alice --group staff --secret-key ${keysOf("alice").secretKey}`);
  const [job] = await s3(`key create --parent alice --expires 1d --policy ${file}`);
  const assumed = await sendRaw(signRaw(live.node("c").s3, keysOf("alice"), stsRequest()));
  const all = [keysOf("alice"), job, temporaryKeysIn(assumed.text)];
  expect(await codesOn(live, live.ids, all)).toEqual(["NoSuchKey"]);
  expect(await s3("key list")).toContainEqual(
    expect.objectContaining({
      accessKey: job.accessKey,
      identity: expect.objectContaining({ parent: "alice" }),
    }),
  );

  await live.stopUp();
  await live.startAll();
  await s3("user update alice --disable");
  expect(await codesOn(live, live.ids, all)).toEqual(["InvalidAccessKeyId"]);
  const { leader } = (await (await fetch(`${live.admin("a")}/status`)).json()).paxos;
  const others = live.ids.filter((id) => id !== leader);
  expect(others).toHaveLength(2);
  await live.kill(leader);
  expect(await codesOn(live, others, all)).toEqual(["InvalidAccessKeyId"]);
  await s3("user update alice --enable");
  expect(await codesOn(live, others, all)).toEqual(["NoSuchKey"]);
  await live.start(leader);
  expect(await codesOn(live, [leader], all)).toEqual(["NoSuchKey"]);
  expect((await live.run("secret", "rotate", "--yes")).status).toBe(0);
  expect(await codesOn(live, live.ids, all)).toEqual(["NoSuchKey"]);

  await s3("user update alice --disable");
  const target = await quickRepository(join(live.bench.folder, "backups"));
  await create(live, target);
  await live.stop(...live.ids);
  await using restored = await SigningCluster.restored(["--from", target, "--nodes", "1"]);
  expect(await codesOn(restored, restored.ids, all)).toEqual(["InvalidAccessKeyId"]);
  await s3("user update alice --enable", restored);
  expect(await codesOn(restored, restored.ids, all)).toEqual(["NoSuchKey"]);
  expect(await s3("group list", restored)).toEqual([
    { name: "staff", isDisabled: false, policies: ["reads"], members: ["alice"] },
  ]);
}, 300_000);
