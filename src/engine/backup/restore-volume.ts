/**
 * Restores a saved volume into a running cluster, as a new one. Its layers are merged a window at a
 * time, so each block is written once, and blocks of zeros not at all.
 */

import { equalBytes, letGo } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { inLanes } from "../base/in-order.ts";
import { askInTurn } from "../client/ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "../client/cluster.ts";
import { VolumeClient } from "../client/volume.ts";
import { streamNode } from "../node/http/ask-node.ts";
import { defaultQuorum } from "../volume/map.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";
import { decodeExtents, type Extent, WINDOW_BYTES } from "./extents.ts";
import type { Progress } from "./progress.ts";
import type { Blobs } from "./repository/blobs.ts";
import { type BlobList, readList } from "./repository/lists.ts";
import type { SavedVolume } from "./repository/manifest.ts";
import { PASSING } from "./source.ts";

const WRITES_MAX = 8;
const ZEROS = new Uint8Array(BLOCK_BYTES);

export type Destination = {
  readonly cluster: ClientCluster;
  readonly timeoutMs: number;
  readonly progress: Progress;
  note(text: string): void;
};

/** Throws VOLUME_EXISTS. If it fails later, it deletes the new volume. */
export async function restoreVolume(
  blobs: Blobs,
  saved: SavedVolume,
  into: Destination & { readonly reuseName?: boolean },
): Promise<void> {
  const { name, sizeBytes, answer, exclusive } = saved;
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  const { members } = await client.ask("GET /status", {});
  const mirrors = Math.min(saved.mirrors, members.length);
  const isDefault = saved.writeQuorum === defaultQuorum(saved.mirrors);
  const writeQuorum = isDefault ? defaultQuorum(mirrors) : Math.min(saved.writeQuorum, mirrors);
  await client.ask("POST /volumes", {
    body: { name, sizeBytes, mirrors, writeQuorum, answer, reuseName: into.reuseName },
  });
  if (mirrors < saved.mirrors)
    into.note(
      `the volume ${name} had ${saved.mirrors} mirrors, and has ${mirrors} in this smaller cluster`,
    );
  try {
    await fill(blobs, saved, into);
    if (exclusive) await client.ask("POST /volumes/:name/set", { name, body: { exclusive } });
  } catch (error) {
    await client
      .ask("DELETE /volumes/:name", { name })
      .catch(() => into.note(`the volume ${name} is incomplete: delete it`));
    throw error;
  }
}

async function fill(
  blobs: Blobs,
  saved: SavedVolume,
  { cluster, timeoutMs, progress }: Destination,
): Promise<void> {
  const advance = progress(`volume ${saved.name}`);
  let usual: ClientNode | null = null;
  await inLanes(dataOf(blobs, saved), WRITES_MAX, async ({ offset, data }) => {
    const asked = { name: saved.name, query: { offset }, body: data };
    const ask = async (node: ClientNode): Promise<void> => {
      for await (const _ of streamNode(node, "PUT /volumes/:name/data", timeoutMs, asked));
      usual = node;
    };
    const askAny = () => askInTurn(cluster, { timeoutMs, ask, tryNext: PASSING });
    await (usual === null
      ? askAny()
      : ask(usual).catch((error) =>
          error instanceof EngineError ? askAny() : Promise.reject(error),
        ));
    advance(data.length);
    letGo(data);
  });
}

/** The blocks that are not zeros, in order. */
async function* dataOf(blobs: Blobs, { layers }: SavedVolume): AsyncGenerator<Extent> {
  async function* extentsOf(list: BlobList): AsyncGenerator<Extent> {
    for await (const blob of blobs.read(readList(blobs, list), list === layers[0]?.list ? 4 : 1)) {
      yield* decodeExtents(blob);
      letGo(blob);
    }
  }
  const readers = [];
  for (const { list } of layers) {
    const extents = extentsOf(list);
    readers.push({ extents, next: await extents.next() });
  }
  const window = new Uint8Array(WINDOW_BYTES);
  for (;;) {
    const first = Math.min(
      ...readers.map(({ next }) => (next.done ? Number.POSITIVE_INFINITY : next.value.offset)),
    );
    if (!Number.isFinite(first)) return;
    const start = first - (first % WINDOW_BYTES);
    window.fill(0);
    for (const reader of readers)
      for (
        ;
        !reader.next.done && reader.next.value.offset < start + WINDOW_BYTES;
        reader.next = await reader.extents.next()
      )
        window.set(reader.next.value.data, reader.next.value.offset - start);
    for (let [from, to] = [0, 0]; to <= WINDOW_BYTES; to += BLOCK_BYTES) {
      if (to < WINDOW_BYTES && !equalBytes(window.subarray(to, to + BLOCK_BYTES), ZEROS)) continue;
      if (to > from) yield { offset: start + from, data: window.slice(from, to) };
      from = to + BLOCK_BYTES;
    }
  }
}
