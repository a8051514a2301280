/** Signing in with a provider on three real nodes: a broken provider, an audit, a backup, and the issuer's deletion. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { create, quickRepository, SigningCluster } from "../../backup/backups.ts";
import { eventually } from "../../cluster/eventually.ts";
import { s3Json, sendRaw, signRaw } from "../cluster.ts";
import { temporaryKeysIn } from "./bench.ts";
import { TokenMaker, webRequest } from "./token-maker.ts";

const RoleArn = "arn:aws:iam::000000000000:role/staff";

async function exchange(live: SigningCluster, node: string, token: string, form = {}) {
  const request = webRequest({ WebIdentityToken: token, ...form });
  // A node has no answer until it knows a leader.
  const answer = await eventually(
    () => fetch(live.node(node).s3, request),
    ({ status }) => status !== 503,
    60_000,
  );
  return answer.text();
}

async function codesOn(live: SigningCluster, keys): Promise<string[]> {
  const request = { method: "GET", path: "/docs/missing" };
  const answers = live.ids.map((node) => sendRaw(signRaw(live.node(node).s3, keys, request)));
  return (await Promise.all(answers)).map(({ code }) => code);
}

test("a provider's session works on every node, survives a restore, and ends with its issuer", async () => {
  const [maker, broken] = [await new TokenMaker().addKey("RS256"), await new TokenMaker().addKey()];
  await using _provider = maker.serve();
  await using _brokenProvider = broken.serve();
  await using live = await new SigningCluster().open();
  const s3 = (line: string, cluster = live) => s3Json(cluster, ...line.split(" "));
  await s3("bucket create docs");
  await s3("bucket audit docs");
  await s3(`issuer create corp ${maker.url} --audience cairn`);
  await s3("role create staff --issuer corp --group staff --policy readwrite");
  const token = await maker.token({ groups: ["staff"], exp: Date.now() / 1_000 + 3_600 });
  const keys = temporaryKeysIn(await exchange(live, "b", token, { RoleArn }));
  expect(await codesOn(live, keys)).toEqual(["NoSuchKey", "NoSuchKey", "NoSuchKey"]);
  await sendRaw(signRaw(live.node("c").s3, keys, { method: "PUT", path: "/docs/k", body: "x" }));
  expect(await s3("history docs/k")).toEqual([expect.objectContaining({ by: "corp/ada" })]);

  const endless = () => new ReadableStream({ pull: (to) => to.enqueue(new Uint8Array(65_536)) });
  broken.fault = () => new Response(endless());
  const made = await live.run(...`s3 issuer create bad ${broken.url} --audience cairn`.split(" "));
  expect([made.status, made.stderr]).toEqual([0, expect.stringContaining("exceeds 262144 bytes")]);
  broken.fault = () => Response.redirect(`${maker.url}/.well-known/openid-configuration`, 302);
  await s3("role create bad --issuer bad --everyone --policy readonly");
  const refused = await exchange(live, "c", await broken.token(), { RoleArn: "bad" });
  expect(refused).toContain("IDPCommunicationError");
  const { stdout } = await live.run("doctor");
  expect(stdout.match(/a, b, c cannot use the provider of the issuer \w+/g)).toEqual([
    "a, b, c cannot use the provider of the issuer bad",
  ]);
  await s3("issuer delete bad --yes");

  expect((await live.run("secret", "rotate", "--yes")).status).toBe(0);
  const target = await quickRepository(join(live.bench.folder, "backups"));
  await create(live, target);
  expect(await live.run("s3", "issuer", "revoke", "corp", "bob")).toMatchObject({
    status: 0,
    stderr: expect.stringContaining("a mistyped name is accepted too"),
  });
  expect(await codesOn(live, keys)).toEqual(["NoSuchKey", "NoSuchKey", "NoSuchKey"]);
  await s3("issuer delete corp --yes");
  expect(await codesOn(live, keys)).toEqual(live.ids.map(() => "InvalidAccessKeyId"));
  expect(await s3("role list")).toEqual([]);

  await live.stop(...live.ids);
  await using restored = await SigningCluster.restored(["--from", target, "--nodes", "1"]);
  const again = temporaryKeysIn(await exchange(restored, restored.ids[0], token, { RoleArn }));
  expect(await codesOn(restored, again)).toEqual(["NoSuchKey"]);
  expect(await s3("issuer list", restored)).toEqual([
    expect.objectContaining({ name: "corp", iss: maker.url, problem: null }),
  ]);
}, 300_000);
