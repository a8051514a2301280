/**
 * The area `founding` for scenarios and seed runs: empty nodes that found a cluster, join it and
 * replace its lost disks.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { FoundingCluster } from "../../sim/founding/cluster.ts";
import { runFoundingSeed } from "../../sim/founding/seed.ts";
import { NODES_MAX } from "../../sim/paxos/world.ts";
import { profileNamed } from "../../sim/sync/profiles.ts";
import { runNow } from "../../sim/world/steer.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { type PaxosSim, paxosVerbs } from "../paxos/verbs.ts";
import { syncSubject } from "../subjects/store-subjects.ts";
import { syncConditions, syncExamples } from "../sync/area.ts";
import { markNames } from "../topics/mark-names.ts";
import { type Area, collectTrace, defineArea, type Verb } from "../verbs/area.ts";

type FoundingSim = PaxosSim & { readonly scenario: FoundingCluster };

const CHUNK_KEYS = 2_000;
const PAXOS_VERBS = "kv put,kv get,write,answers,members,paxos status,diff,trace".split(",");

function makeWorld(words: VerbArgs): FoundingSim {
  const nodeCount = words.count("nodes", 3);
  const spareCount = words.count("spares", 0);
  const seed = words.count("seed", 1);
  const isPrepared = words.oneOf("from", ["settings", "init"], "settings") === "init";
  if (nodeCount < 2 || nodeCount + spareCount > NODES_MAX)
    throw words.refuse(`expected 2 nodes or more, and at most ${NODES_MAX} with the spares`);
  const sync = profileNamed("default", CHUNK_KEYS, "full");
  // Founders need not listen for an earlier cluster, because `lose-disk` never takes the last disk.
  const listenMs = 0;
  const scenario = new FoundingCluster({ seed, nodeCount, spareCount, isPrepared, listenMs, sync });
  return { world: scenario.world, scenario };
}

const nodeIn = ({ scenario }: FoundingSim, name: string): NodeId =>
  nodeAmong(scenario.nodeIds, name);

function loseDisk(sim: FoundingSim, name: string): string[] {
  const { scenario } = sim;
  const id = nodeIn(sim, name);
  if (scenario.isLastDisk(id))
    throw new EngineError("USAGE", `no other founder has a config: begin a new world instead`);
  return scenario.withTrace(() => {
    scenario.diskReplaced(id);
    scenario.loseDisk(id);
    return [scenario.diskLine(id)];
  });
}

const foundingVerbs: readonly Verb<FoundingSim>[] = [
  {
    name: "disks",
    usages: [""],
    example: "disks",
    summary: "show each node's disk ID, its cluster or proposal, and whether it votes",
    isReading: true,
    run: ({ scenario }) => scenario.nodeIds.map((id) => scenario.diskLine(id)),
  },
  {
    name: "lose-disk",
    usages: ["NODE"],
    example: "lose-disk c",
    summary:
      "replace a node's disk by an empty one, or by a new copy of its prepared directory, and leave the node down",
    run(sim, words) {
      const name = words.text("node");
      words.done();
      return loseDisk(sim, name);
    },
  },
  {
    name: "folder",
    usages: ["NODE wipe"],
    example: "folder c wipe",
    summary: "the same as `lose-disk`, and then start the node",
    run(sim, words) {
      const name = words.text("node");
      if (!words.flag("wipe")) return null;
      words.done();
      const lines = loseDisk(sim, name);
      return [...lines, ...collectTrace(sim.world, () => sim.world.startNode(name as NodeId))];
    },
  },
  {
    name: "twin",
    usages: ["NODE [listed]"],
    example: "twin b",
    summary:
      "start an empty node with the same name at the address x; with `listed`, its own --peers have that address",
    run(sim, words) {
      const { scenario } = sim;
      const id = nodeIn(sim, words.text("node"));
      const listsItself = words.flag("listed");
      words.done();
      if (!scenario.hasAddress(id))
        throw new EngineError("USAGE", `${id} has not been admitted yet`);
      return scenario.withTrace(() => {
        scenario.startTwin(id, listsItself);
        runNow(scenario.world);
        return [];
      });
    },
  },
];

export const foundingArea: Area = defineArea<FoundingSim>({
  name: "founding",
  summary: "Empty nodes that found a cluster, join it and replace lost disks",
  example: "world founding nodes=3",
  usages: ["[nodes=3] [spares=0] [seed=1] [from=settings|init]"],
  service: "kv",
  makeWorld,
  verbs: [...foundingVerbs, ...paxosVerbs.filter(({ name }) => PAXOS_VERBS.includes(name))],
  conditions: [
    {
      name: "CONFIGURED",
      summary:
        "CONFIGURED(a): the node has founded the cluster or was admitted, and has its config",
      holds: (sim, name) => sim.scenario.dirOf(nodeIn(sim, name)).config !== null,
    },
    {
      name: "VOTING",
      summary: "VOTING(c): the node has a store, whose map names its disk",
      holds: (sim, name) => sim.scenario.votes(nodeIn(sim, name)),
    },
    ...syncConditions.filter(({ name }) => name === "LEADING" || name === "ANSWERED"),
  ],
  status: ({ scenario }) => [scenario.statusLine()],
  examples: syncExamples,
  marks: markNames(["founding", "paxos", "sync", "hold"]),
  subjects: ({ scenario }) => [syncSubject(scenario)],
  isRestless: true,
  show: "founding",
  runSeed: runFoundingSeed,
  nodeCounts: { min: 3, max: 7 },
});
