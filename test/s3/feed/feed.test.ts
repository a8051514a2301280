/** The feed's rules on rows in memory: what is recorded, who keeps it, and who may see it. */
import { expect, test } from "bun:test";
import fixture from "../../../fixtures/formats/s3-v6-feed/rows.json";
import { Mask } from "../../../src/engine/capture/mask.ts";
import { maskedS3Row } from "../../../src/engine/capture/mask-s3.ts";
import { subscriberProblems } from "../../../src/engine/health/subscribers.ts";
import { Future, spawn, toPromise } from "../../../src/engine/host/task.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { ANONYMOUS, findBucket, S3Call } from "../../../src/engine/s3/api/call.ts";
import { refreshCall, visibleChanges } from "../../../src/engine/s3/api/events/reader.ts";
import type { S3Deps } from "../../../src/engine/s3/chunks/deps.ts";
import { selectEvent } from "../../../src/engine/s3/feed/events.ts";
import { planSkip } from "../../../src/engine/s3/feed/skip.ts";
import { FeedWorker, LISTENER_LEASE_MS } from "../../../src/engine/s3/feed/worker.ts";
import { deletionOf } from "../../../src/engine/s3/metadata/commands.ts";
import {
  COPY_SILENCE_MS_MAX,
  REPORTING_READER,
} from "../../../src/engine/s3/metadata/feed/copies.ts";
import {
  changesFrom,
  feedOf,
  subscriberLags,
  subscribersIn,
} from "../../../src/engine/s3/metadata/feed/read.ts";
import type { SubscriberKind } from "../../../src/engine/s3/metadata/feed/schema.ts";
import { markRestore } from "../../../src/engine/s3/metadata/feed/write.ts";
import { DAY_MS } from "../../../src/engine/s3/metadata/lifecycle.ts";
import { PartList } from "../../../src/engine/s3/metadata/manifest.ts";
import type { S3Rows } from "../../../src/engine/s3/metadata/rows.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { parseTarget } from "../../../src/engine/s3/protocol/request.ts";
import type { WireRequest } from "../../../src/engine/wire/messages.ts";
import { DELETE, inBucket, Master, PLAIN } from "../master.ts";

const { bucketId } = inBucket;
const RULE = {
  id: "",
  arn: "",
  events: ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
  prefix: "",
  suffix: "",
};
const METADATA = [{ name: "x-amz-meta-a", value: "b" }];

/** A leader with the feed's worker, and the webhook `main`, which takes all keys but the `refused` ones. */
class Leader extends Master {
  readonly posted: string[] = [];
  readonly settings = { changesKept: 1_000_000 };
  refused: string[] = [];
  nowMs = 0;
  private readonly timers: (() => void)[] = [];
  readonly deps = {
    self: "a",
    leader: () => "a",
    settings: this.settings,
    read: (work: (rows: S3Rows) => unknown) => work(this.rows),
    ask: (body: WireRequest) => new Future().resolve(this.ask(body)),
    monotonicMs: () => this.nowMs,
    timeMs: () => 0,
    timer: (_ms: number, _name: string, work: () => void) => this.timers.push(work),
    webhooks: new Map([
      ["main", (body: string) => new Future().resolve(this.post(JSON.parse(body)))],
    ]),
  } as unknown as S3Deps;
  readonly logged: string[] = [];
  /** The number of requests that the webhook has refused. */
  refusalCount = 0;
  private worker = new FeedWorker(this.deps);

  constructor() {
    super();
    this.upgrade();
    this.worker.logLine = (text) => this.logged.push(text);
  }

  /** Forgets all that is not stored, as a new leader does. */
  replaceWorker(): void {
    this.worker = new FeedWorker(this.deps);
  }

  /** Does what `s3 skip` does, and returns the skipped key or the kind of refusal. */
  skip(name: string, key: string | null = null): string {
    const plan = planSkip(this.rows, bucketId, name, key);
    if (plan.kind !== "skip") return plan.kind;
    this.run({ kind: "feed-ack", items: [plan.next] });
    return plan.skipped.key;
  }

