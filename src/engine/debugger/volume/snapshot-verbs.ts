/**
 * The verbs for snapshots: take, list, read, roll back to and delete one, and show a volume's layers.
 */
import { sizeText } from "../../base/text.ts";
import type { Task } from "../../host/task.ts";
import {
  type ScenarioVolume,
  type ScriptedVolumes,
  SETTLE_MS,
  type VolumeSim,
} from "../../sim/volume/scripted.ts";
import {
  deleteSnapshot,
  findSnapshot,
  rollBack,
  type SnapshotRequest,
  takeSnapshot,
} from "../../volume/layers/operator.ts";
import { readSnapshot } from "../../volume/layers/snapshot-disk.ts";
import { layerOf, readySnapshots, treeOf } from "../../volume/layers/tree.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { blocksIn, rangeText } from "../../volume/runs.ts";
import type { Layer } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, DATA, DATA_BLOCKS_MAX } from "../../wire/volume-messages.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { contentText } from "../inspect/decode.ts";
import { withTimeNote } from "../inspect/looking.ts";
import type { Verb } from "../verbs/area.ts";
import { readRangeArgs } from "./io-verbs.ts";

const TRANSACTION_MARK = /\[volume\.(admitted|applied|released)\]$/;
/** `layers` looks at the first 64 MiB. */
const SHOWN_BLOCKS = 16_384;

type Which = { readonly volume: ScenarioVolume; readonly request: Omit<SnapshotRequest, "node"> };

/** A new snapshot without a name is named after the time. */
function named(scenario: ScriptedVolumes, words: VerbArgs, isNew = false): Which {
  const volume = scenario.volume(words.text("volume"));
  const snapshot =
    isNew && words.isEmpty ? `at-${scenario.cluster.world.nowMs}ms` : words.text("snapshot");
  return { volume, request: { name: volume.map.name, snapshot, timeoutMs: SETTLE_MS } };
}

function commandVerb(
  name: string,
  summary: string,
  command: (options: SnapshotRequest) => Task<unknown>,
): Verb<VolumeSim> {
  return {
    name: `snapshot ${name}`,
    usages: ["VOLUME NAME [start]"],
    example: `snapshot ${name} v monday`,
    summary,
    run({ scenario }, words) {
      const { volume, request } = named(scenario, words, command === takeSnapshot);
      const isStarted = words.endsWithStart();
      if (command === rollBack) {
        for (const client of volume.clients.values()) client.giveUp("closed");
        volume.clients.clear();
        volume.history.acceptLoss();
      }
      const label = `snapshot ${name} ${request.name}:${request.snapshot}`;
      const lines = scenario.operate(isStarted, label, (node) => command({ node, ...request }));
      return lines.filter((line) => !TRANSACTION_MARK.test(line));
    },
  };
}

export const snapshotVerbs: readonly Verb<VolumeSim>[] = [
  commandVerb("take", "freeze the layer that is being written, and start a new one", takeSnapshot),
  {
    name: "snapshot read",
    usages: ["VOLUME NAME [at=0] [count=1]"],
    example: "snapshot read v monday count=2",
    summary: "read blocks of a snapshot",
    run({ scenario }, words) {
      const { volume: which, request } = named(scenario, words);
      const range = readRangeArgs(words, which.map, DATA_BLOCKS_MAX);
      words.done();
      const data = new Uint8Array(range.count * BLOCK_BYTES);
      const label = `read ${rangeText(range)} of ${request.snapshot}`;
      function* read(node: VolumeNode): Task<boolean> {
        const [{ id: volume }, { id: snapshot }] = yield* findSnapshot({ node, ...request });
        return yield* readSnapshot(node, { volume, snapshot, range }, data, 0);
      }
      return scenario.operate(false, label, read, (isRead) => [
        `${label}: ${isRead ? contentText(data) : "EIO"}`,
      ]);
    },
  },
  {
    name: "snapshot list",
    usages: ["VOLUME"],
    example: "snapshot list v",
    summary: "list the snapshots of a volume, oldest first",
    isReading: true,
    run({ scenario }, words) {
      const map = scenario.mapOf(scenario.volume(words.text("volume")));
      const lines = readySnapshots(map).map(
        ({ name, sizeBytes }) => `${map.name}:${name}, ${sizeText(sizeBytes)}`,
      );
      return lines.length === 0 ? [`${map.name} has no snapshots`] : lines;
    },
  },
  commandVerb("rollback", "disconnect the clients, and put the volume back", rollBack),
  commandVerb("delete", "delete a snapshot; the owner then merges its layer", deleteSnapshot),
  {
    name: "layers",
    usages: ["[VOLUME]"],
    example: "layers v",
    summary: "list the layers of a volume, newest first, with the blocks of data that each holds",
    run({ scenario }, words) {
      const volume = scenario.volume(words.optional("volume"));
      words.done();
      const { state, views } = scenario.ownerOf(volume);
      const tree = treeOf(state.map);
      const range = { first: 0, count: Math.min(SHOWN_BLOCKS, state.map.sizeBytes / BLOCK_BYTES) };
      const nameOf = ({ id }: Layer): string =>
        id === tree.head
          ? state.map.name
          : (tree.snapshots.find(({ layer }) => layer === id)?.name ?? `layer ${id}`);
      const lineOf = (layer: Layer): string => {
        const pieces = scenario.cluster.finish(state.host.self, SETTLE_MS, () =>
          views.locate([layer], range),
        );
        const blocks = blocksIn((pieces ?? []).filter(({ kind }) => kind === DATA));
        const parent = layerOf(tree, layer.parent);
        return `${nameOf(layer)}: ${blocks * BLOCK_BYTES} bytes in area ${layer.area}${parent === undefined ? "" : `, on top of ${nameOf(parent)}`}`;
      };
      return withTimeNote(scenario.cluster.world, () => tree.layers.toReversed().map(lineOf));
    },
  },
];
