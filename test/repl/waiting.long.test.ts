/** `waiting` is checked by experiment: what a reason names is all that its request needs to advance. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import type { RunningSim } from "../../src/engine/debugger/verbs/area.ts";
import { backlogLines } from "../../src/engine/debugger/waiting/backlog.ts";
import {
  type Explanation,
  explainOwnWork,
  explainRequest,
  explanationLine,
} from "../../src/engine/debugger/waiting/explain.ts";
import type { Whereabouts } from "../../src/engine/debugger/waiting/whereabouts.ts";
import type { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import type { VolumeSim } from "../../src/engine/sim/volume/scripted.ts";
import { listVolumeWaits } from "../../src/engine/volume/waits.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const worldLineOf = async (fixture: string): Promise<string> =>
  (await readFixture(fixture, areas)).worldLine;

const STORE = [
  "kv put k 1 start",
  "kv put k 2 at=b start",
  "kv get k at=c start",
  "kv get k start",
];
const VOLUME = [
  "write v start",
  "write v at=8K fua via=b client=2 start",
  "write v bytes=512 start",
];
const S3 = ["put x 2500 via=b start", "put y 20000 via=c start", "get o via=a start"];
const LOG = ["log add text=y start", "merge fetch start", "merge backup start", "merge dist start"];

/** Each world, what happens there first, and the requests of its stories. */
const WORLDS: [string, string, string[]][] = [
  ["merge-three", "log add text=x; merge fetch; merge backup; log add text=z", LOG],
  ["sync-behind", "start c", STORE.slice(0, 2)],
  ["paxos-three", "status", STORE],
  ["volume-three", "write v", [...VOLUME, "flush v", "read v via=c client=3"]],
  ["table-four", "put o 20000", S3],
  ["node-three", "put o 20000; log add text=x; merge fetch", [...STORE, ...VOLUME, ...S3, ...LOG]],
];

/** Once its obstacles are removed, a wait ends well before a lease, whose end would change it anyway. */
const ADVANCE_MS = 600;
/** These waits include a timer of the protocol, such as that of an election or a takeover. */
const SLOW_REASONS = ["election", "sync-probe", "sync-start", "owner", "mirrors", "lost-writes"];
const SLOW_MS = 8_000;
/** A lost message may cost a timeout. */
const RETRY_MS = 65_000;

const explanationsOf = (open: RunningSim): Explanation[] => [
  ...explainOwnWork(open.world),
  ...open.requests().map((request) => explainRequest(open.world, request)),
];

const stageOf = ({ nodes, wait }: Explanation): string => `${nodes} ${wait.reason} ${wait.subject}`;

/** The line that supplies what a reason names, or null if time alone does. */
function remedyOf(source: Whereabouts): string | null {
  switch (source.place) {
    case "held":
      return `release ${source.message.kind} ${source.message.from}→${source.message.to}`;
    case "cut":
      return `heal ${source.from}→${source.to}`;
    case "down":
      return `start ${source.peer}`;
    case "paused":
      return `resume ${source.peer}`;
    case "disk paused":
      return `disk ${source.peer} resume`;
    default:
      return null;
  }
}

/** Supplies what one request's reason names, and nothing else, until the request is at another stage. */
function expectAdvance(session: InMemory, first: Explanation): void {
  const open = session.scenario.open!;
  const { world } = open;
  const startMs = world.nowMs;
  const usualMs = SLOW_REASONS.includes(first.wait.reason) ? SLOW_MS : ADVANCE_MS;
  let isAnyLost = false;
  for (;;) {
    const now = explanationsOf(open).find(
      ({ event, text, nodes }) =>
        event === first.event && text === first.text && nodes[0] === first.nodes[0],
    );
    const limitMs = isAnyLost ? RETRY_MS : Math.min(usualMs, first.wait.leftMs ?? usualMs);
    const line = explanationLine(now ?? first);
    // A wait that was about to time out proves nothing.
    if (limitMs > 100) expect(world.nowMs - startMs, line).toBeLessThan(limitMs);
    if (now === undefined || stageOf(now) !== stageOf(first)) return;
    expect(now.wait.reason !== "work" || now.wait.subject !== undefined, line).toBe(true);
    isAnyLost ||= now.sources.some(({ place }) => ["dropped", "cut", "down"].includes(place));
    const remedies = [
      ...now.paused.map((node) => `resume ${node}`),
      ...now.sources.flatMap((source) => remedyOf(source) ?? []),
    ];
    for (const remedy of new Set(remedies)) session.say(remedy);
    if (remedies.length === 0) expect(world.step(), line).toBe(true);
  }
}