  subscribe(type: SubscriberKind, name = "main") {
    if (type === "webhook")
      this.run({ kind: "set-webhooks", ...inBucket, webhooks: [{ name, rules: [RULE] }] });
    else expect(this.run({ kind: "subscribe", ...inBucket, type, name }).error).toBe("");
    return subscribersIn(this.rows, bucketId, [type]).find((each) => each.name === name)!;
  }

  /** Runs two turns after so much time: one that sends, and one that saves the cursors. */
  pass(ms = 10_000): void {
    this.nowMs += ms;
    for (const _ of [1, 2]) {
      spawn(this.worker.turn()).result();
      while (this.timers.length > 0) this.timers.shift()!();
    }
  }

  get changes() {
    return changesFrom(this.rows, bucketId, 0);
  }

  get feedRows() {
    return [...this.storedRows()].filter(({ key }) =>
      /^table\/[FEWSL]\//.test(Buffer.from(key).toString()),
    );
  }

  private post({ EventName, Key }: Record<string, string>): string | null {
    const short = EventName!.replace(/.*:/, "");
    if (this.refused.includes(Key!) || this.refused.includes(`${short} ${Key}`)) {
      this.refusalCount++;
      return "refused";
    }
    this.posted.push(`${short} ${Key}`);
    return null;
  }
}

test("without a subscriber no change is recorded", () => {
  const leader = new Leader();
  leader.put("before");
  expect(leader.feedRows).toEqual([]);
  const subscriber = leader.subscribe("subscription");
  leader.put("meanwhile");
  leader.run({ kind: "unsubscribe", items: [subscriber] });
  leader.put("after");
  expect(leader.changes.map(({ key }) => key)).toEqual(["meanwhile"]);
  leader.pass();
  expect(leader.feedRows).toEqual([]);
});

test("each kind of change has its event, and a refused or empty one has none", () => {
  const leader = new Leader();
  leader.subscribe("subscription");
  const named = { ...inBucket, key: "a", versionId: null };
  const { stamp } = leader.put("a");
  leader.put("a", { ifNoneMatch: "*" });
  leader.delete("absent");
  leader.put("b", { source: { ...named, stamp, isShared: true, keepsTags: true } });
  leader.run({ kind: "tag", ...named, tags: [{ name: "a", value: "b" }] });
  leader.run({ kind: "tag", ...named, tags: [] });
  leader.run({ kind: "set-acl", ...named, acl: "public-read", ifStamp: null });
  const upload = leader.run({ kind: "begin", ...PLAIN, key: "c" }).stamp;
  leader.run({ kind: "complete", ...PLAIN, key: "c", upload, parts: PartList.of([]) });
  leader.delete("b");
  leader.setVersioning("Enabled");
  const { versionId } = leader.delete("c").items[0]!;
  leader.delete("c", versionId);
  expect(
    leader.changes.map((each) => `${each.event} ${each.key} ${each.versionId}`.trim()),
  ).toEqual([
    "s3:ObjectCreated:Put a",
    "s3:ObjectCreated:Copy b",
    "s3:ObjectCreated:PutTagging a",
    "s3:ObjectCreated:DeleteTagging a",
    "s3:ObjectAcl:Put a",
    "s3:ObjectCreated:CompleteMultipartUpload c",
    "s3:ObjectRemoved:Delete b",
    `s3:ObjectRemoved:DeleteMarkerCreated c ${versionId}`,
    `s3:ObjectRemoved:Delete c ${versionId}`,
  ]);
});

test("an expiry is a removal as in MinIO, and a lifecycle expiration as in AWS", () => {
  const leader = new Leader();
  const { stamp } = leader.put("expired");
  leader.put("deleted");
  leader.subscribe("subscription");
  leader.run({ ...DELETE, items: [{ ...deletionOf("expired"), ifStamp: stamp }] });
  leader.delete("deleted");
  const selected = (name: string) =>
    leader.changes.map((each) => selectEvent([{ ...RULE, events: [name] }], each)?.event);
  expect(selected("s3:ObjectRemoved:*")).toEqual(Array(2).fill("s3:ObjectRemoved:Delete"));
  expect(selected("s3:LifecycleExpiration:*")).toEqual([
    "s3:LifecycleExpiration:Delete",
    undefined,
  ]);
});

