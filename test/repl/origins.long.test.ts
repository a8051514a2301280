/** `why` and `cost` follow a request's data, whichever request's message or timer has carried it. */
import { expect, test } from "bun:test";
import { nextBelow, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const SEED_COUNT = Number(process.env["SEEDS"] ?? 4);
const REQUEST_COUNT = 10;
const NODES = ["a", "b", "c"];
const NAMES = ["0", "1", "2"];
const PAUSES = ["step 1", "step 4", "run 1ms", "run 3ms", "run 30ms"];

/** A service, in which each write has a mark of its own. So what a client reads tells which one has won. */
type Service = {
  readonly thing: string;
  /** Lines that write `mark` to the thing of this name, if they write it at all. */
  writes(name: string, mark: number, node: string): string[];
  readonly others: readonly string[];
  markIn(session: InMemory, name: string): number;
};

const found = (lines: readonly string[], form: RegExp): number =>
  Number(form.exec(lines.join("\n"))?.[1] ?? 0);

const KEYS: Service = {
  thing: "key",
  writes: (name, mark, node) => [
    `kv put ${name} v${mark} at=${node}`,
    `kv put ${name} v${mark} at=a`,
    `kv put ${name} v${mark} --if-absent at=${node}`,
    `kv txn --if-absent 0 --put "${name}=v${mark}" at=${node}`,
  ],
  others: ["kv get 0 at=b start", "kv put other x start"],
  markIn: (session, name) => found(session.say(`kv get ${name}`), /\bv(\d+)/),
};
const BLOCKS: Service = {
  thing: "block",
  writes: (name, mark, node) =>
    ["", " fua", " count=2"].map(
      (how) => `write v at=${Number(name) * 4}K fill=${mark}${how} client=${node} via=${node}`,
    ),
  others: ["read v", "flush v client=b via=b"],
  markIn: (session, name) => found(session.say(`read v at=${Number(name) * 4}K`), /of 0x(\d+)/),
};
const OBJECTS: Service = {
  thing: "object",
  writes: (name, mark, node) => [
    `put ${name} ${mark} via=${node}`,
    `put ${name} ${1_000 + mark} via=${node}`,
    `put ${name} ${mark} if-none-match via=${node}`,
  ],
  others: ["get 0 start", "put other 1500 start"],
  markIn: (session, name) => found(session.say(`head ${name}`), /(\d+) bytes/) % 1_000,
};

const commandsIn = (answer: readonly string[]): string[] =>
  answer.flatMap((line) => /^\d+ +\d+ms {2}(?:so |later )?> (.*)/.exec(line)?.[1] ?? []);

/** Draws overlapping requests, and notes the line of each mark. */
function drawStory(rng: Prng, services: readonly Service[], lines: Map<number, string>): string[] {
  const story: string[] = [];
  for (let mark = 10; mark < 10 + REQUEST_COUNT * services.length; mark++) {
    const { writes, others } = pickRandom(rng, services);
    const write = pickRandom(rng, writes(pickRandom(rng, NAMES), mark, pickRandom(rng, NODES)));
    const line = nextBelow(rng, 4) === 0 ? write : `${write} start`;
    lines.set(mark, line);
    story.push(line);
    if (nextBelow(rng, 3) === 0) story.push(pickRandom(rng, [...PAUSES, ...others]));
  }
  return story;
}

test.each([
  ["sync", [KEYS], SEED_COUNT],
  ["volume", [BLOCKS], SEED_COUNT],
  ["table", [OBJECTS], SEED_COUNT],
  ["node", [KEYS, BLOCKS, OBJECTS], SEED_COUNT / 2],
])(
  "in world %s, `why` of everything names the request that wrote it, on every node",
  (area, services, seedCount) => {
    let askedCount = 0;
    for (let seed = 1; seed <= seedCount; seed++) {
      const lines = new Map<number, string>();
      const story = [
        `world ${area} seed=${seed}`,
        ...drawStory(prng(seed), services, lines),
        "run 1s",
      ];
      const session = new InMemory();
      for (const line of story) expect(session.say(line).join()).not.toMatch(/error\[(PARSE|NOT_)/);
      const written = services.flatMap(({ thing, markIn }) =>
        NAMES.map((name) => ({ thing, name, line: lines.get(markIn(session, name)) })),
      );
      for (const { thing, name, line } of written)
        for (const node of line === undefined ? [] : NODES) {
          const question = `why ${node} ${thing} ${name}`;
          expect(commandsIn(session.say(question)), [...story, question].join("; ")).toEqual([
            line!,
          ]);
          askedCount++;
        }
    }
    expect(askedCount).toBeGreaterThan(6 * seedCount * services.length);
  },
);

test.each([
  [
    "sync; kv put k 1; kv put j 1 start; kv delete k start; run 1s",
    "why c key k",
    "kv delete k start",
  ],
  ["sync; kv put j 1; kv put k 1; run 1s", "why c row kv/key/k", "kv put k 1"],
  ["node; put x 10 start; put y 10 start; run 1s", "why c object y", "put y 10 start"],
  ["table; put x 10; put y 10 start; rm x start; run 1s", "why c object x", "rm x start"],
  [
    "volume; write v; snapshot take v s; write v fill=bb fua",
    "why b block 0",
    "write v fill=bb fua",
  ],
  ["volume; write v; snapshot take v s; write v at=4K fua", "why b block 0", "write v"],
  ["volume; crash c; run 3s; write v; start c; run until=WHOLE", "why c block 0", "write v"],
  [
    "volume; read v via=b; hold volume.write a→b; hold volume.write a→c; write v via=b; crash a; run 10s",
    "why c block 0",
    "write v via=b",
  ],
  [
    "sync; hold paxos.accept; kv put k 1 start; run 5ms; crash a; release; run 9s",
    "why c key k",
    "kv put k 1 start",
  ],
  ["sync; kv put i 1 start; kv put j 1 start; kv put k 1 start; run", "why", "kv put k 1 start"],
  ["sync; kv put j 1 start; kv put k 1", "why", "kv put k 1"],
  ["volume; write v; flush v; read v", "why", "read v"],
  ["volume; write v fua start; write v at=4K fua start; run", "why", "write v at=4K fua start"],
])("after `world %s`, `%s` begins at `%s`", (story, question, command) => {
  expect(commandsIn(new InMemory(`world ${story}`).say(question))[0]).toBe(command);
});

test("a bare why about a request without an answer ends at that request's last event", () => {
  const answer = new InMemory("world volume; write v; hold volume.ack; flush v").say("why");
  expect(commandsIn(answer)).toEqual(["flush v"]);
  expect(answer.at(-1)).toEndWith("so a: gets a client's request");
});

/** How many messages of a kind, or syncs `on` a node, an answer of `cost` counts. */
function countOf(answer: readonly string[], kind: string): number {
  const items = answer.flatMap(
    (line) => /^ {2}(?:messages|syncs): (.*)/.exec(line)?.[1]?.split(", ") ?? [],
  );
  const own = items.filter((item) => item.endsWith(` ${kind}`));
  return own.reduce((sum, item) => sum + Number.parseInt(item, 10), 0);
}

const STALE = "run 3s; write v count=64; flush v";

test.each([
  // The one sync is that of the commit which registers the new connection.
  ["volume; read v; write v fua", "cost read", { "volume.write": 0, "on a": 1 }],
  ["volume; read v; write v fua; run 10ms", "cost write", { "volume.write": 2, "on a": 1 }],
  ["volume; drop 1.1 on b; write v; run 1s", "cost", { "volume.write": 3 }],
  [`volume; crash c; ${STALE}; start c; run until=WHOLE`, "cost", { "volume.join": 1 }],
  [`volume; partition c; ${STALE}; heal; run until=WHOLE`, "cost heal", { "volume.join": 1 }],
  [`volume; crash c; ${STALE}; start c; run until=WHOLE`, "cost write", { "volume.copy": 0 }],
  [
    "sync; kv put j 1; kv put k 1; run 1s",
    "cost kv put j",
    { "paxos.begin": 2, "paxos.commit": 0 },
  ],
  ["sync; kv put j 1; kv put k 1; run 1s", "cost", { "paxos.commit": 2, "on c": 2 }],
  ["sync; kv put j 1 start; kv put k 1 start; run 1s", "cost", { "paxos.begin": 2, "on a": 2 }],
  [
    `sync; hold paxos.accept; ${"kv put k 1 start; run 9ms; ".repeat(5)}release; run 1s`,
    "cost",
    { "on a": 2 },
  ],
  ["sync; kv put k 1; kv get k at=c; run 1s", "cost", { "on c": 0 }],
  ["sync; drop paxos.begin next=2; kv put k 1 start; run 3s", "cost", { "paxos.begin": 2 }],
])("after `world %s`, `%s` counts %j", (story, question, counts) => {
  const answer = new InMemory(`world ${story}`).say(question);
  const counted = Object.keys(counts).map((kind) => [kind, countOf(answer, kind)]);
  expect(answer[0]).toContain(": took");
  expect(Object.fromEntries(counted), answer.join("\n")).toEqual(counts);
});

test("the change of the map that ends a resync belongs to the start, too", () => {
  const session = new InMemory(`world volume; crash c; ${STALE}; start c; run until=WHOLE`);
  const done = Number.parseInt(session.say("events 1 with=resync-done")[0]!, 10);
  const answer = session.say(`cost ${done}`);
  expect(answer[0]).toStartWith("start c:");
  expect(countOf(answer, "paxos.begin")).toBeGreaterThan(0);
});

test("the longest path of a request in another's batch has its own forwarded call", () => {
  const puts = "kv put i 1 start; kv put j 1 at=b start; kv put k 1 at=c start";
  expect(new InMemory(`world sync; ${puts}; run 1s`).say("cost").join("\n")).toContain(
    "c → a  paxos.call",
  );
});

test("cost names the other requests of a batch", () => {
  const session = new InMemory(
    "world sync; kv put i 1 start; kv put j 1 start; kv put k 1 start; run",
  );
  expect(session.say("cost")).toContain("some of this also served `kv put j 1 start`");
});

test.each(["diff v a b", "verify v", "read v from=c"])("`%s` says that it took time", (line) => {
  const session = new InMemory("world volume; write v; run 1s");
  const { world } = session.scenario.open!;
  const [startMs, answer] = [world.nowMs, session.say(line)];
  expect(answer.at(-1)).toBe(`note: looking took ${world.nowMs - startMs} ms`);
});
