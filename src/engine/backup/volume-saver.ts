/**
 * Saves one volume and its snapshots, each as layers over an earlier snapshot (docs/design/backup.md).
 * The layers of the previous backup are reused, and what has changed since is added as a new one.
 */
import { freeBuffer } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { callAdminPort } from "../calls/admin-client.ts";
import { isCloningSnapshot } from "../csi/snapshots.ts";
import { changeTokenOf, isContentToken } from "../volume/layers/descent.ts";
import { isBackupSnapshot } from "../volume/layers/identity.ts";
import { chainOf, readySnapshots, treeOf } from "../volume/layers/tree.ts";
import type { Snapshot } from "../wire/volume-layers.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { type Extent, encodeExtents, WINDOW_BYTES } from "./extents.ts";
import {
  type ByteRange,
  type LiveSnapshot,
  pagesOfChanges,
  rangesOf,
  readRanges,
} from "./live-snapshot.ts";
import { changedExtents, differingWindows, readSavedImage } from "./merged-layers.ts";
import type { FullBackupCheck } from "./recheck.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId } from "./repository/keys.ts";
import { entriesOfLists, writeBlobList } from "./repository/lists.ts";
import {
  allLayersOf,
  layersBetween,
  type SavedLayers,
  type SavedSnapshot,
  type SavedVolume,
} from "./repository/manifest.ts";
import { damageOrRethrow } from "./repository/repository.ts";

/** With this many layers of its own, a volume or a snapshot starts over, since a restore reads them all at once. */
const LAYERS_MAX = 32;
const CHANGED_RANGES_MAX = 250_000;
/** Changes are gathered into blobs of about this size. */
const CHANGES_BLOB_BYTES = 128 * 1_024;

type Saving = {
  readonly blobs: BlobStore;
  readonly map: VolumeMap;
  /** The backup's own snapshot, from which the volume itself is read. */
  readonly head: LiveSnapshot;
  /** The volume in the previous backup. */
  readonly before: SavedVolume | undefined;
  readonly recheck: FullBackupCheck | null;
  logLine(text: string): void;
};

/** Returns the volume's part of a manifest. Throws NOT_FOUND if the backup's own snapshot is lost. */
export async function saveImages(
  saving: Saving,
): Promise<Pick<SavedVolume, "layers" | "base" | "snapshots">> {
  const { map, head, before, logLine } = saving;
  // Only if the volume descends from the previous backup has no recovery changed a snapshot since.
  const mark = before?.mark ?? "";
  const page = isContentToken(mark) ? await pagesOfChanges(head, mark).next() : null;
  const saver = new VolumeSaver(
    page?.value?.isFull === false ? saving : { ...saving, before: undefined },
  );
  for (const snapshot of readySnapshots(map))
    if (isBackupSnapshot(snapshot) || isCloningSnapshot(snapshot.name)) continue;
    else if (!(await saver.addSnapshot(snapshot)))
      logLine(
        `the snapshot ${map.name}:${snapshot.name} was deleted meanwhile, and is not in this backup`,
      );
  const { snapshots } = saver;
  const base = saver.baseOf(treeOf(map).head);
  const layers = [...allLayersOf(snapshots, base?.id), ...(await saver.layersOf(head, base, null))];
  return base === undefined ? { layers } : { layers, base: base.id, snapshots };
}

class VolumeSaver {
  readonly snapshots: SavedSnapshot[] = [];
  private readonly saving: Saving;

  constructor(saving: Saving) {
    this.saving = saving;
  }

  /** Saves a snapshot, or returns false if it is gone. It is read by its name, which another one may have got. */
  async addSnapshot({ id, name, takenMs, sizeBytes, layer }: Snapshot): Promise<boolean> {
    const { head, map } = this.saving;
    const { source } = head;
    const live = { ...head, names: { name: map.name, snapshot: name }, sizeBytes };
    const base = this.baseOf(layer);
    const layers = await this.layersOf(live, base, id).catch((error: unknown) =>
      error instanceof EngineError && error.code === "NOT_FOUND" ? null : Promise.reject(error),
    );
    const { snapshots } = await source.onAny((node) =>
      callAdminPort(node, "GET /volumes/:name/snapshots", source.timeoutMs, { name: map.name }),
    );
    if (layers === null || !snapshots.some(({ mark }) => Number.parseInt(mark, 10) === id))
      return false;
    this.snapshots.push({ id, name, takenMs, sizeBytes, base: base?.id, layers });
    return true;
  }

  /** The saved snapshot to save a layer over: its nearest ancestor, or else the newest one. */
  baseOf(layer: number): Snapshot | undefined {
    const tree = treeOf(this.saving.map);
    const saved = tree.snapshots.filter(({ id }) => this.snapshots.some((each) => each.id === id));
    const ancestors = chainOf(tree, layer).flatMap(({ id }) =>
      saved.filter((each) => each.layer === id),
    );
    return ancestors[0] ?? saved.at(-1);
  }