test("a subscriber that is added again keeps its cursor, and a bucket has only so many", () => {
  const leader = new Leader();
  const first = leader.subscribe("subscription", "0");
  leader.put("a");
  for (let at = 0; at < 16; at++) leader.subscribe("subscription", String(at));
  expect(leader.subscribe("subscription", "0")).toEqual(first);
  const more = { kind: "subscribe", ...inBucket, type: "subscription", name: "more" } as const;
  expect(leader.run(more).error).toBe("TooManySubscribers");
});

test("a late command for an earlier subscriber of the same name changes nothing", () => {
  const leader = new Leader();
  const earlier = leader.subscribe("subscription");
  leader.run({ kind: "unsubscribe", items: [earlier] });
  const later = leader.subscribe("subscription");
  leader.put("a");
  leader.run({
    kind: "feed-ack",
    items: [
      { ...earlier, cursor: 1 },
      { ...later, cursor: 2 },
    ],
  });
  leader.run({ kind: "unsubscribe", items: [earlier] });
  expect(subscribersIn(leader.rows, null)).toEqual([later]);
});

test("a webhook is told of a gap even if it has taken the last dropped change", () => {
  const leader = new Leader();
  leader.subscribe("webhook");
  for (const key of ["a", "b", "a"]) leader.put(key);
  leader.refused = ["docs/b"];
  leader.pass();
  leader.put("c");
  leader.settings.changesKept = 1;
  leader.pass(0);
  leader.refused = [];
  leader.pass();
  expect(leader.posted).toEqual(["Put docs/a", "Put docs/a", "Put docs/c", "Gap docs/"]);
});

test("a refused change holds up only its own key, which the status and the log name", () => {
  const leader = new Leader();
  leader.subscribe("webhook");
  leader.refused = ["Put docs/bad"];
  leader.put("bad");
  leader.delete("bad");
  for (let at = 0; at < 600; at++) leader.put(`k${at}`);
  for (const _ of [1, 2, 3]) leader.pass(70_000);
  expect([leader.posted.length, leader.posted.at(-1)]).toEqual([600, "Put docs/k599"]);
  expect(subscriberLags(leader.rows)).toMatchObject([{ key: "bad", failure: "refused" }]);
  expect(leader.logged).toEqual([
    'the webhook main of docs has not taken a change of the key "bad": refused',
  ]);
  leader.replaceWorker();
  leader.refused = [];
  leader.pass();
  expect(leader.posted.filter((line) => line.endsWith("bad"))).toEqual([
    "Put docs/bad",
    "Delete docs/bad",
  ]);
  expect(subscriberLags(leader.rows)).toMatchObject([{ backlog: 0, key: null, failure: null }]);
});

test("a skip gives up the oldest change, only while that fails, and the key's next one follows", () => {
  const leader = new Leader();
  leader.subscribe("webhook");
  leader.refused = ["Put docs/bad", "Put docs/worse"];
  for (const key of ["bad", "worse", "good"]) leader.put(key);
  leader.delete("bad");
  expect([leader.skip("main"), leader.skip("other")]).toEqual(["refused", "unknown"]);
  leader.pass();
  expect(["worse", "bad", null].map((key) => leader.skip("main", key))).toEqual([
    "refused",
    "bad",
    "refused",
  ]);
  leader.pass(0);
  expect(leader.posted).toEqual(["Put docs/good", "Delete docs/bad"]);
  expect(leader.skip("main")).toBe("worse");
  leader.pass(0);
  expect([leader.posted.length, subscriberLags(leader.rows)[0]?.backlog]).toEqual([2, 0]);
});

test("a webhook may skip a gap, but no copy skips its comparison", () => {
  const leader = new Leader();
  leader.subscribe("webhook");
  const copy = leader.subscribe("subscription", "copy");
  leader.refused = ["docs/", "docs/a"];
  leader.settings.changesKept = 1;
  for (const key of ["a", "a", "b"]) leader.put(key);
  leader.run({ kind: "feed-ack", items: [{ ...copy, failure: "denied" }] });
  for (const _ of [1, 2]) leader.pass();
  expect([leader.skip("copy"), leader.skip("main")]).toEqual(["refused", ""]);
  leader.pass();
  expect(leader.posted).toEqual(["Put docs/b"]);
  expect(subscriberLags(leader.rows).at(-1)).toMatchObject({ name: "main", backlog: 0, missed: 0 });
});

