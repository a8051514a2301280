/** How seeds are drawn: a short range has its share of every option, and each seed overdoes one fault. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { Moments } from "../../src/engine/sim/seeds/moments.ts";
import { Swarm } from "../../src/engine/sim/seeds/swarm.ts";

const KINDS = ["crash", "cut", "pause", "full", "replay", "wipe"];

const swarms = (first: number, count: number): Swarm[] =>
  Array.from({ length: count }, (_, at) => new Swarm(first + at));

test("each pass through a deck deals every option once, in an order of its own", () => {
  const passes = [600, 606, 612].map((first) =>
    swarms(first, KINDS.length).map((swarm) => swarm.deal("faults", KINDS)),
  );
  for (const pass of passes) expect(pass.toSorted()).toEqual(KINDS.toSorted());
  expect(new Set(passes.map(String)).size).toBe(passes.length);
});

test("two features meet in every combination", () => {
  const pairs = swarms(1, 40).map((swarm) => `${swarm.isOneIn("x", 2)} ${swarm.isOneIn("y", 2)}`);
  expect(new Set(pairs).size).toBe(4);
});

test("one kind is at least half of a mix, and mixes range from one kind to all", () => {
  const mixes = swarms(1, 60).map((swarm) => swarm.mix("faults", KINDS));
  for (const mix of mixes)
    expect(2 * mix.filter((kind) => kind === mix.at(-1)).length).toBeGreaterThanOrEqual(mix.length);
  const sizes = mixes.map((mix) => new Set(mix).size);
  expect([Math.min(...sizes), Math.max(...sizes)]).toEqual([1, KINDS.length]);
});

test("a moment is unusual only after a long time without its like", () => {
  const [a, b] = [nodeId("a"), nodeId("b")];
  const moments = new Moments(prng(1), 1);
  expect([moments.see(a, "paxos.elect", 10), moments.node]).toEqual([true, a]);
  expect([moments.see(b, "paxos.elect", 20), moments.node]).toEqual([false, a]);
  expect([moments.see(b, "paxos.elect", 500), moments.node]).toEqual([true, b]);
});
