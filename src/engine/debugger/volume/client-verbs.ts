/**
 * The verbs that change who is attached to a volume, and where it lives: giving up a connection,
 * handover, settings, size, detaching a host, and mirrors.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import {
  type ScenarioVolume,
  type ScriptedVolumes,
  SETTLE_MS,
  type VolumeSim,
} from "../../sim/volume/scripted.ts";
import { runFor } from "../../sim/world/steer.ts";
import { changeAssignment } from "../../volume/assignment/operator.ts";
import { checkMirrorMove, type MapEdit } from "../../volume/edits.ts";
import { ANSWER_MODES } from "../../volume/map.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { editVolume } from "../../volume/operator/operator.ts";
import { commandOwner, findMap, RETRY_MS } from "../../volume/operator/owner-calls.ts";
import type { VolumeStatus } from "../../volume/status.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";

function edit(
  scenario: ScriptedVolumes,
  words: VerbArgs,
  volume: ScenarioVolume,
  change: MapEdit,
): string[] {
  const { name } = volume.map;
  return scenario.operate(
    words.endsWithStart(),
    "node" in change
      ? `volume mirror ${change.kind} ${name} ${change.node}`
      : `volume ${change.kind} ${name}`,
    (node) => editVolume(node, name, change, SETTLE_MS),
    () => scenario.volumeLines(volume),
  );
}

const mirrorVerb = (kind: "add" | "remove", summary: string): Verb<VolumeSim> => ({
  name: `volume ${kind}-mirror`,
  usages: ["VOLUME NODE [start]"],
  example: `volume ${kind}-mirror v c`,
  summary,
  run({ scenario }, words) {
    const volume = scenario.volume(words.text("volume"));
    // A member that was removed may still be listed for a mirror.
    const node = nodeAmong(scenario.cluster.world.nodeIds(), words.text("node"));
    return edit(scenario, words, volume, { kind, node, keepsQuorum: false });
  },
});

function moveMirror({ scenario }: VolumeSim, words: VerbArgs): string[] {
  const isResumed = words.option("resume");
  const volume = scenario.volume(words.text("volume"));
  const from = nodeAmong(scenario.cluster.nodeIds, words.text("from"));
  const to = nodeAmong(scenario.cluster.nodeIds, words.text("to"));
  const { name } = volume.map;
  function* move(node: VolumeNode): Task {
    const { host } = node;
    const nodes = (yield* findMap(node, name)).mirrors.map((row) => row.node);
    checkMirrorMove({ name, from, to }, nodes, isResumed);
    let status = yield* editVolume(node, name, { kind: "add", node: to }, SETTLE_MS);
    let untilMs = host.monotonicMs() + SETTLE_MS;
    while (!status.mirrors.some(({ node: id, state }) => id === to && state === "clean")) {
      if (host.monotonicMs() >= untilMs)
        throw new EngineError("TIMEOUT", `${name}: the mirror on ${to} makes no progress`);
      yield* sleep(host, RETRY_MS, "command");
      const { resyncBytes } = status.counters;
      const resync = { kind: "resync", mirror: to } as const;
      status = (yield* commandOwner(node, name, resync, SETTLE_MS)) as VolumeStatus;
      if (status.counters.resyncBytes !== resyncBytes) untilMs = host.monotonicMs() + SETTLE_MS;
    }
    yield* editVolume(node, name, { kind: "remove", node: from, keepsQuorum: true }, SETTLE_MS);
  }
  const label = `volume mirror move ${name} ${from} ${to}`;
  return scenario.operate(words.endsWithStart(), label, move, () => scenario.volumeLines(volume));
}

export const clientVerbs: readonly Verb<VolumeSim>[] = [
  {
    name: "hangup",
    usages: ["VOLUME [client=1] [silent]"],
    example: "hangup v client=1",
    summary: "a client gives up its connection; with silent, its close never reaches the node",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const name = words.key("client") ?? "1";
      const how = words.flag("silent") ? "silent" : "closed";
      words.done();
      const client = volume.clients.get(name);
      if (client?.isAlive !== true)
        throw new EngineError("NOT_FOUND", `client ${name} is not attached to ${volume.map.name}`);
      return scenario.shown(() => {
        client.giveUp(how);
        return [`client ${name}: gives up its connection to ${client.node}`];
      });
    },
  },
  {
    name: "handover",
    usages: ["[VOLUME]"],
    example: "handover v",
    summary: "the owner gives the volume to another clean mirror, as it does before it stops",
    run({ scenario }, words) {
      const { cluster } = scenario;
      const volume = scenario.volume(words.optional("volume"));
      words.done();
      const before = scenario.ownerOf(volume);
      const { id } = volume.map;
      return scenario.shown(() => {
        cluster.act(before.state.host.self, (node) => node.handOver(id));
        runFor(cluster.world, SETTLE_MS, () => (cluster.activeOwner(id) ?? before) !== before);
        return scenario.volumeLines(volume);
      });
    },
  },
  {
    name: "volume set",
    usages: [
      "VOLUME [mirrors=3] [answer=window|applied|durable] [write-quorum=2] [snapshot-schedule=EVERY:KEEP] [exclusive|shared] [admit=HOST] [hand-to=HOST] [no-claim] [start]",
    ],
    example: "volume set v answer=applied",
    summary:
      "change the number of mirrors, the answer mode, the write quorum or the snapshot schedule, or who may write",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const answer = words.has("answer")
        ? words.oneOf("answer", ANSWER_MODES, "window")
        : undefined;
      const exclusive = words.flag("exclusive") || (words.flag("shared") ? false : undefined);
      const writeQuorum = words.has("write-quorum") ? words.count("write-quorum") : undefined;
      const admit = words.key("admit") ?? undefined;
      const successor = words.key("hand-to")?.replace(/^none$/, "");
      return edit(scenario, words, volume, {
        kind: "set",
        mirrors: words.has("mirrors") ? words.count("mirrors") : undefined,
        answer,
        writeQuorum,
        exclusive,
        admit,
        heir: successor,
        snapshotSchedule: words.key("snapshot-schedule") ?? undefined,
        claim: words.flag("no-claim") ? null : undefined,
      });
    },
  },
  {
    name: "volume detach",
    usages: ["VOLUME [start]"],
    example: "volume detach v",
    summary: "cut off the host that writes to an exclusive volume; each client is a host",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const host = scenario.ownerOf(volume).state.map.exclusive?.holder;
      if (host === "") {
        words.endsWithStart();
        return [`no host writes to ${volume.map.name}`];
      }
      return edit(scenario, words, volume, { kind: "detach", host: host ?? "" });
    },
  },
  {
    name: "volume assign",
    usages: ["VOLUME CLIENT|none [expected=CLIENT] [machine=NAME] [start]"],
    example: "volume assign v 1",
    summary: "let only this client write, or nobody; expected names the one that loses the volume",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const { name } = volume.map;
      const client = words.text("client");
      const machine = words.key("machine") ?? `host-${client}`;
      const to =
        client === "none" ? { attachment: null, machine: null } : { attachment: client, machine };
      const command = { kind: "assign", expected: words.key("expected"), ...to } as const;
      return scenario.operate(
        words.endsWithStart(),
        `volume assign ${name} ${client}`,
        (node) => changeAssignment(node, name, command, SETTLE_MS),
        () => scenario.volumeLines(volume),
      );
    },
  },
  {
    name: "volume resize",
    usages: ["VOLUME size=SIZE [start]"],
    example: "volume resize v size=128M",
    summary: "make a volume larger; a client connects again with its next request",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const sizeBytes = words.asSize("the size", words.text("size"));
      return edit(scenario, words, volume, { kind: "resize", sizeBytes });
    },
  },
  {
    name: "volume move-mirror",
    usages: ["VOLUME FROM TO [--resume] [start]"],
    example: "volume move-mirror v c a --resume",
    summary: "add a mirror, wait until it is clean, and remove the old one",
    run: moveMirror,
  },
  mirrorVerb("add", "add an empty mirror, which a resync fills"),
  mirrorVerb("remove", "remove a mirror, if a write quorum of clean ones stays"),
];