  /** Returns the layers over `base` of the snapshot with this ID, or with null of the volume. */
  async layersOf(
    live: LiveSnapshot,
    base: Snapshot | undefined,
    id: number | null,
  ): Promise<SavedLayers> {
    const { blobs, recheck } = this.saving;
    const below = allLayersOf(this.snapshots, base?.id);
    const continued = await this.continued(live, base?.id, id);
    if (continued && recheck === null) return continued;
    const read = (own: SavedLayers): AsyncGenerator<Extent> =>
      readSavedImage(blobs, { layers: [...below, ...own] });
    const belowBytes = below.reduce((sum, { bytes }) => sum + bytes, 0);
    const changes = base && (await changesSince(live, changeTokenOf(base), belowBytes));
    const extents = readRanges(live, changes ?? rangesOf(live));
    // If the cluster cannot tell the changes, or they outweigh the base, the data itself is compared.
    const own = changes === null ? changedExtents(read([]), extents) : extents;
    const fresh = [await saveLayer(blobs, own, base === undefined ? 0 : CHANGES_BLOB_BYTES)];
    const { name, snapshot } = live.names;
    if (continued && !Bun.deepEquals(continued, fresh))
      for await (const _ of differingWindows(read(continued), read(fresh)))
        recheck?.foundWrong(id === null ? `volume ${name}` : `snapshot ${name}:${snapshot}`);
    return fresh;
  }

  /**
   * Returns the previous backup's layers, with one more for any changes. It returns null if starting over
   * is better: those layers are incomplete, too many or over another base, or outweigh the largest twice.
   */
  private async continued(
    live: LiveSnapshot,
    base: number | undefined,
    id: number | null,
  ): Promise<SavedLayers | null> {
    const { blobs, before } = this.saving;
    if (before?.mark == null || before.sizeBytes > this.saving.head.sizeBytes) return null;
    const { snapshots = [] } = before;
    const same = snapshots.find((each) => each.id === id);
    // A new snapshot is better told from its base, since a merge makes old blocks look changed.
    if (id !== null && same === undefined && base !== undefined) return null;
    if (layersBetween(snapshots, base, same?.id ?? before.base) === null) return null;
    const all = same === undefined ? before.layers : allLayersOf(snapshots, same.id);
    const layers = all.slice(allLayersOf(snapshots, base).length);
    const largestBytes = Math.max(...all.map(({ bytes }) => bytes));
    const roomBytes = layers.reduce((left, { bytes }) => left - bytes, 2 * largestBytes);
    if (layers.length > LAYERS_MAX || roomBytes < 0 || !(await areIntact(blobs, layers)))
      return null;
    const changes = same === undefined ? await changesSince(live, before.mark, roomBytes) : [];
    if (changes?.length === 0) return layers;
    if (changes === null || layers.length === LAYERS_MAX) return null;
    return [...layers, await saveLayer(blobs, readRanges(live, changes), CHANGES_BLOB_BYTES)];
  }
}

async function areIntact(blobs: BlobStore, layers: SavedLayers): Promise<boolean> {
  const lists = layers.map(({ list }) => list);
  try {
    for await (const entry of entriesOfLists(blobs, lists))
      if (blobs.isMarked(blobs.index.placeAt(entry).pack)) return false;
    return true;
  } catch (error) {
    damageOrRethrow(error);
    return false;
  }
}

/** The ranges that have changed since a change token, or null if they are unknown, too many or too large. */
async function changesSince(
  live: LiveSnapshot,
  mark: string,
  roomBytes: number,
): Promise<ByteRange[] | null> {
  const changes: ByteRange[] = [];
  let leftBytes = roomBytes;
  for await (const { ranges, isFull } of pagesOfChanges(live, mark)) {
    for (const range of ranges) {
      leftBytes -= range.bytes;
      changes.push(range);
    }
    if (isFull || leftBytes <= 0 || changes.length > CHANGED_RANGES_MAX) return null;
  }
  return changes;
}

/** Saves extents as a layer. Each blob ends at the first 1 MiB boundary after it has reached `blobBytes`. */
async function saveLayer(
  blobs: BlobStore,
  extents: AsyncIterable<Extent>,
  blobBytes: number,
): Promise<SavedLayers[number]> {
  const held: Extent[] = [];
  let [bytes, heldBytes] = [0, 0];
  const put = async (): Promise<BlobId> => {
    const blob = encodeExtents(held);
    for (const { data } of held.splice(0)) freeBuffer(data);
    heldBytes = 0;
    const id = await blobs.putContent(blob);
    freeBuffer(blob);
    return id;
  };
  async function* saved(): AsyncGenerator<BlobId> {
    for await (const extent of extents) {
      const last = held.at(-1);
      if (last && windowOf(last) !== windowOf(extent) && heldBytes >= blobBytes) yield await put();
      held.push(extent);
      heldBytes += extent.data.length;
      bytes += extent.data.length;
    }
    if (held.length > 0) yield await put();
  }
  const list = await writeBlobList(blobs, saved());
  return { bytes, list };
}

const windowOf = ({ offset }: Extent): number => Math.floor(offset / WINDOW_BYTES);
