/**
 * The area `sync` for scenarios and seed runs: a simulated cluster of symmetric Paxos replicas.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { PAXOS_TIMING } from "../../paxos/config.ts";
import { paxosTransitions } from "../../paxos/state.ts";
import { isTrimDue } from "../../paxos/trim.ts";
import { runPaxosSeed } from "../../sim/paxos/seed.ts";
import { NODES_MAX } from "../../sim/paxos/world.ts";
import type { SeedOptions, SeedReport } from "../../sim/seeds/seed-options.ts";
import { profileNamed } from "../../sim/sync/profiles.ts";
import { type Laggards, ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { runSyncSeed } from "../../sim/sync/seed.ts";
import { holdTransitions, providerTransitions, requesterTransitions } from "../../sync/phases.ts";
import { didYouMean, nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { leaseEnded, revisionVerbs } from "../kv/verbs.ts";
import { type PaxosSim, paxosVerbs } from "../paxos/verbs.ts";
import {
  nodeState,
  paxosSubject,
  settledLeader,
  storeBacklog,
  syncSubject,
} from "../subjects/store-subjects.ts";
import { markNames } from "../topics/mark-names.ts";
import { type Area, type Condition, defineArea, type Shortfall } from "../verbs/area.ts";
import { syncExplanation, syncUnlessDown, syncVerbs } from "./verbs.ts";

/** The most versions that a world may begin with. Longer histories are built by a scenario's own writes. */
const LAST_MAX = 10_000;
const KEEP_COUNT = 500;
/** With a laggard, a trim keeps this little by default, so that a short history leaves it behind. */
const SHORT_KEEP_COUNT = 10;

function makeWorld(words: VerbArgs): PaxosSim {
  const nodeCount = words.count("nodes", 3);
  const seed = words.count("seed", 1);
  // With its own `keep=`, a scenario may be about a laggard that cannot sync.
  const usualProfile = words.has("laggard") && !words.has("keep") ? "default" : "none";
  const { laggards, last, keepCount } = readHistoryArgs(words, nodeCount);
  const trimWaitMs = words.ms("trim-wait", 60_000);
  const collectMs = words.ms("collect-wait", PAXOS_TIMING.collectMs);
  if (nodeCount < 1 || nodeCount > NODES_MAX)
    throw words.refuse(`nodes is ${nodeCount}, expected 1 to ${NODES_MAX}`);
  const spareCount = words.count("spares", 0);
  if (nodeCount + spareCount > NODES_MAX)
    throw words.refuse(`${nodeCount + spareCount} nodes, at most ${NODES_MAX}`);
  const profile = words.oneOf("profile", ["none", "seed", "default"], usualProfile);
  const chunkKeys = words.count("chunk-keys", 2_000);
  const mode = words.oneOf("mode", ["full", "delta"], "full");
  const scenario = new ScriptedPaxos({
    seed,
    nodeCount,
    spareCount,
    keepCount,
    timing: { trimWaitMs, collectMs },
    ...(profile === "none" ? {} : { sync: profileNamed(profile, chunkKeys, mode) }),
  });
  scenario.begin(last, laggards);
  return { world: scenario.world, scenario };
}

type History = {
  readonly laggards: Laggards | null;
  readonly last: number;
  readonly keepCount: number;
};

/** Reads `laggard=`, `last=` and `keep=`. The defaults of the last two make a laggard need a sync. */
export function readHistoryArgs(words: VerbArgs, nodeCount: number): History {
  const laggards = laggardsOf(words, nodeCount);
  const givenLast = words.has("last") ? words.count("last", 1) : null;
  const isShort = laggards !== null && (givenLast ?? 0) <= laggards.at + KEEP_COUNT;
  const keepCount = words.count("keep", isShort ? SHORT_KEEP_COUNT : KEEP_COUNT);
  const last = givenLast ?? (laggards === null ? 1 : laggards.at + 2 * keepCount + 2);
  if (last < 1 || last > LAST_MAX) throw words.refuse(`last is ${last}, expected 1 to ${LAST_MAX}`);
  if (keepCount < 1) throw words.refuse("keep is 0, expected 1 or more");
  if (laggards !== null && last <= laggards.at)
    throw words.refuse(`last is ${last}, expected more than the laggard's version ${laggards.at}`);
  return { laggards, last, keepCount };
}

