/**
 * Volumes as a subject of `whatif`. Roles and probes are those of the oldest volume, and facts cover all.
 */
import type { NodeId } from "../../base/ids.ts";
import { SECTOR_BYTES } from "../../sim/host/files.ts";
import { VolumeProbe } from "../../sim/probes/volume.ts";
import type { ScenarioVolume, ScriptedVolumes } from "../../sim/volume/scripted.ts";
import { volumeBacklog } from "../../volume/backlog.ts";
import { VOLUME_DESIGN } from "../steps/designs.ts";
import { type Fact, factsOf } from "./facts.ts";
import {
  clusterFacts,
  haveFollowersCaughtUp,
  isInQuorum,
  paxosRoles,
  storeBacklog,
} from "./store-subjects.ts";
import type { NodeWork, Subject } from "./subject.ts";

const serviceOf = ({ map }: ScenarioVolume): string => `volume ${map.name}`;

const staleNodesOf = (
  { cluster }: ScriptedVolumes,
  { map }: ScenarioVolume,
): string[] | undefined =>
  cluster
    .activeOwner(map.id)
    ?.state.map.mirrors.flatMap(({ node, isClean }) => (isClean ? [] : node));

function volumeFacts(scenario: ScriptedVolumes, volume: ScenarioVolume): Fact[] {
  const { cluster } = scenario;
  const { name, id } = volume.map;
  const fact = factsOf(serviceOf(volume));
  const isCut = volume.clients.values().some(({ isAlive, open }) => !isAlive && open.size > 0);
  const isWaiting = volume.clients.values().some(({ isAlive, open }) => isAlive && open.size > 0);
  const stale = staleNodesOf(scenario, volume);
  const state = [
    fact("connection", name, isCut ? "lost" : "kept"),
    fact("owner", name, cluster.activeOwner(id)?.state.host.self ?? ""),
    ...(stale === undefined ? [] : [fact("stale", name, stale.join(" "))]),
  ];
  const reader = new VolumeProbe(scenario, cluster.paxos, volume);
  const writes = volume.history.all.toReversed().map((sent) => {
    const { sectors, value } = sent;
    const range = `[${sectors.from * SECTOR_BYTES}, ${sectors.to * SECTOR_BYTES})`;
    const fill = Uint8Array.of(value).toHex();
    const data = reader.readSectors(sectors);
    const fate = data === null ? "unknown" : volume.history.fateOf(sent, data);
    return fact(
      "write",
      `0x${fill} at ${name} ${range}`,
      fate === "absent" && isWaiting ? "open" : fate,
    );
  });
  reader.close();
  return [...state, ...writes];
}

export const volumesBacklog = ({ cluster }: ScriptedVolumes): NodeWork[] =>
  [...cluster.daemons].flatMap(([node, { lanes }]) =>
    cluster.isUp(node)
      ? [...lanes.values()].flatMap(volumeBacklog).map((work) => ({ node, work }))
      : [],
  );

export function volumeSubject(scenario: ScriptedVolumes): Subject {
  const { cluster } = scenario;
  const { paxos } = cluster;
  const first = () => scenario.volumes.values().next().value;
  const isFaulty = (id: NodeId): boolean =>
    cluster.gate.mute.has(id) || cluster.world.allFilesOf(id).some((files) => files.isLimited);
  return {
    design: VOLUME_DESIGN,
    roles() {
      const state = cluster.activeOwner(first()?.map.id ?? 0)?.state;
      const id = state?.host.self;
      const mirror = state?.map.mirrors.find(({ node }) => node !== id)?.node;
      return { ...paxosRoles(paxos), owner: id, mirror: mirror as NodeId | undefined };
    },
    probes() {
      const volume = first();
      return volume === undefined ? [] : [new VolumeProbe(scenario, paxos, volume)];
    },
    work(_, turn) {
      const name = first()?.map.name;
      if (name === undefined) return [];
      const write = `write ${name} fill=${Uint8Array.of(turn * 0x11).toHex()}`;
      return [write, `${write} start`, `${write} fua start`, `flush ${name}`, `read ${name}`];
    },
    backlog: () => [...storeBacklog(paxos), ...volumesBacklog(scenario)],
    repairs: () => [
      "release",
      ...cluster.nodeIds.filter(isFaulty).map((id) => `mirror ${id} resume`),
    ],
    isSettled() {
      const volume = first();
      const stale = volume === undefined ? [] : staleNodesOf(scenario, volume);
      const isResyncing = (id: NodeId): boolean =>
        stale?.includes(id) !== false && isInQuorum(paxos, id);
      return (
        stale !== undefined && !cluster.nodeIds.some(isResyncing) && haveFollowersCaughtUp(paxos)
      );
    },
    facts: () => [
      ...clusterFacts(paxos),
      ...[...scenario.volumes.values()].flatMap((volume) => volumeFacts(scenario, volume)),
    ],
    sumsUp: ({ kind, subject, value }) =>
      subject === first()?.map.name &&
      (kind === "owner" || kind === "stale" || (kind === "connection" && value === "lost")),
  };
}
