/**
 * The verbs of a volume's operator: create, clone, delete, move the owner, resync, compare and recover.
 * They run the code behind `cairn volume`.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import {
  type ScenarioVolume,
  type ScriptedVolumes,
  SETTLE_MS,
  type VolumeSim,
} from "../../sim/volume/scripted.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { CompareResult } from "../../volume/commands.ts";
import { cloneSnapshot, flattenVolume } from "../../volume/layers/operator.ts";
import { ANSWER_MODES, type VolumeDraft } from "../../volume/map.ts";
import type { VolumeNode } from "../../volume/node.ts";
import {
  addRegion,
  comparisonLines,
  hasFindings,
  lossOf,
  type MirrorComparison,
  newComparison,
} from "../../volume/operator/comparison.ts";
import { createVolume, deleteVolume, recoverVolume } from "../../volume/operator/operator.ts";
import { commandOwner } from "../../volume/operator/owner-calls.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { withTimeNote } from "../inspect/looking.ts";
import { runVerb, type Verb } from "../verbs/area.ts";
import { mirrorAmong } from "./io-verbs.ts";

export const VOLUME_USAGE = "[mirrors=3] [write-quorum=2] [answer=window|applied|durable]";

const PLACEMENT_USAGE = `${VOLUME_USAGE} [on=a,b,c] [snapshot-schedule=EVERY:KEEP] [exclusive|shared] [--reuse-name] [start]`;

export function readVolumeArgs(
  words: VerbArgs,
  name: string,
  size: string,
  usualAnswer: (typeof ANSWER_MODES)[number] = "window",
): VolumeDraft {
  return {
    name,
    sizeBytes: words.asSize("the size", size),
    mirrors: words.has("mirrors") ? words.count("mirrors") : undefined,
    writeQuorum: words.has("write-quorum") ? words.count("write-quorum") : undefined,
    answer: words.oneOf("answer", ANSWER_MODES, usualAnswer),
    // A world's own volume is for experiments with several clients, and each is a host.
    exclusive: false,
  };
}

const placedDraftOf = (words: VerbArgs, size: string): VolumeDraft & { reusesName: boolean } => ({
  reusesName: words.option("reuse-name"),
  ...readVolumeArgs(words, words.text("name"), size),
  on: words.key("on")?.split(","),
  snapshotSchedule: words.key("snapshot-schedule") ?? undefined,
  exclusive: words.flag("exclusive") || !words.flag("shared"),
});

export const NEEDS_ACCEPT_LOSS = "the real command needs --accept-loss, which is assumed here";

type Comparing = { readonly mirrors: readonly string[] | null; readonly repairs: boolean };

/** Reads the data of the whole volume on each mirror. */
function* compare(node: VolumeNode, map: VolumeMap, how: Comparing): Task<MirrorComparison> {
  const total = newComparison(map.sizeBytes);
  for (let [first, end] = [0, 1]; first < end;) {
    const command = { kind: "compare", first, isDeep: true, ...how } as const;
    const region = (yield* commandOwner(node, map.name, command, SETTLE_MS / 2)) as CompareResult;
    addRegion(total, region);
    [first, end] = [region.next, region.end];
  }
  return total;
}

function compared(scenario: ScriptedVolumes, volume: ScenarioVolume, how: Comparing): string[] {
  const { cluster } = scenario;
  const { self } = scenario.ownerOf(volume).state.host;
  const { name } = volume.map;
  const look = (): string[] => {
    const found = cluster.finish(self, SETTLE_MS, (node) => compare(node, volume.map, how));
    const lines = comparisonLines(name, found);
    const loss = how.repairs ? lossOf(name, found) : null;
    if (loss !== null) return [...lines, reportError(cluster.world, loss.code, loss.message)];
    if (hasFindings(found)) cluster.world.trace.report("DIFFERENCES", lines.join("; "));
    return lines;
  };
  return scenario.shown(how.repairs ? look : () => withTimeNote(cluster.world, look));
}