/**
 * `laggard=c(12)`: nodes that stopped at that version, after which the following versions were
 * trimmed.
 */
function laggardsOf(words: VerbArgs, nodeCount: number): Laggards | null {
  const text = words.key("laggard");
  if (text === null) return null;
  const [, names = "", at = "12"] = /^([a-z](?:,[a-z])*)(?:\((\d{1,6})\))?$/.exec(text) ?? [];
  if (names === "")
    throw words.refuse(
      `laggard=${text}: expected nodes, as in c,d, or with one version for all, as in c,d(12)`,
    );
  const ids = names.split(",") as NodeId[];
  if (2 * ids.length >= nodeCount)
    throw words.refuse(`laggard=${text}: a majority of the ${nodeCount} nodes must go on`);
  return { ids, at: Number(at) };
}

/** Refuses a misspelt phase, which would never be reached. */
function checkPhase(transitions: object, phase: string): void {
  if (Object.hasOwn(transitions, phase)) return;
  const phases = Object.keys(transitions);
  throw new EngineError(
    "PARSE",
    `unknown phase "${phase}"; choose from: ${phases.join(", ")}${didYouMean(phase, phases)}`,
  );
}

/** Explains a condition whose argument begins with a node. */
function nodeShortfall({ scenario }: PaxosSim, argument: string): Shortfall {
  const id = nodeAmong(scenario.nodeIds, argument.split(",")[0] ?? "");
  const state = scenario.isUp(id) ? scenario.stateOf(id) : null;
  const own = state
    ? `${id} is ${state.phase}, and has applied version ${state.applying.applied}`
    : `${id} is down`;
  const ofSync = state && nodeState(scenario, id) !== "up" && scenario.syncOf(id);
  const facts = [own, scenario.statusLine(), ...(ofSync ? syncExplanation(scenario, id) : [])];
  return { facts, owed: [], remedies: [] };
}

export const syncConditions: readonly Condition<PaxosSim>[] = [
  {
    name: "SYNCED",
    summary: "SYNCED(c): the node has a whole store with the newest version, and is in the quorum",
    explain: nodeShortfall,
    holds: ({ scenario }, node) => nodeState(scenario, nodeAmong(scenario.nodeIds, node)) === "up",
  },
  {
    name: "TRIMMED",
    summary: "the leader has no more old versions than it keeps between two trims",
    isJob: true,
    explain: ({ scenario }) => ({
      facts: [scenario.statusLine()],
      owed: storeBacklog(scenario),
      remedies: ["paxos trim"],
    }),
    holds({ scenario }) {
      const leader = settledLeader(scenario);
      const state = leader === undefined ? null : scenario.stateOf(leader);
      return state !== null && !isTrimDue(state);
    },
  },
  {
    name: "LEADING",
    explain: nodeShortfall,
    summary: "LEADING(a): the node leads, is settled, and holds leases of a majority",
    holds: ({ scenario }, node) => scenario.isSettledAt(node as NodeId),
  },
  {
    name: "PHASE",
    explain: nodeShortfall,
    summary: "PHASE(a,following): the node is in this phase",
    holds({ scenario }, argument) {
      const [node = "", phase = ""] = argument.split(",");
      checkPhase(paxosTransitions, phase);
      return scenario.stateOf(node as NodeId)?.phase === phase;
    },
  },
  {
    name: "APPLIED",
    explain: nodeShortfall,
    summary: "APPLIED(b,12): the node's store has at least that version",
    holds({ scenario }, argument) {
      const [node = "", version = "0"] = argument.split(",");
      return (scenario.stateOf(node as NodeId)?.applying.applied ?? 0) >= Number(version);
    },
  },
  {
    name: "SYNC",
    explain: nodeShortfall,
    summary:
      "SYNC(c,copying): the node's requester is in this phase: probing, requested, clearing, copying, replaying, verifying, joined",
    holds({ scenario }, argument) {
      const [node = "", phase = ""] = argument.split(",");
      checkPhase(requesterTransitions, phase);
      return syncUnlessDown(scenario, node as NodeId)?.requester.phase === phase;
    },
  },
  {
    name: "PROVIDES",
    explain: nodeShortfall,
    summary:
      "PROVIDES(b,draining): a transfer of the node is in this phase: holding, streaming, draining",
    holds({ scenario }, argument) {
      const [node = "", phase = ""] = argument.split(",");
      checkPhase(providerTransitions, phase);
      return [...(syncUnlessDown(scenario, node as NodeId)?.transfers.values() ?? [])].some(
        (transfer) => transfer.phase === phase,
      );
    },
  },
  {
    name: "CHUNK",
    explain: nodeShortfall,
    summary: "CHUNK(c,4): the node has that chunk, or a later one, on its disk",
    holds({ scenario }, argument) {
      const [node = "", number = "1"] = argument.split(",");
      return (
        (syncUnlessDown(scenario, node as NodeId)?.requester.durable?.number ?? 0) >= Number(number)
      );
    },
  },
  leaseEnded,
  {
    name: "ANSWERED",
    summary: "ANSWERED: no client is waiting",
    holds: ({ scenario }) => scenario.clients.openCount === 0,
  },
];