test("a webhook that is down gets a bounded number of requests, and then every event", () => {
  const leader = new Leader();
  leader.subscribe("webhook");
  const keys = Array.from({ length: 1_300 }, (_, at) => `k${at}`);
  leader.refused = keys.map((key) => `docs/${key}`);
  for (const key of keys) leader.put(key);
  for (const _ of [1, 2]) leader.pass();
  expect(leader.refusalCount).toBe(1_024 + 16);
  leader.refused = [];
  leader.pass();
  expect(leader.posted.toSorted()).toEqual(keys.map((key) => `Put docs/${key}`).sort());
});

test("a copy that has not reported for a minute counts as stopped, and is a problem without any lag", () => {
  const leader = new Leader();
  const readers = { silent: REPORTING_READER, reporting: REPORTING_READER, "of-0.8.0": "" };
  for (const [name, end] of Object.entries(readers)) {
    const copy = { prefix: "", target: "t", terms: "t", reader: `r${end}` };
    leader.run({ kind: "subscribe", ...inBucket, type: "subscription", name, copy });
  }
  const report = (name: string): void => {
    const found = subscribersIn(leader.rows, null).find((each) => each.name === name)!;
    leader.run({ kind: "feed-ack", items: [{ ...found, cursor: 3, failure: "" }] });
  };
  const problemsAfter = (ms: number): string[] => {
    leader.pass(ms);
    const lags = subscriberLags(leader.rows).map((lag) => ({ ...lag, waitMs: 0 }));
    return subscriberProblems(lags).map(({ text }) => text);
  };
  for (const name of Object.keys(readers)) report(name);
  leader.pass(0);
  expect(problemsAfter(COPY_SILENCE_MS_MAX - 1)).toEqual([]);
  report("reporting");
  expect(problemsAfter(1)).toEqual([
    "the subscription silent of docs would get no change: its copy has stopped",
  ]);
  leader.put("a");
  expect(leader.skip("silent")).toBe("refused");
  report("silent");
  expect(problemsAfter(1)).toEqual([]);
});

test("a listener ends a minute after it last renewed its row", () => {
  const leader = new Leader();
  const [renewed] = ["renewed", "silent"].map((name) => leader.subscribe("listener", name));
  const namesAfter = (ms: number) => {
    leader.pass(ms);
    return subscribersIn(leader.rows, null).map(({ name }) => name);
  };
  leader.pass(0);
  expect(namesAfter(LISTENER_LEASE_MS - 1)).toEqual(["renewed", "silent"]);
  leader.run({ kind: "feed-ack", items: [renewed!] });
  expect(namesAfter(1)).toEqual(["renewed"]);
  expect(namesAfter(LISTENER_LEASE_MS)).toEqual([]);
});

test.each([
  [DAY_MS - 1, ["Put docs/a", "Delete docs/a"]],
  [DAY_MS, []],
])(
  "a deleted bucket's last events wait for a day: after %d ms the webhook gets %j",
  (awayMs, posted) => {
    const leader = new Leader();
    for (const type of ["webhook", "subscription"] as const) leader.subscribe(type);
    leader.refused = ["docs/a"];
    leader.put("a");
    leader.delete("a");
    expect(leader.run({ kind: "delete-bucket", ...inBucket }).error).toBe("");
    for (const ms of [0, awayMs]) leader.pass(ms);
    leader.refused = [];
    for (const ms of [10_000, 0]) leader.pass(ms);
    expect([leader.posted, leader.feedRows]).toEqual([posted, []]);
  },
);

test("a restore ends each feed with a gap, which no earlier position passes", () => {
  const leader = new Leader();
  const subscriber = leader.subscribe("subscription");
  leader.put("a");
  const { rows } = leader;
  markRestore(rows, 0);
  addToOverlay(leader.layer, rows.version, rows.ops());
  leader.run({ kind: "feed-ack", items: [{ ...subscriber, cursor: 2 }] });
  leader.pass();
  expect(leader.changes.map(({ event }) => event)).toEqual(["s3:ObjectCreated:Put", "cairn:Gap"]);
});

