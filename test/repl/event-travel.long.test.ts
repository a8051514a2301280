/** In random sessions of every kind of world: `goto event`, `back` and `forward` agree, and `show` agrees with them. */
import { expect, test } from "bun:test";
import { nextBelow, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { DB_NAMES, diffDisks } from "../../src/engine/sim/world/disk.ts";
import { onlyComputes } from "../only-computes.ts";
import { drawLine, GENERAL, KINDS, type Kind } from "../sim/travel-run.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const SEED_COUNT = Number(process.env["SEEDS"] ?? 1);
const COMMAND_COUNT = 8;
const DRAWN_COUNT = 12;

const like = (name: string, world: string): Kind => ({
  ...KINDS.find((kind) => kind.name === name)!,
  name: world,
  world: `world ${world}`,
});
const ALL_KINDS: readonly Kind[] = [
  ...KINDS,
  { ...like("merge", "log"), work: (n) => `log add text=e${n}; round` },
  like("table", "feed"),
  like("node", "audit"),
  {
    name: "founding",
    world: "world founding",
    work: () => "start all; run 300ms",
    others: "run 1s",
  },
];

function randomSession(kind: Kind, seed: number): InMemory {
  const rng = prng(seed);
  const session = new InMemory(kind.world);
  const nodes = session.scenario.open!.world.nodeIds();
  for (let n = 1; n <= COMMAND_COUNT; n++)
    session.say(
      n % 3 === 1
        ? kind.work(n)
        : drawLine(
            rng,
            pickRandom(rng, [kind.others, GENERAL.replace("run #s show=none|", "")]),
            nodes,
          ),
    );
  return session;
}

const worldOf = ({ scenario }: Pick<InMemory, "scenario">) => scenario.open!.world;
const disksOf = (session: Pick<InMemory, "scenario">) =>
  worldOf(session)
    .nodeIds()
    .map((id) => worldOf(session).diskOf(id));
const stateOf = (session: InMemory): unknown => [
  session.state,
  session.say("steps; story"),
  disksOf(session),
];

test.each(
  ALL_KINDS.flatMap((kind) =>
    Array.from({ length: SEED_COUNT }, (_, at) => [kind.name, at + 1, kind] as const),
  ),
)("%s, seed %d: an event has one state, however it is reached", (_, seed, kind) => {
  const session = randomSession(kind, seed);
  const [end, last] = [stateOf(session), worldOf(session).trace.causes.last];
  const toEnd = `goto ${session.say("commands").length}`;
  session.say("goto 1");
  const first = worldOf(session).trace.causes.last + 1;
  const rng = prng(seed);
  const drawn = Array.from({ length: DRAWN_COUNT }, () => first + nextBelow(rng, last - first + 1));
  for (const number of [first, ...drawn, last]) {
    session.say(`goto 1; goto event ${number}`);
    const state = stateOf(session);
    expect(worldOf(session).trace.causes.last).toBeGreaterThanOrEqual(number);
    session.say(`${toEnd}; goto event ${number}`);
    expect(stateOf(session)).toEqual(state);

    // A world that has never travelled, and has no checkpoints, gets there by the commands alone.
    const scenario = new Scenario(areas);
    for (const line of session.say("story")) scenario.answer(parseCalls(line));
    expect([worldOf({ scenario }).trace.hash, disksOf({ scenario })]).toEqual([
      worldOf(session).trace.hash,
      disksOf(session),
    ]);

    const reached = worldOf(session).trace.causes.last;
    session.say("back");
    expect(worldOf(session).trace.causes.last).toBeLessThan(number);
    session.say("forward");
    expect(worldOf(session).trace.causes.last).toBe(reached);
  }
  session.say(toEnd);
  expect(stateOf(session)).toEqual(end);
});

test.each(ALL_KINDS.map((kind) => [kind.name, kind] as const))(
  "%s: show fits a screen, leaves the world alone, and counts the rows that differ a step earlier",
  (_, kind) => {
    const session = randomSession(kind, 2);
    const before = stateOf(session);
    const events = [...worldOf(session).trace.causes.newestFirst()];
    const first = events.findLast(({ text }) => text.startsWith("> "))!.number;
    const rng = prng(2);
    const ofCommands = events.filter(({ number }) => number >= first);
    for (let count = 0; count < 2 * DRAWN_COUNT; count++) {
      const lines = session.say(`show ${pickRandom(rng, ofCommands).number}`);
      expect(lines.length).toBeLessThanOrEqual(22);
      expect(
        lines.filter((line) => line.length > 80 || /^error|another course/.test(line)),
      ).toEqual([]);
    }
    // The page has a report of every event, from a replay that watches them all.
    session.say("diagram all.html");
    expect(session.files.get("all.html")).not.toContain("another course");
    expect(stateOf(session)).toEqual(before);

    const commits = ofCommands.filter(({ text }) => / committed, /.test(text)).slice(0, 4);
    expect(commits.length).toBeGreaterThan(0);
    for (const { number } of commits) {
      const shown = session
        .say(`show ${number} all`)
        .filter((line) => /^ {2}\d+ rows? of \w+$/.test(line));
      session.say(`goto event ${number}`);
      const after = disksOf(session);
      session.say("back");
      const differing = disksOf(session).flatMap((disk, at) =>
        DB_NAMES.flatMap((db) => {
          const { length } = diffDisks(disk, after[at]!, db, 10_000);
          return length === 0 ? [] : [`  ${length} row${length === 1 ? "" : "s"} of ${db}`];
        }),
      );
      expect(shown).toEqual(differing);
      session.say("forward");
    }
  },
);
