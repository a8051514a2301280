/**
 * Seeds draw a fault and some writes in every kind of world. The claims of a row must be exactly the
 * difference between two worlds that are inspected by hand, so that no loss goes unreported.
 */
import { expect, test } from "bun:test";
import { nextBelow, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";
import type { Change } from "../../src/engine/debugger/subjects/facts.ts";
import type { WhatIfReport, WhatIfRow } from "../../src/engine/debugger/whatif/report.ts";
import { InMemory } from "./in-memory.ts";
import {
  blockWrite,
  entryWrite,
  keyWrite,
  objectWrite,
  type Seen,
  seeLog,
  seeState,
  seeWrites,
  type UserWrite,
} from "./whatif-inspection.ts";

/** Of each table, the first row, the last and this many others are inspected. */
const ROWS_DRAWN = 2;

type Kind = {
  readonly world: string;
  readonly nodes: readonly string[];
  /** The verbs before and after the writes. */
  readonly first?: string;
  readonly last?: string;
  write(rng: Prng, number: number): UserWrite;
  /** The fault of the first seed, which must lose an answered write at some place. */
  readonly losing?: string;
  /** One seed costs more than those of all other worlds together, so the sample leaves it out. */
  readonly isCostly?: true;
};

const ABC = ["a", "b", "c"];
const key: Kind["write"] = (rng, n) =>
  keyWrite(`u${n}`, pickRandom(rng, [undefined, `kv put u${n} mine --ttl 1h`]));
const block: Kind["write"] = (rng, n) => blockWrite(n, pickRandom(rng, ["", "", "via=c"]));
const object: Kind["write"] = (rng, n) => objectWrite(`u${n}`, pickRandom(rng, ABC));
const entry: Kind["write"] = (_, n) => entryWrite(`u${n}`);
const any: Kind["write"] = (rng, n) => pickRandom(rng, [key, block, object, entry])(rng, n);
const WIPE_ALL = "crash all; folder a wipe; folder b wipe; folder c wipe";

// biome-ignore format: a table reads best with one world in each line
const KINDS: readonly Kind[] = [
  { world: "sync", nodes: ABC, write: key, losing: WIPE_ALL },
  { world: "sync laggard=c(12)", nodes: ABC, first: "start c; run until=step(8)", write: key },
  { world: "founding; start all; run 10s", nodes: ABC, write: key },
  { world: "merge", nodes: ["a", "p", "s1", "f"], write: entry, last: "round", losing: "crash a b; folder a wipe; folder b wipe" },
  { world: "promotion", nodes: ABC, write: entry, last: "round" },
  { world: "witness", nodes: [...ABC, "w1"], write: entry, last: "round" },
  { world: "volume answer=window", nodes: ABC, write: (_, n) => blockWrite(n, ""), losing: "crash a" },
  { world: "volume answer=applied", nodes: ABC, write: block },
  { world: "table nodes=4", nodes: ABC, write: object },
  { world: "table nodes=4", nodes: ["b"], write: (_, n) => objectWrite(`u${n}`, "b") },
  { world: "feed", nodes: ABC, write: object },
  { world: "node", nodes: ABC, write: any, last: "round", isCostly: true },
  { world: "node", nodes: ABC, write: object, losing: "lose-disk a b c" },
];

/** The kinds of fault are dealt in turn, so that a few seeds in each world try all of them. */
function drawFault(rng: Prng, { nodes }: Kind, turn: number): string {
  const [id, other] = [pickRandom(rng, nodes), pickRandom(rng, nodes)];
  const faults = [
    `crash ${id}`,
    `crash ${id}; start ${id}`,
    `crash ${id}; crash ${other}`,
    "crash all; start all",
    `partition ${id}`,
    `pause ${id}`,
    `start ${id}`,
  ];
  return faults[turn % faults.length]!;
}

/** The facts of `before` with the changes made. Each change must begin at the value that was seen. */
function withChanges(before: Seen, changes: readonly Change[]): Seen {
  const after = new Map(before);
  for (const { kind, subject, value, without } of changes) {
    const name = `${kind} ${subject}`;
    expect({ name, without }).toEqual({ name, without: before.get(name) ?? null });
    if (value === null) after.delete(name);
    else after.set(name, value);
  }
  return after;
}

/** Without a leader, a chunk's row may be accepted and not yet chosen, which `chunks` does not show. */
const decidedIn = (seen: Seen): Seen =>
  new Map([...seen].filter(([name]) => seen.get("leader store") !== "" || !name.includes("chunk")));

function inspect(start: string, commands: string, writes: readonly UserWrite[]) {
  const session = new InMemory();
  const output = session.say(start);
  const own = session.say(commands);
  const errors = session.scenario.failures.filter(({ code }) => code !== "VIOLATION");
  const state = seeState(session, writes);
  return { errors, state, fates: seeWrites(session, [...output, ...own], writes) };
}

function checkNextRound(start: string, row: WhatIfRow, writes: readonly UserWrite[]): void {
  const session = new InMemory(`${start}; ${row.commands}`);
  const [before, after]: [Seen, Seen] = [new Map(), new Map()];
  seeLog(session, writes, before);
  session.say("round");
  seeLog(session, writes, after);
  expect(
    withChanges(
      before,
      row.nextRound.filter(({ kind }) => kind !== "write"),
    ),
  ).toEqual(after);
}

/** Checks some rows of one drawn question, and returns how many lost writes it saw. */
function checkSeed(kind: Kind, seed: number): number {
  const rng = prng(1_000 * KINDS.indexOf(kind) + seed);
  // The first write is made before the question, and a fault may lose it too.
  const writes = Array.from({ length: 2 + nextBelow(rng, 2) }, (_, n) => kind.write(rng, n));
  const [earlier, ...later] = writes.map(({ verb }) => verb);
  const start = `world ${kind.world}; ${earlier}`;
  const verbs = [kind.first ?? [], later, kind.last ?? []].flat().join("; ");
  const fault = (seed === 1 && kind.losing) || drawFault(rng, kind, KINDS.indexOf(kind) + seed);
  const question = `whatif ${fault} during ${verbs} --json`;
  const [answer = ""] = new InMemory(start).say(question);
  expect(answer, question).toStartWith("{");
  const { rows }: WhatIfReport = JSON.parse(answer);
  const without = inspect(start, `${verbs}; outcome`, writes);
  const drawn = Array.from({ length: ROWS_DRAWN }, () => pickRandom(rng, rows));
  let lossCount = 0;
  for (const row of new Set([rows[0]!, rows.at(-1)!, ...drawn])) {
    const where = `${start}; ${row.commands}`;
    const { errors, state, fates } = inspect(start, row.commands, writes);
    const ofWrites = row.changes.filter((change) => change.kind === "write");
    const ofState = row.changes.filter((change) => change.kind !== "write");
    expect(row.errors.slice(row.errors.length - errors.length), where).toEqual(errors);
    expect(decidedIn(withChanges(without.state, ofState)), where).toEqual(decidedIn(state));
    const claimed = withChanges(without.fates, ofWrites);
    for (const [name, fate] of fates) {
      // A verb that fails at once sends nothing, and a row may say that it cannot tell.
      const claim = claimed.get(name) ?? "absent";
      const isRefused = errors.some(
        ({ message }) =>
          message.includes(` ${name.split(" ").at(-1)}`) && !/ yet|waiting/.test(message),
      );
      if (claim === "open")
        expect([fate, isRefused], where).toEqual([
          expect.stringMatching(/^(absent|stored-anyway)$/),
          false,
        ]);
      else if (claim !== "unknown") expect(`${name} ${claim}`, where).toBe(`${name} ${fate}`);
      if (claim === "lost") lossCount++;
    }
    if (row.hasNoEffect) expect(state, where).toEqual(without.state);
    if (kind.last !== undefined) checkNextRound(start, row, writes);
  }
  return lossCount;
}

/** These tests only compute, at a low priority, so a busy machine slows them tenfold. */
const TIMEOUT_MS = 1_200_000;

/** Adds a test for each kind of world. The sample has one seed of each. Whole nodes cost more, and get a quarter of the seeds. */
export function testClaims(extent: "sample" | "whole"): void {
  const seedCount = extent === "sample" ? 1 : Number(process.env["SEEDS"] ?? 4);
  for (const kind of KINDS.filter(({ isCostly }) => extent === "whole" || !isCostly))
    test(
      `the rows of world ${kind.world} with faults of ${kind.nodes.join(" ")} agree with their worlds${kind.losing ? ", and report losses" : ""}`,
      () => {
        const lossCounts = Array.from(
          { length: kind.world === "node" ? Math.ceil(seedCount / 4) : seedCount },
          (_, at) => checkSeed(kind, at + 1),
        );
        if (kind.losing !== undefined) expect(lossCounts[0]).toBeGreaterThan(0);
      },
      TIMEOUT_MS,
    );
}
