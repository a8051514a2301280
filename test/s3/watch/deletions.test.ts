/** No site undoes another's deletion, and a copy knows a site that has moved. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { watermarksKey, watermarksRow } from "../../../src/engine/s3/metadata/feed/watermarks.ts";
import { replicatedKeys } from "../../../src/engine/store/keys.ts";
import { Copy, Site, settled, turns, until } from "./sites.ts";

const BOTH_WAYS = ["01", "10"];
const RING = ["01", "12", "20"];

const put = (site: Site, key: string, body = key) => site.user("PUT", key, { body });
const keysOf = (site: Site) => [...site.etags.keys()].filter((key) => !key.startsWith(".cairn"));
const compared = (copy: Copy) => until(() => copy.news.some(({ kind }) => kind === "compared"));

/** Sites that all have `anchor` and `k`. Each link has the numbers of a copy's source and target. */
async function linked(links: string[]) {
  const sites = [...new Set(links.join(""))].map((at) => new Site(`site${at}`));
  const stack = new DisposableStack();
  const copies = links.map(([from, to]) => stack.use(new Copy(sites[+from], sites[+to])));
  const rest = async (): Promise<void> => {
    await settled(...sites);
    await turns(50);
  };
  for (const copy of copies) await copy.start();
  await rest();
  for (const key of ["anchor", "k"]) await put(sites[0], key);
  await rest();
  return Object.assign(stack, { sites, copies, rest });
}

async function restart(copy: Copy): Promise<void> {
  copy.kill();
  copy.news.length = 0;
  await copy.start();
}

test("a restored site gets the deletions since its backup, and sends only what never arrived", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there, back]] = [world.sites, world.copies];
  await put(west, "of-west");
  await world.rest();
  there.kill();
  await put(east, "sent-later");
  const restore = east.backUp();
  await restart(there);
  await world.rest();
  for (const key of ["k", "of-west", "sent-later"]) await east.user("DELETE", key);
  await world.rest();
  for (const copy of world.copies) copy.kill();
  restore();
  await put(east, "new");
  await restart(there);
  await compared(there);
  there.passHour();
  await turns(200);
  expect(keysOf(west)).toEqual(["anchor", "new"]);
  await restart(back);
  await world.rest();
  expect(world.sites.map(keysOf)).toEqual([keysOf(west), ["anchor", "new"]]);
  expect(await east.read(".cairn-kept/k")).toBe("k#");
});

/** Two sites whose copies have stopped. East has been restored, and both sites had written the `names`. */
async function restored(names: string[], sinceBackup = async (_sites: Site[]) => {}) {
  const world = await linked(BOTH_WAYS);
  const [east, west] = world.sites;
  for (const name of names) await Promise.all([put(east, `e-${name}`), put(west, `w-${name}`)]);
  await world.rest();
  const restore = east.backUp();
  await sinceBackup(world.sites);
  await world.rest();
  for (const copy of world.copies) copy.kill();
  restore();
  /** Starts one copy, and the other when that has done what it can. */
  const resume = async (first: number): Promise<void> => {
    await restart(world.copies[first]);
    await compared(world.copies[first]);
    await turns(200);
    await restart(world.copies[1 - first]);
    await world.rest();
  };
  return Object.assign(world, { resume });
}

const ORDERS = [
  ["its own copy", 0],
  ["the copy to it", 1],
] as const;

test.each(ORDERS)(
  "what a successor deletes is deleted everywhere, and what a trial deletes nowhere, if %s starts first",
  async (_, first) => {
    using world = await restored(["tried", "gone", "changed"]);
    const [east] = world.sites;
    east.setTrial(true);
    await east.user("DELETE", "e-tried");
    await east.user("DELETE", "w-tried");
    await put(east, "k", "tried");
    await east.user("DELETE", "k");
    await put(east, "of-trial");
    east.setTrial(false);
    for (const key of ["e-changed", "w-changed"]) await put(east, key, "changed");
    for (const key of ["e-changed", "w-changed", "e-gone", "w-gone"])
      await east.user("DELETE", key);
    await world.resume(first);
    for (const site of world.sites)
      expect(keysOf(site)).toEqual(["anchor", "e-tried", "k", "of-trial", "w-tried"]);
    expect(await east.read("k")).toBe("k#");
  },
);