test.each(WORLDS)(
  "%s: every open request has a reason, and advances once that is supplied",
  async (fixture, prelude, requests) => {
    const start = `${await worldLineOf(fixture)}; ${prelude}`;
    const node = fc.constantFrom(...new InMemory(start).scenario.open!.world.nodeIds());
    const fault = fc
      .tuple(node, node, fc.nat(7))
      .map(
        ([a, b, at]) =>
          [
            `hold * ${a}→${b}`,
            `hold * ${a}→*`,
            `hold * *→${a}`,
            `partition ${a}→${b}`,
            `drop * ${a}→${b} next=2`,
            `pause ${a}`,
            `disk ${a} pause`,
            `crash ${a}`,
          ][at]!,
      );
    const part = fc.tuple(
      fc.array(fault, { maxLength: 2 }),
      fc.constantFrom(...requests),
      fc.nat(25),
    );
    let checkedCount = 0;
    const property = fc.property(
      fc.array(part, { minLength: 1, maxLength: 3 }),
      fc.nat(),
      (parts, choice) => {
        const session = new InMemory(start);
        for (const [faults, request, count] of parts)
          for (const line of [...faults, request, `step ${count}`]) session.say(line);
        const all = explanationsOf(session.scenario.open!);
        if (all.length === 0) return;
        const { world, subjects } = session.scenario.open!;
        const backlog = subjects.flatMap((subject) => subject.backlog?.() ?? []);
        expect(session.say("waiting")).toEqual([
          ...all.map(explanationLine),
          ...backlogLines(world, backlog),
        ]);
        expectAdvance(session, all[choice % all.length]!);
        checkedCount++;
      },
    );
    await fc.assert(property, { numRuns: 40 });
    expect(checkedCount).toBeGreaterThan(10);
  },
);

const FULL_WINDOW =
  "world volume nodes=3 window=1M answer=window; hold volume.ack; write v count=64; write v at=256K count=64; write v at=512K count=64 start; run 100ms";

test("`why` gives the reason of an open request right after the faults, with and without its number", () => {
  const session = new InMemory(FULL_WINDOW);
  const [line = ""] = session.say("waiting");
  expect(line).toContain("window, which is full until every mirror acks transaction 1.1");
  expect(line).toContain("b (volume.ack b→a is held), c (volume.ack c→a is held)");
  const afterFaults = (answer: string[]) => answer.find((each) => !/^(because of| )/.test(each));
  expect(afterFaults(session.say("why"))).toBe(line);
  expect(afterFaults(session.say(`why ${Number.parseInt(line, 10)}`))).toBe(line);
  session.say("release; run");
  expect(session.say("waiting")).toEqual(["nothing waits"]);
  session.say("undo 2");
  expect(session.say("waiting write")).toEqual([line]);
});

test("a node lists the transfers that wait for chunk stores, and forgets them afterwards", async () => {
  const story =
    "put o 20000; hold chunk.ack; hold chunk.block; put x 20000 via=c start; get o via=c start";
  const session = new InMemory(`${await worldLineOf("table-four")}; ${story}; run 200ms`);
  const node = (session.scenario.open!.memory as S3Sim).cluster.nodeAt("c" as NodeId)!;
  const listed = (): Set<string> =>
    new Set(node.lane.mover.waits().map(({ request, wait }) => `${request} ${wait.reason}`));
  expect(listed()).toEqual(new Set(["S3 upload chunk-copies", "S3 read chunk-block"]));
  session.say("release; run 1s");
  expect(listed().size).toBe(0);
});

test("an owner lists the requests of other nodes' clients, and a gateway names the owner", async () => {
  const story = "write v via=b; hold volume.ack; write v via=b start; run 50ms";
  const session = new InMemory(`${await worldLineOf("volume-three")}; ${story}`);
  const { cluster } = (session.scenario.open!.memory as VolumeSim).scenario;
  const listed = (id: string): string[] =>
    listVolumeWaits(cluster.nodeOf(id as NodeId)!).map(({ wait }) => `${wait.reason} ${wait.from}`);
  expect([listed("a"), listed("b")]).toEqual([["applied b,c"], ["owner-answer a"]]);
  session.say("release; run");
  expect([listed("a"), listed("b")]).toEqual([[], []]);
});

test("a request gives up when its line says so", async () => {
  const story = "hold paxos.accept; kv put k 1 at=b start; run 1s";
  const session = new InMemory(`${await worldLineOf("paxos-three")}; ${story}`);
  const open = session.scenario.open!;
  const leftMs = explanationsOf(open)[0]!.wait.leftMs!;
  session.say(`run ${leftMs - 10}ms`);
  expect(open.requests()).toHaveLength(1);
  session.say("run 300ms");
  expect(open.requests()).toHaveLength(0);
});

test.each([
  [
    "paxos-three",
    "kv put k 1 at=b start; drop paxos.call b→a; waiting",
    "paxos.call b→a was dropped",
  ],
  ["paxos-three", "pause a; kv get k at=b start; run 5ms; waiting b", "from a (paused)"],
  ["paxos-three", "kv put k 1 at=b start; waiting c", "nothing waits at c"],
  ["paxos-three", "kv put k 1 at=b start; waiting kw", "did you mean kv?"],
  ["paxos-three", "kv put k 1 at=b start; waiting 99999", ", kv put k?"],
  [
    "paxos-three",
    "hold paxos.lease-ack; run 1100ms; kv put k 1 at=a start; waiting",
    "the leases of a majority, from b (paxos.lease-ack b→a is held)",
  ],
  ["paxos-three", "waiting z", "z is no node"],
  ["merge-three", "waiting n4", "did you mean n"],
  ["table-four", "hold chunk.ack; put x 2500 via=b start; run 500ms; waiting", "copies of chunk"],
  ["sync-behind", "start c; run until=CHUNK(c,3); waiting", "chunk 4 of the snapshot, from b"],
  ["node-three", "node drain b start; waiting", "node drain: waits for the next step"],
  ["volume-three", "write v start; run 1s; cost", "write v start: took 3ms"],
])("%s: `%s` says: %s", async (fixture, line, words) => {
  expect(new InMemory(await worldLineOf(fixture)).say(line).join("\n")).toContain(words);
});
