/**
 * The verbs for snapshots: take, read, roll back to and delete one, and show a volume's layers.
 */
import type { Task } from "../../host/task.ts";
import {
  type Asking,
  deleteSnapshot,
  findSnapshot,
  rollBack,
  takeSnapshot,
} from "../../volume/layers/operator.ts";
import { readSnapshot } from "../../volume/layers/snapshot-disk.ts";
import { layerOf, treeOf } from "../../volume/layers/tree.ts";
import { blocksIn, rangeText } from "../../volume/runs.ts";
import type { Layer } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, DATA, DATA_BLOCKS_MAX } from "../../wire/volume-messages.ts";
import type { Verb } from "../story/area.ts";
import type { Words } from "../story/words.ts";
import { contentText, rangeOf } from "./io-verbs.ts";
import { SETTLE_MS, type StoryVolume, type VolumeScene, type VolumeStory } from "./story.ts";

const TRANSACTION_MARK = /\[volume\.(admitted|applied|released)\]$/;
/** `layers` looks at the first 64 MiB. */
const SHOWN_BLOCKS = 16_384;

function named(story: VolumeStory, words: Words): { volume: StoryVolume; snapshot: string } {
  return { volume: story.volume(words.text("volume")), snapshot: words.text("snapshot") };
}

function asked(
  { cluster }: VolumeStory,
  { volume, snapshot }: ReturnType<typeof named>,
  task: (asking: Asking) => Task<string>,
): string[] {
  const asking = { name: volume.map.name, snapshot, timeoutMs: SETTLE_MS };
  return [cluster.finish(cluster.awakeNode(), 2 * SETTLE_MS, (node) => task({ node, ...asking }))];
}

function commandVerb(
  name: string,
  summary: string,
  command: (asking: Asking) => Task<unknown>,
): Verb<VolumeScene> {
  return {
    name: `snapshot ${name}`,
    forms: ["VOLUME NAME"],
    example: `snapshot ${name} v monday`,
    summary,
    run({ story }, words) {
      const which = named(story, words);
      words.done();
      const lines = story.shown(() => {
        if (command === rollBack) {
          for (const client of which.volume.clients.values()) client.giveUp("closed");
          which.volume.clients.clear();
          which.volume.history.acceptLoss();
        }
        return asked(story, which, function* (asking) {
          yield* command(asking);
          return `snapshot ${name} ${asking.name}:${asking.snapshot}: ok`;
        });
      });
      return lines.filter((line) => !TRANSACTION_MARK.test(line));
    },
  };
}

export const snapshotVerbs: readonly Verb<VolumeScene>[] = [
  commandVerb("take", "freeze the layer that is being written, and start a new one", takeSnapshot),
  {
    name: "snapshot read",
    forms: ["VOLUME NAME [at=0] [count=1]"],
    example: "snapshot read v monday count=2",
    summary: "read blocks of a snapshot",
    run({ story }, words) {
      const which = named(story, words);
      const range = rangeOf(words, which.volume.map, DATA_BLOCKS_MAX);
      words.done();
      const data = new Uint8Array(range.count * BLOCK_BYTES);
      return story.shown(() =>
        asked(story, which, function* (asking) {
          const [{ id: volume }, { id: snapshot }] = yield* findSnapshot(asking);
          const isRead = yield* readSnapshot(asking.node, { volume, snapshot, range }, data, 0);
          return `read ${rangeText(range)} of ${asking.snapshot}: ${isRead ? contentText(data) : "EIO"}`;
        }),
      );
    },
  },
  commandVerb("rollback", "disconnect the clients, and put the volume back", rollBack),
  commandVerb("delete", "delete a snapshot; the owner then merges its layer", deleteSnapshot),
  {
    name: "layers",
    forms: ["[VOLUME]"],
    example: "layers v",
    summary: "list the layers of a volume, newest first, with the blocks of data that each holds",
    run({ story }, words) {
      const volume = story.volume(words.optional("volume"));
      words.done();
      const { state, views } = story.ownerOf(volume);
      const tree = treeOf(state.map);
      const range = { first: 0, count: Math.min(SHOWN_BLOCKS, state.map.sizeBytes / BLOCK_BYTES) };
      const nameOf = ({ id }: Layer): string =>
        id === tree.head
          ? state.map.name
          : (tree.snapshots.find(({ layer }) => layer === id)?.name ?? `layer ${id}`);
      return tree.layers.toReversed().map((layer) => {
        const pieces = story.cluster.finish(state.host.self, SETTLE_MS, () =>
          views.locate([layer], range),
        );
        const blocks = blocksIn((pieces ?? []).filter(({ kind }) => kind === DATA));
        const parent = layerOf(tree, layer.parent);
        return `${nameOf(layer)}: ${blocks * BLOCK_BYTES} bytes in area ${layer.area}${parent === undefined ? "" : `, on top of ${nameOf(parent)}`}`;
      });
    },
  },
];