test.each(ORDERS)(
  "a successor's deletion wins over its own lost write, but not over the other site's, if %s starts first",
  async (_, first) => {
    using world = await restored(["k"], async ([east, west]) => {
      await put(east, "e-k", "lost");
      await put(west, "w-k", "unseen");
    });
    const [east, west] = world.sites;
    for (const key of ["e-k", "w-k"]) await east.user("DELETE", key);
    await world.resume(first);
    for (const site of world.sites) expect(keysOf(site)).toEqual(["anchor", "k", "w-k"]);
    const kept = [west.read(".cairn-kept/e-k"), east.read(".cairn-kept/w-k.not-deleted")];
    expect(await Promise.all([east.read("w-k"), ...kept])).toEqual(["unseen#", "lost#", "#"]);
  },
);

test("a refill finds a deletion behind many changes, and still brings what only the other site has", async () => {
  using world = await restored(["k"], async ([, west]) => void (await put(west, "newer")));
  const [east] = world.sites;
  for (let count = 0; count < 300; count++) await put(east, "k", String(count));
  await east.user("DELETE", "w-k");
  await world.resume(1);
  for (const site of world.sites) expect(keysOf(site)).toEqual(["anchor", "e-k", "k", "newer"]);
});

test("a deletion that waits in the backup does not keep out an object that was stored again", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there, back]] = [world.sites, world.copies];
  there.kill();
  await east.user("DELETE", "k");
  const restore = east.backUp();
  await restart(there);
  await world.rest();
  await put(west, "k");
  await world.rest();
  for (const copy of world.copies) copy.kill();
  restore();
  await restart(back);
  await compared(back);
  expect(keysOf(east)).toEqual(["anchor", "k"]);
});

test("a backup's waiting change that never arrived is sent after the restore", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there]] = [world.sites, world.copies];
  there.kill();
  await put(east, "unsent");
  east.master.run({ kind: "feed-trim", feeds: [east.found.id], keptCount: 0 });
  await put(east, "waiting");
  world.copies[1].kill();
  east.backUp()();
  for (const copy of world.copies) await restart(copy);
  await world.rest();
  expect(keysOf(west)).toEqual(["anchor", "k", "unsent", "waiting"]);
});

test("a restored copy that is interrupted does not lower its watermark to the backup's", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there, back]] = [world.sites, world.copies];
  there.kill();
  await put(east, "sent-later");
  const restore = east.backUp();
  await restart(there);
  await world.rest();
  await west.user("DELETE", "sent-later");
  await world.rest();
  for (const copy of world.copies) copy.kill();
  restore();
  // The copy acknowledges its stored cursor, but reads no change.
  there.link = (method, path) => ({
    turns: method === "GET" && path === "site0" && there.news.length > 0 ? 300 : 0,
  });
  await restart(there);
  await turns(100);
  there.link = () => ({ turns: 0 });
  for (const copy of [there, back]) await restart(copy);
  await world.rest();
  expect(keysOf(west)).toEqual(["anchor", "k"]);
});

test("a source whose machines were all put back has its new changes copied, though their stamps are old", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there]] = [world.sites, world.copies];
  const [rows, version] = [new Map(east.master.layer.rows), east.master.version];
  for (const value of "12345") await put(east, "k", value);
  await world.rest();
  there.kill();
  Object.assign(east.master.layer, { rows, order: null });
  east.master.version = version;
  await put(east, "new");
  await restart(there);
  await world.rest();
  expect(keysOf(west)).toContain("new");
});

test.each([
  ["a ring", RING, 1, 2],
  ["a row of three", ["01", "10", "12", "21"], 2, 1],
  ["a pair", BOTH_WAYS, 1, 1],
])("in %s, no comparison undoes a deletion that is held up", async (_, links, deleter, stopped) => {
  using world = await linked(links);
  const { sites, copies } = world;
  const [first] = copies;
  copies[stopped].kill();
  await sites[deleter].user("DELETE", "k");
  await until(() => !sites[1].etags.has("k"));
  first.passHour();
  await turns(200);
  expect(keysOf(sites[1])).toEqual(["anchor"]);
  first.kill();
  await put(sites[0], "missed");
  sites[0].master.run({ kind: "feed-trim", feeds: [sites[0].found.id], keptCount: 0 });
  await restart(first);
  await compared(first);
  expect(keysOf(sites[1])).toEqual(["anchor", "missed"]);
  await restart(copies[stopped]);
  await world.rest();
  for (const site of sites) expect(keysOf(site)).toEqual(["anchor", "missed"]);
});