/**
 * Each seed is two runs: Paxos alone, then members that need store sync. The first violation is
 * reported.
 */
function runSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const decided = runPaxosSeed(seed, how);
  if (decided.violation !== null) return decided;
  const copied = runSyncSeed(seed, how);
  const marks = new Map(decided.marks);
  for (const [name, count] of copied.marks) marks.set(name, (marks.get(name) ?? 0) + count);
  return {
    ...copied,
    events: decided.events + copied.events,
    traceHash: decided.traceHash + copied.traceHash,
    marks,
  };
}

export const syncTransitions = {
  paxos: paxosTransitions,
  requester: requesterTransitions,
  provider: providerTransitions,
  hold: holdTransitions,
};

export const syncExamples = {
  run: "run 5s until=LEADING(b) show=marks",
  deliver: "deliver paxos.begin a→b",
  drop: "drop paxos.accept b→a next=2",
  dup: "dup paxos.lease a→b",
  hold: "hold paxos.accept b→a",
  release: "release paxos.accept b→a",
  crash: "crash a at=answer",
  diff: "diff a b db=replicated",
  flip: "flip b db=replicated key=6b762f6b65792f6b",
  whatif: "whatif crash leader during kv put k v",
  break: "break message paxos.begin a→b",
};

export const syncArea: Area = defineArea<PaxosSim>({
  name: "sync",
  summary: "Paxos replicas: elections, leases, versions, trimming",
  example: "world sync nodes=3 seed=7",
  usages: [
    "[nodes=3] [spares=0] [seed=1] [last=1] [keep=500] [laggard=c,d(1)] [trim-wait=60000] [collect-wait=1000] [profile=none|seed|default] [chunk-keys=2000] [mode=full|delta]",
  ],
  service: "kv",
  makeWorld,
  verbs: [...paxosVerbs, ...revisionVerbs, ...syncVerbs],
  conditions: syncConditions,
  status: ({ scenario }) => [scenario.statusLine()],
  transitions: syncTransitions,
  examples: syncExamples,
  marks: markNames(["paxos", "sync", "hold"]),
  subjects: ({ scenario }) => [syncSubject(scenario), paxosSubject(scenario)],
  isPlain: () => true,
  fixtureDefaults: { profile: "default" },
  isRestless: true,
  runSeed,
  nodeCounts: { min: 3, max: 7 },
});
