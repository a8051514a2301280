/** `why` and each `explain` name the faults that changed the thing they are asked about, and no others. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { nextBelow, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";
import {
  blockProbe,
  fileProbes,
  keyProbe,
  objectProbe,
  rowProbe,
} from "../../src/engine/debugger/inspect/last-change.ts";
import type { AnyWorld } from "../../src/engine/sim/world/any-world.ts";
import { onlyComputes } from "../only-computes.ts";
import { drawLine } from "../sim/travel-run.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const SEED_COUNT = Number(process.env["SEEDS"] ?? 8);
const ROUNDS = 3;
const FAULTS = "crash @|reboot @|reboot all|partition @|partition @→@|pause @|hold * @→@";
const BETWEEN = "run #00ms|run #s|run 1ms|heal|release|start all|resume all";

/** Reads each thing without `why`, by the words that ask `why` about it. */
const VALUES: Record<string, (world: AnyWorld, node: NodeId) => unknown> = {
  "key k": (world, node) => field(keyProbe(node, "k").read(world), "value"),
  "object x": (world, node) => field(objectProbe(node, "x").read(world), "etag"),
  "row kv/key/k": (world, node) => rowProbe(world, node, "kv/key/k").read(world),
  "file currentsize": (world, node) => fileProbes(world, node, "currentsize")[0]!.read(world),
  "block 0": (world, node) => blockProbe(node, "v", 0).read(world),
};
const field = (state: unknown, name: string): unknown =>
  state && (state as Record<string, unknown>)[name];

const KV = "kv put k v#|kv put k w# at=@|kv put k x# start|kv get k|kv get k at=@";
const LOG = "round adds=a:#|round adds=b:#|add a count=#";
const VOLUME = "write v fill=#1|write v fill=#2 fua|write v fill=#3 start|read v|flush v";
const S3 = "put x #500|put x #000 start|get x|rm x";
const KINDS = [
  { world: "merge", requests: LOG, faults: "liar s1 on", things: ["file currentsize"] },
  {
    world: "sync",
    requests: KV,
    faults: "drop paxos.begin next=#|hold paxos.accept",
    things: ["key k", "row kv/key/k"],
  },
  {
    world: "sync profile=default last=30 keep=5 laggard=c(2) chunk-keys=4; start c",
    requests: KV,
    faults: "hold sync.chunk|drop sync.chunk next=#",
    things: ["key k"],
  },
  {
    world: "volume answer=applied",
    requests: VOLUME,
    faults: "hold volume.ack|mirror @ kill",
    things: ["block 0"],
  },
  { world: "table nodes=4", requests: S3, faults: "hold chunk.ack", things: ["object x"] },
  {
    world: "node",
    requests: [KV, VOLUME, S3, "round adds=a:#"].join("|"),
    faults: "disk @ full|stop @",
    things: ["key k", "object x", "block 0", "file currentsize"],
  },
];

const worldOf = (session: InMemory): AnyWorld => session.scenario.open!.world;
const blamedIn = (answer: readonly string[]): string[] =>
  answer.filter((line) => line.startsWith("because of"));
const namesAlone = (answer: readonly string[], fault: string): boolean =>
  blamedIn(answer).some((line) => line.includes(`\`${fault}\``) && line.endsWith("without it:"));

/** What the client of a request was told, without the time that it took, or the version at which it read. */
function outcomeOf(request: string, answer: readonly string[]): string | undefined {
  const own = answer.filter((line) => !line.startsWith("note: "));
  const told = request.endsWith(" start") ? undefined : own.at(-1);
  return told?.replace(/, after \d+ ms|read at \d+/g, "").replace(/^.* \[[\w.-]+\]$/, "");
}

const answersIn = (lines: readonly string[]): string[] =>
  lines.flatMap(
    (line) =>
      /^client( 1)?: (.*?)(, after \d+ ms)?( +\[.*\])?$/
        .exec(line)?.[2]
        ?.replace(/read at \d+/, "") ?? [],
  );

/** Plays one story with and without one of its faults, and returns how many things the fault changed. */
function checkStory(kind: (typeof KINDS)[number], rng: Prng): number {
  const [hurt, spared] = [new InMemory(`world ${kind.world}`), new InMemory(`world ${kind.world}`)];
  const nodes = worldOf(hurt)
    .nodeIds()
    .filter((id) => id !== "register");
  const draw = (choices: string): string => drawLine(rng, choices, nodes);
  const typed = [`world ${kind.world}`];
  /** The answers to started requests without the fault. */
  const told = new Set<string>();
  const both = (line: string): string[][] => {
    const [got, expected] = [hurt.say(line), spared.say(line)];
    typed.push(line);
    for (const answer of answersIn(expected)) told.add(answer);
    return [got, expected];
  };
  const [fault, other] = [draw(`${FAULTS}|${kind.faults}`), draw(FAULTS)];
  both(draw(kind.requests));
  if (other !== fault && nextBelow(rng, 3) === 0) both(other);
  if (hurt.say(fault)[0]?.startsWith("error")) return 0;

  let changedCount = 0;
  typed.push(fault);
  const story = (question: string): string => [...typed, question].join("; ");
  const expectNamed = (): void => {
    expect(namesAlone(hurt.say("why"), fault), story("why")).toBe(true);
    changedCount++;
  };
  for (let round = 0; round < ROUNDS; round++) {
    const request = draw(kind.requests);
    const [got, expected] = both(request).map((answer) => outcomeOf(request, answer));
    if (got !== expected) expectNamed();
    const [later = []] = both(draw(BETWEEN));
    if (answersIn(later).some((answer) => !told.has(answer))) expectNamed();
    const [node, thing] = [pickRandom(rng, nodes), pickRandom(rng, kind.things)];
    const [value, valueWithout] = [hurt, spared].map((each) => VALUES[thing]!(worldOf(each), node));
    const differs = !Bun.deepEquals(value, valueWithout);
    const question = `why ${node} ${thing}`;
    expect(namesAlone(hurt.say(question), fault), story(question)).toBe(differs);
    if (differs) changedCount++;
  }
  return changedCount;
}

