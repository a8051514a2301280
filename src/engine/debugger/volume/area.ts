/**
 * The area `volume` for scenarios and seed runs: mirrored block volumes on a simulated cluster.
 */

import { NODES_MAX } from "../../sim/paxos/world.ts";
import { ScriptedVolumes, type VolumeSim } from "../../sim/volume/scripted.ts";
import { runAttachSeed, runSnapshotSeed, runVolumeSeed } from "../../sim/volume/seed.ts";
import { VOLUME_LIMITS, type VolumeLimits } from "../../volume/host.ts";
import { needsCleanup, treeOf } from "../../volume/layers/tree.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { placeInZones, readZonesArg, ZONES_USAGE } from "../grammar/zones.ts";
import { volumeSubject, volumesBacklog } from "../subjects/volume-subject.ts";
import { markNames } from "../topics/mark-names.ts";
import { type Area, type Condition, defineArea, type Shortfall } from "../verbs/area.ts";
import { clientVerbs } from "./client-verbs.ts";
import { ioVerbs } from "./io-verbs.ts";
import { mirrorVerb } from "./mirror-verb.ts";
import { diffAllVerb, operatorVerbs, readVolumeArgs, VOLUME_USAGE } from "./operator-verbs.ts";
import { snapshotVerbs } from "./snapshot-verbs.ts";
import { txnVerbs } from "./txn-verbs.ts";

const MIB = 1_024 * 1_024;
/** The real timeouts, with a journal that is small enough to keep in memory. */
export const SCENARIO_LIMITS: VolumeLimits = {
  ...VOLUME_LIMITS,
  batchMs: 1,
  segmentBytes: MIB,
  checkpointBytes: 4 * MIB,
};
/** The owner's window of unacknowledged writes must be able to hold the largest write. */
const WINDOW_BYTES_MIN = 512 * 1_024;

function makeWorld(words: VerbArgs): VolumeSim {
  const nodeCount = words.count("nodes", 3);
  if (nodeCount < 1 || nodeCount > NODES_MAX)
    throw words.refuse(`nodes is ${nodeCount}, expected 1 to ${NODES_MAX}`);
  const seed = words.count("seed", 1);
  const windowBytes = words.asSize("window", words.key("window") ?? "64M");
  if (windowBytes < WINDOW_BYTES_MIN)
    throw words.refuse(`window is ${windowBytes} bytes, expected 512K or more`);
  const volume = words.key("volume") ?? "v:64M";
  const [, name, size = ""] = /^([^:]+):(.*)$/.exec(volume) ?? [];
  if (name === undefined && volume !== "none")
    throw words.refuse(`volume is ${volume}, expected NAME:SIZE or none`);
  const draft = name === undefined ? null : readVolumeArgs(words, name, size);
  if (draft === null) words.key("answer"); // accepted and ignored: fixtures always pass this option
  const zones = readZonesArg(words, nodeCount);
  words.done();
  const limits = { ...SCENARIO_LIMITS, windowBytes };
  const scenario = new ScriptedVolumes({ seed, nodeCount, recording: true, limits });
  placeInZones(scenario.cluster.world, scenario.cluster.nodeIds, zones);
  if (draft !== null) scenario.create(draft);
  return { world: scenario.cluster.world, scenario };
}

/** Explains a condition whose argument has the volume's name at this place. */
const volumeShortfall =
  (place: number) =>
  ({ scenario }: VolumeSim, argument: string): Shortfall => ({
    facts: scenario.volumeLines(scenario.volume(argument.split(",")[place] || null)),
    owed: volumesBacklog(scenario),
    remedies: [],
  });

