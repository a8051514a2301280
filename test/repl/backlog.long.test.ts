/** `waiting` names the background work that is owed with its true cause, and says when its list is cut. */
import { expect, test } from "bun:test";
import { logBacklog } from "../../src/engine/log/api/backlog.ts";
import type { LogStatus } from "../../src/engine/log/api/status.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const waitingAfter = (story: string): string => new InMemory(story).say("waiting").join("\n");
const ELECTION = /^election of a leader at c: it is \w+, and has no answer from a, b$/m;
const PUTS = Array.from({ length: 22 }, (_, at) => `put x${at} 2500; rm x${at}`).join("; ");

test.each([
  ["world table; partition c; run 20s", ELECTION],
  ["world volume; partition c; run 20s", ELECTION],
  ["world node; partition c; run 20s", ELECTION],
  [
    "world node; put x1 2500; put x2 2500; put x3 2500; node add d; run 2s",
    /^rebalancing of its share of the chunks at d: its next pass/m,
  ],
  [
    "world sync nodes=3 profile=seed chunk-keys=8 keep=10 last=34 laggard=c(12); start c; run until=SYNC(c,copying); disk c full; run 3s",
    /^store sync at c: waits for free space/m,
  ],
  [`world table; ${PUTS}; run 3s`, /^more may wait at a, b, c$/m],
])("after `%s`", (story, wanted) => {
  expect(waitingAfter(story)).toMatch(wanted);
});

test("a worker's postponed round is listed until one succeeds", () => {
  const session = new InMemory("world table; put x 2500; run 3s; crash a b c; start c; run 80s");
  expect(session.say("waiting upkeep").join("\n")).toMatch(
    /^upkeep of S3 \(.+\) at c: .*postponed/,
  );
  session.say("start a; start b; run 80s");
  expect(session.say("waiting")).toEqual(["nothing waits"]);
});

test("a target that lacks signed entries is owed them, with its last error", () => {
  const publish = [
    { target: "/mnt/a", size: 7, error: null },
    { target: "/mnt/b", size: 4, error: { code: "IO", message: "no space is left" } },
  ];
  const status = { orderSize: 7, unsettledCount: 0, merge: { signedSize: 7, publish } };
  expect(logBacklog(status as unknown as LogStatus)).toEqual([
    { job: "publication", subject: "the sizes 5 to 7 to /mnt/b", reason: "no space is left" },
  ]);
});