/** A listener's call, with a key that has these grants. */
function callWith(leader: Leader, grants: string[]): S3Call {
  const keyring = new Keyring(new Uint8Array(32));
  const sealed = keyring.seal(
    { accessKey: "KEY", secretKey: "secret" },
    (length) => new Uint8Array(length),
  );
  leader.run({ kind: "create-key", accessKey: "KEY", sealed, grants, name: null });
  const request = { target: "/docs", headers: new Map(), isGone: () => false } as never;
  const call = new S3Call(
    { table: { deps: leader.deps }, keyring } as never,
    request,
    parseTarget(request, null),
  );
  call.found = findBucket(leader.rows, "docs");
  call.caller = { ...ANONYMOUS, key: keyring.find(leader.rows, "KEY") };
  return call;
}

const seenBy = (call: S3Call, leader: Leader) =>
  visibleChanges(call, "ListenBucketNotification", leader.changes).map(({ key, headers }) => [
    key,
    headers.length,
  ]);

test("a listener sees the keys that it may list, and the metadata that it may read", () => {
  const leader = new Leader();
  leader.subscribe("listener");
  const Deny = {
    Effect: "Deny",
    Principal: "*",
    Action: "s3:ListBucket",
    Resource: "arn:aws:s3:::docs",
  };
  const Statement = [{ ...Deny, Condition: { StringLike: { "s3:prefix": "in/secret*" } } }];
  leader.run({
    kind: "configure",
    ...inBucket,
    name: "policy",
    json: JSON.stringify(JSON.stringify({ Version: "2012-10-17", Statement })),
  });
  for (const key of ["out", "in/secret", "in/a", "in/open", "in/open"])
    leader.put(key, { headers: METADATA });
  const encryption = { isCustomer: true, sealedKey: new Uint8Array(0) };
  leader.put("in/open/sealed", { headers: METADATA, encryption });
  expect(seenBy(callWith(leader, ["docs/in/*:l", "docs/in/open*:r"]), leader)).toEqual([
    ["in/a", 0],
    ["in/open", 0],
    ["in/open", 1],
    ["in/open/sealed", 0],
  ]);
});

test("a listener is judged by its key's grants as they are now", async () => {
  const leader = new Leader();
  leader.subscribe("listener");
  const call = callWith(leader, ["docs:l"]);
  for (const key of ["a", "b"]) leader.put(key);
  leader.run({ kind: "update-key", accessKey: "KEY", grants: ["docs/b*:l"], name: null });
  await toPromise(refreshCall(call));
  expect(seenBy(call, leader)).toEqual([["b", 0]]);
  leader.run({ kind: "revoke-key", accessKey: "KEY" });
  await expect(toPromise(refreshCall(call))).rejects.toThrow("does not exist");
});

test("the stored rows of a feed read as they were written, and no capture has them", () => {
  const leader = new Leader();
  const rows = fixture.map(({ key, value }) => ({
    op: "put" as const,
    key: Uint8Array.fromHex(key),
    value: Uint8Array.fromHex(value),
  }));
  addToOverlay(leader.layer, 0, rows);
  expect(feedOf(leader.rows, bucketId)).toEqual({
    bucket: "docs",
    first: 0,
    count: 1,
    hasSubscribers: true,
  });
  expect(subscribersIn(leader.rows, null)).toMatchObject([
    { type: "webhook", name: "main", cursor: 0, rules: [{ id: "photos", suffix: ".jpg" }] },
    { type: "subscription", name: "copy" },
    { type: "listener", name: "a-1" },
  ]);
  expect(leader.changes).toMatchObject([
    { key: "ü.jpg", etag: "e", headers: METADATA, timeMs: 7, by: "KEY" },
  ]);
  leader.pass();
  expect(leader.posted).toEqual(["Put docs/ü.jpg"]);
  const mask = new Mask(new Uint8Array(32));
  expect(rows.map(({ key }) => maskedS3Row(mask, key))).toEqual(Array(5).fill(null));
});
