/** The rules of a watched copy, each in the one order of events that needs it. */
import { expect, test } from "bun:test";
import { lockUpdates } from "../../../src/engine/client/copier/attributes.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { markRestore } from "../../../src/engine/s3/metadata/feed/write.ts";
import { Copy, Site, settled, turns, until } from "./sites.ts";

const DOWN = { turns: 0, loses: "request" } as const;
const UP = { turns: 0 };
const TAGGING = (value: string) =>
  `<Tagging><TagSet><Tag><Key>t</Key><Value>${value}</Value></Tag></TagSet></Tagging>`;

const sitesOf = (): [Site, Site] => [new Site("east"), new Site("west")];
const holds = (site: Site, key: string, value: string | null) =>
  until(async () => (await site.read(key)) === value);

async function bothWays() {
  const [a, b] = sitesOf();
  const stack = new DisposableStack();
  const there = stack.use(await new Copy(a, b).start());
  const back = stack.use(await new Copy(b, a).start());
  await settled(a, b);
  return Object.assign(stack, { a, b, there, back });
}

test("a refused key is named and holds the cursor, the others go on, and a restart tries it again", async () => {
  const [a, b] = sitesOf();
  using copy = await new Copy(a, b).start();
  await settled(a);
  copy.link = (method, path) => (method === "PUT" && path === "west/bad" ? DOWN : UP);
  for (const key of ["bad", "good"]) await a.user("PUT", key, { body: key });
  await holds(b, "good", "good#");
  await until(() => copy.news.some(({ name }) => name === "bad"));
  await turns(30);
  expect(a.lags).toMatchObject([{ backlog: 2, failure: "west/bad: the link is down" }]);
  copy.kill();
  copy.link = () => UP;
  copy.news.length = 0;
  await copy.start();
  await settled(a);
  const told = copy.news.map(({ kind }) => kind);
  expect([await b.read("bad"), a.lags[0].failure, told]).toEqual(["bad#", null, ["tied"]]);
});

test("a first comparison that was killed is made again, and so is one with other options or an empty target", async () => {
  const [a, b] = sitesOf();
  for (const key of ["one", "two"]) await a.user("PUT", key, { body: key });
  using copy = new Copy(a, b, { deletesExtra: false });
  copy.link = (_, path) => (path === "west/two" ? DOWN : UP);
  await copy.start();
  await holds(b, "one", "one#");
  copy.kill();
  copy.link = () => UP;
  await copy.start();
  await settled(a);
  expect(await b.read("two")).toBe("two#");

  copy.kill();
  for (const key of ["one", "two"]) await b.user("DELETE", key);
  await copy.start();
  await settled(a);
  expect(await b.read("two")).toBe("two#");

  await a.user("DELETE", "one");
  await settled(a);
  expect(await b.read("one")).toBe("one#");
  using deleting = await new Copy(a, b, { terms: "delete" }).start();
  await until(() => copy.error !== null);
  await settled(a);
  expect([await b.read("one"), deleting.error]).toEqual([null, null]);
  expect(copy.error.answer.s3Code).toBe("SubscriptionTakenOver");
});

test("nothing is deleted for an empty source, or for a 404 that the listing contradicts", async () => {
  const [a, b] = sitesOf();
  await a.user("PUT", "k", { body: "old" });
  using copy = await new Copy(a, b).start();
  await settled(a);
  copy.kill();
  await a.user("DELETE", "k");
  copy.more.terms = "other";
  await copy.start();
  await settled(a);
  await until(() => copy.news.at(-1).kind === "compared");
  expect(copy.news.at(-1)).toMatchObject({ kind: "compared", spared: 1 });
  const answer = a.answer.bind(a);
  a.answer = async (request) =>
    request.method === "HEAD" && request.path === "/east/k" ? { status: 404 } : answer(request);
  await a.user("PUT", "k", { body: "new" });
  await until(() => a.lags[0].failure !== null || a.lags[0].backlog === 0);
  expect([await b.read("k"), a.lags[0].backlog]).toEqual(["old#", 1]);
});

test("a restore of the source makes the copy compare everything", async () => {
  const [a, b] = sitesOf();
  await a.user("PUT", "k", { body: "old" });
  using _ = await new Copy(a, b).start();
  await settled(a);
  await b.user("DELETE", "k");
  const { rows } = a.master;
  markRestore(rows, 0);
  addToOverlay(a.master.layer, rows.version, rows.ops());
  await a.user("PUT", "other", { body: "wakes the reader" });
  await settled(a);
  expect(await b.read("k")).toBe("old#");
});