test.each(KINDS)(
  "in `world $world`, why names a fault just if it changed the outcome or the value",
  (kind) => {
    const counts = Array.from({ length: SEED_COUNT }, (_, seed) => checkStory(kind, prng(seed)));
    expect(Math.max(...counts)).toBeGreaterThan(0);
  },
);

test.each(KINDS)("in `world $world`, faults that never strike are not blamed", (kind) => {
  const session = new InMemory(`world ${kind.world}; hold twin.none; pause b; resume b`);
  for (const request of kind.requests.split("|").slice(0, 3)) {
    session.say(drawLine(prng(1), request, ["a"]));
    expect(blamedIn(session.say(`why; why a ${kind.things[0]}`))).toEqual([]);
  }
});

const firstLines = (story: string, question: string, count = 2): string[] =>
  new InMemory(story)
    .say(question)
    .slice(0, count)
    .map((line) => line.replace(/ \(event \d+\)/g, ""));

test.each([
  [
    "world volume answer=applied; write v fua; write v fill=bb; crash all; start all; run 10s",
    "why b block 0",
    "`crash all`",
    "block 0 of v, bytes [0, 4096), on b is data of transaction 1.2",
  ],
  [
    "world sync; hold paxos.accept; kv put k v start; run 200ms; release; run",
    "why",
    "`hold paxos.accept`",
    /^ {2}`kv put k v start` takes \d ms, not 20\d ms$/,
  ],
  [
    "world table; hold chunk.ack; put x 2500 start; run",
    "why",
    "`hold chunk.ack`",
    "put x at b: 200",
  ],
  [
    "world volume window=1M; hold volume.ack; write v count=64; write v at=256K count=64; write v at=512K count=64 start; run 100ms; release; run",
    "why",
    "the window's limit, `window=1M`",
    "takes 0 ms, not 10",
  ],
  ["world volume; write v; crash all; read v", "why", "`crash all`", "4096 bytes of 0xaa"],
  ["world sync; crash a; run 3s show=paxos.won", "why", "`crash a`", "does not lead to event"],
  ["world merge; liar s1 on; round adds=a:3", "merge explain", "`liar s1 on`", "position.s1 3"],
  [
    "world sync laggard=c; hold sync.chunk; start c; run 3s",
    "sync explain c",
    "`hold sync.chunk`",
    /c is not syncing|not sync/,
  ],
  ["world volume; hold volume.ack; write v; run 50ms", "why 1.1", "`hold volume.ack`", "left"],
])("after `%s`, `%s` begins with %s", (story, question, fault, difference) => {
  const [head, line] = firstLines(story, question);
  expect(head).toBe(`because of ${fault}; without it:`);
  expect(line).toMatch(difference);
});

test("two faults that would each do the harm are named together, and a third is not", () => {
  const story = "world sync; partition c; dup paxos.lease a→b; pause c; kv put k v; run 100ms";
  expect(firstLines(story, "why c key k", 3)).toEqual([
    "because of `partition c` and `pause c`; without them:",
    '  key k on c is "v"',
    "error[NOT_FOUND]: c has not had it so far; key k is on a b",
  ]);
});

test("the work is bounded, can be interrupted, and leaves the world as it is", () => {
  const session = new InMemory(`world sync; ${"pause c; resume c; ".repeat(18)}kv put k v`);
  const before = session.state;
  const [note, ...chain] = session.say("why");
  expect(note).toBe("not tried: 2 earlier faults");
  expect(session.interrupt("why", 50)).toEqual([
    "interrupted before every fault was tried",
    ...chain,
  ]);
  expect(session.state).toBe(before);
});

test("a run that would not end without the fault is stopped", () => {
  const session = new InMemory(
    "world sync profile=default; crash a; break mark paxos.won; run 100000s",
  );
  expect(session.interrupt("why", 5_000)[0]).toStartWith("because of `crash a`");
});

test("whatif leaves out what an earlier command has left to do, unless its verbs only wait", () => {
  const session = new InMemory("world node; write v");
  const placesOf = (verbs: string): string[] =>
    JSON.parse(session.say(`whatif steps during ${verbs} --json`)[0]!).rows.map(
      ({ name }: { name: string }) => name,
    );
  expect(placesOf("run 1s")).toEqual(["release"]);
  const places = placesOf("kv put k 1");
  expect(places[0]).toBe("a→b paxos.begin");
  expect(places.filter((name) => !name.includes("paxos."))).toEqual([]);
});

test("a crash is not blamed for a key whose lease has expired, though it moves the version", () => {
  const session = new InMemory("world sync; kv put k v ttl=5s; crash a; run 20s; kv get k at=b");
  expect(session.say("why").join("\n")).not.toContain("because of");
  expect(session.say("why b key k").join("\n")).toContain("its turn to end expired leases");
});
