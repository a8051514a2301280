/** Traces and webhooks get the lines as they come, and count those that they are too slow for. */
import { expect, test } from "bun:test";
import { traceNewsText } from "../../../src/engine/requests/words.ts";
import { until } from "../../cluster/eventually.ts";
import { Members, turn } from "./bench.ts";

/** Reads rounds until `isEnough` says so, and returns their objects and words. */
async function read(rounds, isEnough: (seen: { objects: string[]; words: string[] }) => boolean) {
  const seen = { objects: [], words: [] };
  while (!isEnough(seen)) {
    const { lines, news } = (await rounds.next()).value;
    seen.objects.push(...lines.map(({ object }) => object));
    seen.words.push(...news.flatMap((each) => traceNewsText(each) ?? []));
  }
  return seen;
}

test("a trace has the matching lines of every member, reads too, and says what it misses", async () => {
  const members = new Members(["a", "b"]);
  const rounds = members.of("a").follow({ bucket: "docs" });
  expect((await rounds.next()).value.news.map(({ node }) => node).sort()).toEqual(["a", "b"]);
  expect(members.of("b").wantsReads).toBe(true);
  members.add("b", { kind: "read", bucket: "docs", object: "one" });
  members.add("a", { bucket: "other", object: "no" });
  members.add("a", { bucket: "docs", object: "two" });
  expect(await read(rounds, ({ objects }) => objects.length > 1)).toEqual({
    objects: ["one", "two"],
    words: [],
  });
  expect(await members.objects()).toEqual(["two", "no"]);

  members.down.add("b");
  expect((await read(rounds, ({ words }) => words.length > 0)).words).toEqual([
    "b is not followed: it is down, or cannot be reached",
  ]);
  members.down.clear();
  members.start("b");
  expect((await read(rounds, ({ words }) => words.length > 0)).words).toEqual([
    "b is followed again, and its lines until now are missing",
  ]);

  for (let at = 0; at < 2_000; at++)
    members.add("b", {
      kind: "read",
      bucket: "docs",
      reason: "r".repeat(900),
      rule: "r".repeat(900),
    });
  const lostIn = (words: string[]): number => Number.parseInt(words[0] ?? "0", 10);
  const slow = await read(rounds, ({ objects, words }) => objects.length + lostIn(words) >= 2_000);
  expect(slow.words).toEqual([expect.stringMatching(/^\d+ lines of b left out/)]);
  expect(slow.objects.length + lostIn(slow.words)).toBe(2_000);

  await rounds.return();
  await turn();
  expect(members.names.map((name) => members.of(name).wantsReads)).toEqual([false, false]);
});

test("a node has a limit of taps, and one that nobody empties ends", async () => {
  const members = new Members(["a"]);
  const firstNews = async () => (await members.of("a").follow({}).next()).value.news[0].problem;
  for (let count = 0; count < 16; count++) expect(await firstNews()).toBeNull();
  expect(await firstNews()).toBe("16 traces follow it already");
  members.pass(61_000);
  members.add("a", {});
  expect(members.of("a").wantsReads).toBe(false);
});

function withWebhook(options: object) {
  const hook = { bodies: [], states: [], failure: null, triedCount: 0 };
  const post = async (body: string) => {
    hook.triedCount++;
    if (hook.failure === null) hook.bodies.push(body);
    return hook.failure;
  };
  const onState = (failure) => hook.states.push(failure);
  const webhook = {
    name: "w",
    format: "cairn",
    takesReads: false,
    batchCount: 1_000,
    post,
    onState,
    ...options,
  };
  const entries = () =>
    hook.bodies.flatMap((body) =>
      body
        .trimEnd()
        .split("\n")
        .map((line) => JSON.parse(line)),
    );
  return { members: new Members(["a"], { bytesMax: 0, reads: false }, [webhook]), hook, entries };
}

test("a webhook that was down gets the changes, although refusals have flooded its queue", async () => {
  const { members, hook, entries } = withWebhook({});
  hook.failure = "it answers with status 500";
  members.add("a", { object: "first" });
  await until(() => hook.triedCount > 1);
  for (let at = 0; at < 3_000; at++)
    members.add("a", { kind: "refusal", reason: "r".repeat(900), rule: "r".repeat(900) });
  members.add("a", { kind: "delete", object: "second" });
  members.add("a", { kind: "read", object: "unwanted" });
  const [, lost, failing] = members.of("a").metrics();
  expect(failing.samples).toEqual([{ labels: { webhook: "w" }, value: 1 }]);
  hook.failure = null;
  await members.of("a").close();
  expect(entries().flatMap(({ object }) => object ?? [])).toEqual(["first", "second"]);
  expect(lost.samples.at(-1).value).toBeGreaterThan(0);
  expect(entries().length + lost.samples.at(-1).value).toBe(3_002);
  expect(hook.states).toEqual(["it answers with status 500", null]);
});

test("MinIO's audit webhook gets one entry in each post, for reads too, and only of S3", async () => {
  const { members, hook } = withWebhook({ format: "minio", takesReads: true, batchCount: 1 });
  const read = { kind: "read", operation: "GetObject", bucket: "docs", object: "k", bytesOut: 5 };
  members.add("a", {
    ...read,
    id: "a-1",
    port: "s3",
    client: "10.0.0.7",
    credential: "ada",
    durationMs: 1.5,
  });
  members.add("a", { service: "kv", object: "/registry/x" });
  members.add("a", { port: "admin", operation: "POST /s3/job" });
  members.add("a", { port: "s3", object: "second" });
  await members.of("a").close();
  expect(hook.bodies.map((body) => JSON.parse(body))).toMatchObject([
    { api: { name: "PutObject", object: "second" } },
    {
      ...{
        version: "1",
        trigger: "incoming",
        remotehost: "10.0.0.7",
        requestID: "a-1",
        accessKey: "ada",
      },
      api: {
        name: "GetObject",
        bucket: "docs",
        object: "k",
        statusCode: 200,
        tx: 5,
        timeToResponse: "1500000ns",
      },
    },
  ]);
});