test("a late echo undoes no write, deletion or tag", async () => {
  using sites = await bothWays();
  const { a, b, there, back } = sites;
  for (const key of ["rewritten", "tagged"]) await a.user("PUT", key, { body: "1" });
  await settled(a, b);
  back.kill();
  await a.user("PUT", "deleted", { body: "1" });
  await a.user("DELETE", "rewritten");
  await a.user("PUT", "tagged?tagging", { body: TAGGING("old") });
  await settled(a);
  there.kill();
  await a.user("DELETE", "deleted");
  await a.user("PUT", "rewritten", { body: "2" });
  await a.user("PUT", "tagged?tagging", { body: TAGGING("new") });
  await back.start();
  await settled(b);
  expect(back.events).toEqual([]);
  await there.start();
  await settled(a, b);
  const keys = ["deleted", "rewritten", "tagged"];
  expect(await Promise.all(keys.map((key) => b.read(key)))).toEqual([null, "2#", "1#new"]);
});

test("a comparison spares what the other direction has not sent, and brings back nothing that it sent", async () => {
  using sites = await bothWays();
  const { a, b, there } = sites;
  for (const key of ["deleted", "tagged"]) await a.user("PUT", key, { body: "1" });
  await settled(a, b);
  there.kill();
  await a.user("PUT", "unsent", { body: "1" });
  await a.user("DELETE", "deleted");
  await a.user("PUT", "tagged?tagging", { body: TAGGING("new") });
  const again = sites.use(await new Copy(b, a, { terms: "other" }).start());
  await until(() => again.news.some(({ kind }) => kind === "compared"));
  expect(again.events).toEqual([]);
  await there.start();
  await settled(a, b);
  expect([await b.read("unsent"), await b.read("deleted")]).toEqual(["1#", null]);
});

test("an object goes back to where it came from after an undo, or if it was lost there", async () => {
  using sites = await bothWays();
  const { a, b, there } = sites;
  const body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
  await b.user("PUT", "?versioning", { body });
  for (const key of ["deleted", "replaced"]) await a.user("PUT", key, { body: "1" });
  await settled(a, b);
  const mistakes = {
    deleted: await b.user("DELETE", "deleted"),
    replaced: await b.user("PUT", "replaced", { body: "2" }),
  };
  await settled(a, b);
  for (const [key, { headers }] of Object.entries(mistakes))
    await b.user("DELETE", `${key}?versionId=${headers["x-amz-version-id"]}`);
  await settled(a, b);
  expect([await a.read("deleted"), await a.read("replaced")]).toEqual(["1#", "1#"]);

  await a.user("PUT", "lost", { body: "1" });
  await settled(a, b);
  there.kill();
  expect((await a.user("DELETE", "?cairn-subscription=to-west")).status).toBe(204);
  await a.user("DELETE", "lost");
  sites.use(await new Copy(b, a, { terms: "other" }).start());
  await settled(b);
  expect(await a.read("lost")).toBe("1#");
});

test("of two concurrent writes the later wins, whichever direction comes back first", async () => {
  using sites = await bothWays();
  const { a, b, there, back } = sites;
  for (const copy of [there, back]) copy.kill();
  await a.user("PUT", "k", { body: "earlier" });
  await b.user("PUT", "k", { body: "later" });
  await there.start();
  await until(() => a.lags[0].failure !== null || a.lags[0].backlog === 0);
  await back.start();
  await settled(a, b);
  expect([await a.read("k"), await b.read("k")]).toEqual(["later#", "later#"]);
});

test("a write that reaches the target during a copy is not replaced", async () => {
  using sites = await bothWays();
  const { a, b, there, back } = sites;
  back.kill();
  let writing = null;
  there.link = (method, path) => {
    if (method !== "PUT" || path !== "west/k") return UP;
    writing ??= b.user("PUT", "k", { body: "later" });
    return { turns: 10 };
  };
  await a.user("PUT", "k", { body: "earlier" });
  await until(() => a.lags[0].failure !== null || a.lags[0].backlog === 0);
  expect([(await writing).status, await b.read("k")]).toEqual([200, "later#"]);
});

test("a dead direction holds up none of the other's deletions", async () => {
  using sites = await bothWays();
  const { a, b, back } = sites;
  back.kill();
  await a.user("PUT", "k", { body: "1" });
  await settled(a);
  await a.user("DELETE", "k");
  await settled(a);
  expect(await b.read("k")).toBeNull();
});

test("a copy's locks only grow", () => {
  const locks = (mode: string, year: number) => ({
    "x-amz-object-lock-mode": mode,
    "x-amz-object-lock-retain-until-date": `${year}-01-01T00:00:00.000Z`,
  });
  const held = { "x-amz-object-lock-legal-hold": "ON" };
  const bodiesOf = (wants: object, has: object) =>
    lockUpdates({ wants, has }).map(({ body }) => body.replace(/(<[^>]*>)+/g, " ").trim());
  expect(bodiesOf({}, { ...locks("GOVERNANCE", 2099), ...held })).toEqual([]);
  expect(bodiesOf(locks("GOVERNANCE", 2098), locks("COMPLIANCE", 2099))).toEqual([]);
  expect(bodiesOf({ ...locks("COMPLIANCE", 2098), ...held }, locks("GOVERNANCE", 2099))).toEqual([
    "ON",
    "COMPLIANCE 2099-01-01T00:00:00.000Z",
  ]);
});