test.each(["restored", "rebuilt"])(
  "a refill does not bring back what its %s target has sent and deleted since",
  async (how) => {
    using world = await linked(BOTH_WAYS);
    const [[east, west], [there, back]] = [world.sites, world.copies];
    const restore = west.backUp();
    await put(west, "lost");
    await world.rest();
    there.kill();
    if (how === "restored") restore();
    else west.rebuild();
    await put(west, "brief");
    await until(() => east.etags.has("brief"));
    back.kill();
    await west.user("DELETE", "brief");
    await restart(there);
    await compared(there);
    expect(keysOf(west)).toEqual(["anchor", "k", "lost"]);
  },
);

test("a watermark does not cover what other options had left out", async () => {
  using world = await linked(RING);
  const [[first], [a, b]] = [world.copies, world.sites];
  Object.assign(first.more, { terms: "narrow", filter: { accepts: (name) => name !== "out" } });
  await restart(first);
  await put(a, "out");
  await world.rest();
  expect(keysOf(b)).not.toContain("out");
  first.more.terms = "wide";
  delete first.more.filter;
  await restart(first);
  await world.rest();
  expect(keysOf(b)).toContain("out");
});

test("a site that is restored at another address is filled again, under one subscription", async () => {
  using world = await linked(BOTH_WAYS);
  const [[east, west], [there, back]] = [world.sites, world.copies];
  const restore = east.backUp();
  for (const copy of world.copies) copy.kill();
  await put(west, "k", "failover");
  restore();
  back.more.name = "to-new-address";
  for (const copy of [there, back]) await restart(copy);
  await world.rest();
  expect([await east.read("k"), back.holds]).toEqual(["failover#", false]);
  expect(west.lags.map(({ name }) => name)).toEqual(["to-new-address"]);
});

test("a line with another address goes on from its cursor, and one with another prefix has its own", async () => {
  using world = await linked(["01"]);
  const [[east, west], [copy]] = [world.sites, world.copies];
  copy.kill();
  await put(east, "k", "newer");
  copy.more.name = "to-new-address";
  await restart(copy);
  await world.rest();
  expect([await west.read("k"), copy.news.map(({ kind }) => kind)]).toEqual(["newer#", ["tied"]]);
  world.use(
    await new Copy(east, west, { name: "other", target: { ...west.place, prefix: "x/" } }).start(),
  );
  await world.rest();
  expect([east.lags.length, copy.error]).toEqual([2, null]);
});

test("a bucket keeps few watermarks, refuses a bad one, and keeps none before the upgrade is finalized", async () => {
  using world = await linked(BOTH_WAYS);
  const [, west] = world.sites;
  for (const copy of world.copies) copy.kill();
  const exchange = (query: string) => west.user("POST", `?cairn-watermark&${query}`);
  const stampOf = async (query: string) => (await exchange(query)).headers["x-cairn-watermark"];
  for (let at = 1; at <= 17; at++) await exchange(`copy=${at}&stamp=${at}`);
  const asked = ["copy=1", "copy=2", "copy=2&prefix=x"];
  expect(await Promise.all(asked.map(stampOf))).toEqual(["0", "2", "0"]);
  for (const stamp of ["-1", "1e3", "9007199254740992"])
    expect((await exchange(`copy=2&stamp=${stamp}`)).code).toBe("InvalidArgument");
  const older = {
    op: "put",
    key: replicatedKeys.serviceFormat("cluster"),
    value: Uint8Array.of(9),
  };
  addToOverlay(west.master.layer, west.master.version, [older]);
  expect(await stampOf("copy=2&stamp=50")).toBe("2");
  const { found } = west;
  for (const key of keysOf(west)) await west.user("DELETE", key);
  west.master.run({ kind: "delete-bucket", by: "", bucket: west.bucket, bucketId: found.id });
  expect(west.master.rows.has(watermarksKey(found))).toBe(false);
});

test("the stored row of watermarks opens", () => {
  const path = join(import.meta.dir, "../../../fixtures/formats/s3-watermarks-v1/row.hex");
  const row = watermarksRow.decode(Uint8Array.fromHex(readFileSync(path, "utf8").trim()));
  expect(row).toEqual({ items: [{ copyId: "ab".repeat(32), stamp: 655_360 }] });
});