export const volumeConditions: readonly Condition<VolumeSim>[] = [
  {
    name: "SERVING",
    explain: volumeShortfall(0),
    summary: "SERVING or SERVING(v): the newest owner could answer a flush",
    holds: ({ scenario }, name) =>
      scenario.cluster.ownersOf(scenario.volume(name || null).map.id)[0]?.state.isServing() ===
      true,
  },
  {
    name: "OWNER",
    explain: volumeShortfall(1),
    summary: "OWNER(b) or OWNER(b,v): the node owns the newest active epoch",
    holds({ scenario }, argument) {
      const [node = "", name = null] = argument.split(",");
      const id = nodeAmong(scenario.cluster.nodeIds, node);
      return scenario.cluster.activeOwner(scenario.volume(name).map.id)?.state.host.self === id;
    },
  },
  {
    name: "STALE",
    explain: volumeShortfall(1),
    summary: "STALE(c) or STALE(c,v): the committed map calls this mirror stale",
    holds({ scenario }, argument) {
      const [node = "", name = null] = argument.split(",");
      const id = nodeAmong(scenario.cluster.nodeIds, node);
      const owner = scenario.cluster.activeOwner(scenario.volume(name).map.id);
      return owner?.state.peerOf(id)?.isClean === false;
    },
  },
  {
    name: "WHOLE",
    explain: volumeShortfall(0),
    summary: "WHOLE or WHOLE(v): every mirror is clean and attached, and the window is empty",
    holds: ({ scenario }, name) => scenario.cluster.isWhole(scenario.volume(name || null).map.id),
  },
  {
    name: "MERGED",
    explain: volumeShortfall(0),
    summary:
      "MERGED or MERGED(v): the layers of deleted snapshots are merged, and their space is free",
    holds: ({ scenario }, name) =>
      !needsCleanup(treeOf(scenario.mapOf(scenario.volume(name || null)))),
  },
  {
    name: "ANSWERED",
    summary: "ANSWERED: no client waits",
    holds: ({ scenario }) => !scenario.isWaiting,
  },
];

export const volumeVerbs = [
  ...ioVerbs,
  ...txnVerbs,
  mirrorVerb,
  ...operatorVerbs,
  ...clientVerbs,
  ...snapshotVerbs,
];

export const volumeArea: Area = defineArea<VolumeSim>({
  name: "volume",
  summary: "mirrored block volumes: transactions, flushes, takeover, resync",
  example: "world volume nodes=3 volume=v:64M",
  usages: [`[nodes=3] [seed=1] [volume=v:64M|none] ${VOLUME_USAGE} [window=64M] ${ZONES_USAGE}`],
  service: "volume",
  makeWorld,
  verbs: [...volumeVerbs, diffAllVerb],
  conditions: volumeConditions,
  status: ({ scenario }) => scenario.statusLines(),
  examples: {
    run: "run 5s until=WHOLE",
    deliver: "deliver volume.write a→b",
    drop: "drop volume.ack b→a next=2",
    dup: "dup volume.write a→b",
    hold: "hold volume.ack b→a",
    release: "release volume.ack b→a",
    crash: "crash b keep=torn",
    diff: "diff a b db=replicated",
    flip: "flip b db=replicated key=766f6c756d652f6c617374",
    whatif: "whatif crash owner during write v; read v",
    break: "break message volume.write a→b",
  },
  marks: markNames(["volume", "paxos"]),
  subjects: ({ scenario }) => [volumeSubject(scenario)],
  isPlain: ({ scenario }) => scenario.cluster.isAtRest && !scenario.isWaiting,
  isWaiting: ({ scenario }) => scenario.isWaiting,
  fixtureDefaults: { answer: "applied" },
  isRestless: true,
  show: "volume",
  runSeed: runVolumeSeed,
  nodeCounts: { min: 1, max: 7 },
});

export const snapshotArea: Area = {
  ...volumeArea,
  name: "snapshot",
  summary: "the same volumes; its seeds also take, clone, roll back and delete snapshots",
  example: "world snapshot nodes=3 volume=v:64M",
  runSeed: runSnapshotSeed,
};

export const attachArea: Area = {
  ...volumeArea,
  name: "attach",
  summary: "the same volumes; its seeds also have a client that moves from node to node",
  example: "world attach nodes=3 volume=v:64M",
  runSeed: runAttachSeed,
};
