/**
 * The area `node`: whole nodes, with the store, the log, a volume and S3. It combines the simulations
 * of the other areas, and it takes their verbs and conditions.
 */

import type { NodeId } from "../../base/ids.ts";
import { ScriptedLog } from "../../sim/log/scripted.ts";
import type { LogTopology } from "../../sim/log/world.ts";
import { runAuditSeed } from "../../sim/node/audit-seed.ts";
import { WHOLE_NODE_WIRE } from "../../sim/node/cluster.ts";
import { runIntakeSeed } from "../../sim/node/intake-seed.ts";
import { runNodeSeed } from "../../sim/node/seed.ts";
import { LogAutomation } from "../../sim/operations/log-automation.ts";
import { SimMembership } from "../../sim/operations/members.ts";
import { Operations } from "../../sim/operations/operations.ts";
import { SimulatedAudit } from "../../sim/s3/audit.ts";
import { S3Sim } from "../../sim/s3/simulation.ts";
import { runSlowSeed } from "../../sim/slow/seed.ts";
import { profileNamed } from "../../sim/sync/profiles.ts";
import { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { ScriptedVolumes, type VolumeSim } from "../../sim/volume/scripted.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { placeInZones, readZonesArg, ZONES_USAGE } from "../grammar/zones.ts";
import { revisionVerbs } from "../kv/verbs.ts";
import { mergeConditions, mergeTransitions, readLogRoles } from "../log/area.ts";
import { mergeFaultVerbs } from "../log/fault-verbs.ts";
import { latchVerbs } from "../log/latch-verbs.ts";
import { logVerbs } from "../log/log-verbs.ts";
import { promotionVerbs } from "../log/promotion-verbs.ts";
import { type MergeSim, mergeVerbs } from "../log/verbs.ts";
import { dataDiskVerbs } from "../operations/disk-verbs.ts";
import { doctorVerb, healthLines } from "../operations/health-verbs.ts";
import { machineVerbs } from "../operations/machine-verbs.ts";
import { memberVerbs } from "../operations/member-verbs.ts";
import { operatorVerbs } from "../operations/verbs.ts";
import { type PaxosSim, paxosVerbs } from "../paxos/verbs.ts";
import { RehearsalState, rehearsalVerbs } from "../rehearse/verbs.ts";
import { dataPathNotes, readS3Settings, s3Conditions, s3Verbs } from "../s3/area.ts";
import { logSubject } from "../subjects/log-subject.ts";
import { s3Subject } from "../subjects/s3-subject.ts";
import { syncSubject } from "../subjects/store-subjects.ts";
import { volumeSubject } from "../subjects/volume-subject.ts";
import { readHistoryArgs, syncConditions, syncExamples, syncTransitions } from "../sync/area.ts";
import { syncVerbs } from "../sync/verbs.ts";
import { markNames } from "../topics/mark-names.ts";
import {
  type Area,
  type AreaSpec,
  type Condition,
  defineArea,
  type Simulation,
  type Verb,
} from "../verbs/area.ts";
import { SCENARIO_LIMITS, volumeConditions, volumeVerbs } from "../volume/area.ts";
import { readVolumeArgs, VOLUME_USAGE } from "../volume/operator-verbs.ts";
import { auditVerb } from "./audit-verb.ts";
import { wholeNodeLogVerbs } from "./log-verbs.ts";

export type NodeSim = Simulation & {
  readonly store: PaxosSim;
  readonly log: MergeSim;
  readonly volumes: VolumeSim;
  readonly s3: S3Sim;
  readonly audit: SimulatedAudit;
  readonly auto: LogAutomation;
  readonly operations: Operations;
  readonly members: SimMembership;
  readonly trial: RehearsalState;
};
type PartName = "store" | "log" | "volumes" | "s3";

const SERVICE_OF = { store: "kv", log: "log", volumes: "volume", s3: "s3" } as const;
const NODE_COUNTS = { min: 3, max: 7 };
/** These verbs would change the members, a whole disk or the register without the other services knowing. */
const LEFT_OUT = ["member", "folder", "register", "log init"];
/** These verbs are replaced: `trace` and `ANSWERED` cover all services, and whole nodes run the real commands. */
const REPLACED = ["ANSWERED", "log scrub", "lose-disk"];

function makeWorld(words: VerbArgs): NodeSim {
  const { min, max } = { ...NODE_COUNTS, min: 1 };
  const nodeCount = words.count("nodes", NODE_COUNTS.min);
  const seed = words.count("seed", 1);
  if (nodeCount < min || nodeCount > max)
    throw words.refuse(`nodes is ${nodeCount}, expected ${min} to ${max}`);
  const { laggards, last, keepCount } = readHistoryArgs(words, nodeCount);
  const zones = readZonesArg(words, nodeCount);
  const volume = readVolumeArgs(words, "v", "64M", "applied");
  const primary = words.key("primary") ?? "a";
  const settings = readS3Settings(words);
  const sync = profileNamed("default", 2_000, "full");
  const paxos = new ScriptedPaxos({
    ...WHOLE_NODE_WIRE,
    seed,
    nodeCount,
    keepCount,
    sync,
    primary,
  });
  const { world, nodeIds } = paxos;
  const shape = logShapeOf(words, nodeIds, primary);
  words.done();
  world.trace.recording = false;
  const s3 = new S3Sim({ paxos, settings });
  const limits = { ...SCENARIO_LIMITS, replaceMs: s3.cluster.settings.goneAfterMs };
  const volumes = new ScriptedVolumes({ paxos, limits });
  s3.cluster.begin();
  placeInZones(world, nodeIds, zones);
  volumes.create(volume);
  const log = new ScriptedLog(seed, shape, {
    paxos,
    checkers: paxos.clients.checkers,
  });
  log.begin(0);
  if (last > 1) paxos.extend(last, laggards);
  const operations = new Operations({ paxos, s3: s3.cluster, volumes: volumes.cluster, log });
  const auto = new LogAutomation(operations);
  return {
    world,
    s3,
    audit: new SimulatedAudit(s3, log),
    auto,
    members: new SimMembership(operations, auto, [paxos, log.checkers, s3.checkers]),
    operations,
    trial: new RehearsalState(),
    store: { world, scenario: paxos },
    log: { world, scenario: log },
    volumes: { world: volumes.cluster.world, scenario: volumes },
  };
}

/** By default the roles are those of `cairn up`: every node stores and serves, and all but the primary verify. */
function logShapeOf(words: VerbArgs, ids: readonly NodeId[], primary: string): LogTopology {
  const [all, secondaries] = [ids.join(), ids.filter((id) => id !== primary).join()];
  const shape = readLogRoles(words, {
    storage: all,
    primary,
    secondaries,
    frontends: all,
    isPromotable: true,
  });
  for (const id of [primary, ...shape.storages, ...shape.secondaries, ...shape.frontends])
    nodeAmong(ids, id);
  return { ...shape, failover: words.oneOf("failover", ["off", "auto"], "off") };
}

const isTaken = ({ name }: { name: string }): boolean =>
  !LEFT_OUT.includes(name) && !REPLACED.includes(name);

const verbsOf = <Name extends PartName>(
  part: Name,
  verbs: readonly Verb<NodeSim[Name]>[],
): Verb<NodeSim>[] =>
  verbs.filter(isTaken).map((verb) => ({
    ...verb,
    service: SERVICE_OF[part],
    run: (sim, words) => verb.run(sim[part], words),
  }));

const conditionsOf = <Name extends PartName>(
  part: Name,
  conditions: readonly Condition<NodeSim[Name]>[],
): Condition<NodeSim>[] =>
  conditions.map(({ holds, explain, ...rest }) => ({
    ...rest,
    holds: (sim, text) => holds(sim[part], text),
    ...(explain && { explain: (sim, text) => explain(sim[part], text) }),
  }));

/** The store's verbs get other names where the volume uses the same ones: `write` and `trim`. */
const storeVerbs = paxosVerbs.map((verb) =>
  ["write", "trim"].includes(verb.name)
    ? { ...verb, name: `paxos ${verb.name}`, example: `paxos ${verb.example}` }
    : verb,
);

/** The log's other faults are left out, since they make a node lie or replace its whole disk. */
const logFaultVerbs = mergeFaultVerbs.filter(({ name }) => ["flip", "knob"].includes(name));

/** The log's verbs, whose examples name the nodes of `world merge`. */
const allLogVerbs = [
  ...mergeVerbs,
  ...promotionVerbs,
  ...latchVerbs,
  ...logVerbs,
  ...logFaultVerbs,
].map((verb) => ({
  ...verb,
  example: verb.example.replace(/\bp\b/, "a").replace("s1", "b").replace(/\bf\b/, "c"),
}));

const conditions = [
  ...conditionsOf("store", syncConditions),
  ...conditionsOf("log", mergeConditions),
  ...conditionsOf("volumes", volumeConditions),
  ...conditionsOf("s3", s3Conditions),
];

const answered: Condition<NodeSim> = {
  name: "ANSWERED",
  summary: "ANSWERED: no client waits",
  holds: (sim) => conditions.every((each) => each.name !== "ANSWERED" || each.holds(sim, "")),
};

function status({
  store,
  log: { scenario: log },
  volumes: { scenario: volumes },
  s3,
  operations,
}: NodeSim): string[] {
  const open = s3.cluster.ids.filter((id) => s3.cluster.isGateOpen(id));
  return [
    store.scenario.statusLine(),
    `log: primary ${log.primary}, epoch ${log.epochOf(log.primary)}, signed ${log.signedSize}`,
    `s3: ${open.join(" ") || "no node"} serving`,
    ...[...volumes.volumes.values()].flatMap((volume) => volumes.volumeLines(volume)),
    ...healthLines(operations),
  ];
}

export const nodeSpec: AreaSpec<NodeSim> = {
  name: "node",
  summary: "whole nodes: the store, the log, a volume and S3 together",
  example: "world node nodes=3 keep=10",
  usages: [
    `[nodes=3] [seed=1] [last=1] [keep=500] [laggard=c] ${ZONES_USAGE} [primary=a] [secondaries=b,c] [storage=a,b,c] [frontends=a,b,c] [quorum=1] [storagequorum=2] [cosign=prefer|require] [failover=off|auto] [gone-after=600000] [inline=0] ${VOLUME_USAGE}`,
  ],
  makeWorld,
  verbs: [
    ...verbsOf("volumes", volumeVerbs),
    ...verbsOf("store", [...storeVerbs, ...revisionVerbs, ...syncVerbs]),
    ...verbsOf("log", allLogVerbs),
    ...verbsOf("s3", s3Verbs),
    ...operatorVerbs,
    ...dataDiskVerbs,
    ...memberVerbs,
    ...machineVerbs,
    doctorVerb,
    ...rehearsalVerbs,
    auditVerb,
    ...wholeNodeLogVerbs,
  ],
  conditions: [...conditions.filter(isTaken), answered],
  status,
  transitions: { ...syncTransitions, ...mergeTransitions },
  examples: syncExamples,
  marks: markNames(),
  subjects: ({ store, log, volumes, s3, auto }) => [
    syncSubject(store.scenario),
    logSubject(log.scenario, () => auto.isOn),
    s3Subject(s3),
    volumeSubject(volumes.scenario),
  ],
  isPlain: ({ volumes: { scenario }, s3: { cluster }, auto, operations, trial }) =>
    trial.isAtRest &&
    auto.isAtRest &&
    operations.isAtRest &&
    scenario.cluster.isAtRest &&
    !scenario.isWaiting &&
    cluster.ids.every((id) => cluster.nodeAt(id)?.isAtRest ?? true),
  isWaiting: ({ volumes }) => volumes.scenario.isWaiting,
  answerNotes: ({ s3 }, sinceMs) => dataPathNotes(s3, sinceMs),
  verdict: ({ trial }) => trial.verdict,
  isRestless: true,
  show: "marks",
  runSeed: runNodeSeed,
  nodeCounts: NODE_COUNTS,
};

export const nodeArea: Area = defineArea(nodeSpec);

export const auditArea: Area = {
  ...nodeArea,
  name: "audit",
  summary: "the same nodes; its seeds carry the changes of an audited bucket into the log",
  example: "world audit nodes=3",
  runSeed: runAuditSeed,
};

export const intakeArea: Area = {
  ...nodeArea,
  name: "intake",
  summary: "the same nodes; in its seeds the log's adds meet operators' actions and accidents",
  example: "world intake nodes=4",
  runSeed: runIntakeSeed,
};

export const slowArea: Area = {
  ...nodeArea,
  name: "slow",
  summary: "the same nodes; in its seeds a slow or stuck part stays, and every service must go on",
  example: "world slow nodes=3",
  runSeed: runSlowSeed,
  nodeCounts: { min: 3, max: 3 },
};
