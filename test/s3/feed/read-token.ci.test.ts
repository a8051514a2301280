/** The read token learns that a subscriber is stuck, and not on which object. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { Cluster } from "../../cluster/cluster.ts";
import { sdkAt, sendRaw, signRaw } from "../cluster.ts";

const [ADMIN, READER] = ["the-admin-token-of-this-test", "the-read-token-of-this-test"];
const [Bucket, Key] = ["records", "diagnosis-of-a-patient"];

test("only the admin token sees the key on which a copy has stopped", async () => {
  await using live = await new Cluster().open(["--nodes", "1"]);
  const s3 = sdkAt(live, 0);
  const send = (method: string, more = "") => {
    const path = `/${Bucket}?cairn-subscription=site${more}`;
    return sendRaw(signRaw(live.node(0).s3, live.s3Key, { method, path }));
  };
  await s3.createBucket({ Bucket });
  await send("PUT");
  await s3.putObject({ Bucket, Key, Body: "data" });
  const [change] = JSON.parse((await send("GET")).text.split("\r\n\r\n")[1]!).changes;
  const failure = encodeURIComponent(`its copy has stopped; ${Key} is refused`);
  await send("POST", `&position=${change.position}&failure=${failure}`);

  await live.stopUp();
  const path = live.path("a", "config.toml");
  const tokens = `[listen]\nadminToken = "${ADMIN}"\nreadToken = "${READER}"`;
  writeFileSync(path, readFileSync(path, "utf8").replace("[listen]", tokens));
  await live.startAll();
  const get = async (route: string, token: string) => {
    const headers = { authorization: `Bearer ${token}` };
    return (await fetch(live.admin(0) + route, { headers })).text();
  };
  expect(JSON.parse(await get("/s3/status", ADMIN)).subscribers).toMatchObject([{ key: Key }]);
  // An overview that an administrator has asked for can reach a reader too.
  for (const [route, token] of [
    ["/s3/status", READER],
    ["/overview", READER],
    ["/overview", ADMIN],
    ["/overview/findings", ADMIN],
  ] as const) {
    const text = await get(route, token);
    expect(text).toContain("its copy has stopped");
    expect(text).not.toContain(Key);
  }
}, 60_000);