/** Lets time pass until the condition holds or `SETTLE_MS` is over, and shows the volume. */
function awaited(
  scenario: ScriptedVolumes,
  volume: ScenarioVolume,
  isMet: () => boolean,
): string[] {
  return scenario.shown(() => {
    runFor(scenario.cluster.world, SETTLE_MS, isMet);
    return scenario.volumeLines(volume);
  });
}

export const operatorVerbs: readonly Verb<VolumeSim>[] = [
  {
    name: "volume create",
    usages: [`NAME [size=64M] ${PLACEMENT_USAGE}`],
    example: "volume create w size=16M answer=durable",
    summary: "create a volume and wait for its first owner",
    run({ scenario }, words) {
      const draft = placedDraftOf(words, words.key("size") ?? "64M");
      if (words.isEmpty) return scenario.shown(() => scenario.volumeLines(scenario.create(draft)));
      return scenario.operate(words.endsWithStart(), `volume create ${draft.name}`, (node) =>
        createVolume(node, draft, SETTLE_MS),
      );
    },
  },
  {
    name: "volume clone",
    usages: [`VOLUME SNAPSHOT NAME ${PLACEMENT_USAGE}`],
    example: "volume clone v:monday w",
    summary: "create a volume that starts as a snapshot of another; its reads are not checked",
    run({ scenario }, words) {
      const { name } = scenario.volume(words.text("volume")).map;
      const request = { name, snapshot: words.text("snapshot"), timeoutMs: SETTLE_MS };
      // The snapshot decides the size.
      const draft = placedDraftOf(words, "0");
      return scenario.operate(
        words.endsWithStart(),
        `volume clone ${name}:${request.snapshot} ${draft.name}`,
        (node) => cloneSnapshot({ node, ...request }, draft),
        () => scenario.volumeLines(scenario.volume(draft.name)),
      );
    },
  },
  {
    name: "volume flatten",
    usages: ["VOLUME [start]"],
    example: "volume flatten v",
    summary: "copy what a clone still reads from its snapshot",
    run({ scenario }, words) {
      const { name } = scenario.volume(words.text("volume")).map;
      return scenario.operate(
        words.endsWithStart(),
        `volume flatten ${name}`,
        function* (node): Task {
          for (let isFlat = false; !isFlat;)
            ({ isFlat } = yield* flattenVolume({ node, name, timeoutMs: SETTLE_MS }));
        },
      );
    },
  },
  {
    name: "volume delete",
    usages: ["VOLUME [--snapshots] [expected=CLIENT] [start]"],
    example: "volume delete v --snapshots",
    summary: "delete a volume and all its data",
    run({ scenario }, words) {
      const withSnapshots = words.option("snapshots");
      const expected = words.key("expected");
      const { map } = scenario.volume(words.text("volume"));
      function* remove(node: VolumeNode): Task {
        try {
          yield* deleteVolume(node, map.name, SETTLE_MS, withSnapshots, expected);
        } catch (error) {
          // An earlier request has deleted the volume, and its answer was lost.
          if (error instanceof EngineError && error.code === "NOT_FOUND") scenario.forget(map);
          throw error;
        }
        scenario.forget(map);
      }
      return scenario.operate(words.endsWithStart(), `volume delete ${map.name}`, remove);
    },
  },
  {
    name: "volume status",
    usages: ["[VOLUME]"],
    example: "volume status v",
    summary: "show a volume and its mirrors, as its newest owner sees them",
    isReading: true,
    run({ scenario }, words) {
      const name = words.optional("volume");
      const volumes = name === null ? [...scenario.volumes.values()] : [scenario.volume(name)];
      if (volumes.length === 0) return ["no volumes"];
      return volumes.flatMap((volume) => scenario.volumeLines(volume));
    },
  },
  {
    name: "owner",
    usages: ["NODE [volume=NAME]"],
    example: "owner b",
    summary: "make a node claim the next epoch, and wait until it serves clients",
    run({ scenario }, words) {
      const { cluster } = scenario;
      const id = nodeAmong(cluster.nodeIds, words.text("node"));
      const volume = scenario.volume(words.key("volume"));
      words.done();
      if (!cluster.isUp(id)) throw new EngineError("UNAVAILABLE", `${id} is down`);
      const { id: volumeId } = volume.map;
      cluster.act(id, (node) => node.refresh(() => cluster.claim(id, volumeId)));
      return awaited(scenario, volume, () => cluster.activeOwner(volumeId)?.state.host.self === id);
    },
  },
  {
    name: "resync",
    usages: ["[VOLUME] [mirror=NODE]", "VOLUME [start]"],
    example: "resync v",
    summary: "retry the stale mirrors now, and wait up to 10 s until every mirror is clean",
    run({ scenario }, words) {
      const { cluster } = scenario;
      const volume = scenario.volume(words.optional("volume"));
      const named = words.key("mirror");
      const mirror = named === null ? null : mirrorAmong(scenario.mapOf(volume), named);
      const { name, id } = volume.map;
      return scenario.operate(
        words.endsWithStart(),
        `volume resync ${name}`,
        (node) => commandOwner(node, name, { kind: "resync", mirror }, SETTLE_MS),
        () => {
          runFor(cluster.world, SETTLE_MS, () => cluster.isWhole(id));
          return scenario.volumeLines(volume);
        },
      );
    },
  },
  {
    name: "diff",
    usages: ["VOLUME NODE NODE"],
    example: "diff v a b",
    summary: "compare the data of two mirrors",
    run({ scenario }, words) {
      const [name = "", ...nodes] = words.rest();
      if (nodes.length !== 2) return null;
      const volume = scenario.volume(name);
      const mirrors = nodes.map((node) => mirrorAmong(scenario.mapOf(volume), node));
      return compared(scenario, volume, { mirrors, repairs: false });
    },
  },
  {
    name: "verify",
    usages: ["VOLUME|* [repair]"],
    example: "verify v repair",
    summary: "compare the data of all clean mirrors; repair rewrites the damaged copies",
    run({ scenario }, words) {
      const name = words.text("volume");
      const how = { mirrors: null, repairs: words.flag("repair") };
      words.done();
      if (name !== "*") return compared(scenario, scenario.volume(name), how);
      return [...scenario.volumes].flatMap(([each, volume]) =>
        scenario.cluster.activeOwner(volume.map.id) === undefined
          ? scenario.cluster.world.trace.report(
              scenario.mapOf(volume).epoch === 0 ? null : "VOLUME_SUSPENDED",
              `volume ${each}: left out, since it has no owner`,
            )
          : compared(scenario, volume, how),
      );
    },
  },
  {
    name: "recover",
    usages: ["VOLUME [start]"],
    example: "recover v",
    summary:
      "restart a suspended volume from the best mirror that answers; flushed writes may be lost",
    run({ scenario }, words) {
      if (!words.option("accept-loss"))
        scenario.cluster.world.trace.report("USAGE", NEEDS_ACCEPT_LOSS);
      const volume = scenario.volume(words.text("volume"));
      const { name } = volume.map;
      function* recover(node: VolumeNode): Task {
        yield* recoverVolume(node, name, SETTLE_MS);
        volume.history.acceptLoss();
      }
      return scenario.operate(words.endsWithStart(), `volume recover ${name}`, recover, () =>
        scenario.volumeLines(volume),
      );
    },
  },
];

/** Where volumes are the only service, `diff all` compares them and not the stores. */
export const diffAllVerb: Verb<VolumeSim> = {
  name: "diff",
  usages: ["all"],
  example: "diff all",
  summary: "compare the data of all clean mirrors of every volume",
  run(sim, words) {
    if (!words.flag("all")) return null;
    words.done();
    return runVerb(operatorVerbs, sim, "verify", [{ key: null, value: "*" }]);
  },
};
