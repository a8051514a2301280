/**
 * The verb `slow`, which every area has. It makes disks, processors or links slow, or a step of the
 * merge stuck, until further notice.
 */

import type { NodeId } from "../../base/ids.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { linksTouching } from "../../sim/world/network.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Simulation, Verb } from "./area.ts";

export const slowVerb: Verb<Simulation> = {
  name: "slow",
  usages: [
    "disk NODE|all 600ms",
    "cpu NODE|all percent=10",
    "link b→a|NODE|all mbit=20",
    "step NODE dist|queue|fetch.b|backup.b|none",
  ],
  example: "slow disk all 600ms",
  summary:
    "add time to each flush, give a node a share of a core, limit the rate of links, or make a merge step stick; 0ms, percent=100, mbit=0 and none undo it",
  run({ world }, words) {
    if (words.flag("disk")) return slowDisks(world, words);
    if (words.flag("cpu")) return slowProcessors(world, words);
    if (words.flag("link")) return slowLinks(world, words);
    if (words.flag("step")) return stickStep(world, words);
    throw words.refuse("expected disk, cpu, link or step");
  },
};

const nodesOf = (world: AnyWorld, words: VerbArgs): readonly NodeId[] =>
  words.flag("all") ? world.nodeIds() : [nodeAmong(world.nodeIds(), words.text("node"))];

function slowDisks(world: AnyWorld, words: VerbArgs): string[] {
  const nodes = nodesOf(world, words);
  const ms = words.duration();
  words.done();
  if (ms === null) throw words.refuse("a duration is missing, such as 600ms");
  for (const node of nodes) world.diskFaults(node).flushMs = ms;
  return [`${nodes.join(" ")}: each flush takes ${ms}ms longer than usual`];
}

function slowProcessors(world: AnyWorld, words: VerbArgs): string[] {
  const nodes = nodesOf(world, words);
  const percent = words.count("percent", undefined, 100);
  words.done();
  if (percent === 0) throw words.refuse("percent is 0, expected 1 to 100; `pause` stops a node");
  for (const node of nodes) world.setCpuShare(node, percent);
  return [`${nodes.join(" ")}: ${percent}% of a core`];
}

function slowLinks(world: AnyWorld, words: VerbArgs): string[] {
  const route = words.route(world.nodeIds());
  const routes = route === null ? linksTouching(nodesOf(world, words), world.nodeIds()) : [route];
  const mbit = words.count("mbit");
  words.done();
  for (const { from, to } of routes) world.network.changeLink(from, to, { mbitPerSecond: mbit });
  const names = routes.map(({ from, to }) => `${from}→${to}`).join(" ");
  return [`${names}: ${mbit === 0 ? "no limit on the rate" : `${mbit} Mbit/s`}`];
}

function stickStep(world: AnyWorld, words: VerbArgs): string[] {
  const nodes = world.nodeIds();
  const node = nodeAmong(nodes, words.text("node"));
  const step = words.text("step");
  words.done();
  const steps = mergeRoundSteps({ storages: nodes, secondaries: nodes }).flat().map(stepKey);
  if (step !== "none" && !steps.includes(step))
    throw words.refuse(`expected none, or one of ${steps.join(", ")}`);
  world.setStuckProcess(node, step === "none" ? null : step);
  return [`${node}: ${step === "none" ? "no step" : `each run of ${step}`} is stuck`];
}
