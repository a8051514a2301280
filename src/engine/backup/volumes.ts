/**
 * Saves volumes, each from a snapshot that lasts only as long as the backup. The first layer of a
 * saved volume has all its data, and each later backup adds a layer of the blocks that have changed.
 */

import { freeBuffer } from "../base/bytes.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { mapInOrder } from "../base/in-order.ts";
import { callAdminPort, streamAdmin } from "../calls/admin-client.ts";
import { collectExactly } from "../client/line-stream.ts";
import { isContentToken } from "../volume/layers/descent.ts";
import { backupSnapshotName, isUsersSnapshot } from "../volume/layers/identity.ts";
import { scheduleText } from "../volume/layers/schedule.ts";
import type { ChangedRanges } from "../volume/layers/transfer.ts";
import { treeOf } from "../volume/layers/tree.ts";
import { mayHoldData } from "../volume/stored-map.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { type Extent, encodeExtents, WINDOW_BYTES } from "./extents.ts";
import { differingWindows, readSavedVolume } from "./merged-layers.ts";
import type { BackupProgress, ReportBytes } from "./progress.ts";
import type { FullBackupCheck } from "./recheck.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId } from "./repository/keys.ts";
import { entriesOfLists, writeBlobList } from "./repository/lists.ts";
import type { SavedVolume } from "./repository/manifest.ts";
import { damageOrRethrow } from "./repository/repository.ts";
import type { BackupSource } from "./source.ts";

/** After this many incremental layers, a volume is saved whole again, since a restore reads all layers at once. */
const LAYERS_MAX = 32;
const CHANGED_RANGES_MAX = 250_000;
/** Changes are gathered into blobs of about this size. */
const CHANGES_BLOB_BYTES = 128 * 1_024;
/** The maximum attempts to save a volume whose snapshot keeps getting lost. */
const ATTEMPTS_MAX = 3;
const READS_MAX = 8;

type Range = { readonly offset: number; readonly bytes: number };
type Snapshot = {
  readonly names: { readonly name: string; readonly snapshot: string };
  readonly mark: string;
  readonly sizeBytes: number;
};
type Layers = SavedVolume["layers"];

export type SaveVolumesOptions = {
  /** The volumes in the previous backup of this cluster. */
  readonly previous: readonly SavedVolume[];
  /** Set for a full backup, which reads each volume whole and compares it with its saved layers. */
  readonly recheck: FullBackupCheck | null;
  readonly progress: BackupProgress;
  logLine(text: string): void;
};

/** A volume's snapshot, or why it has none: it has no data yet, or was deleted. */
type Taken = Snapshot | "unused" | "deleted";

/**
 * Snapshots all volumes at nearly one moment, and returns a function that saves them. If the backup
 * fails, the nodes delete the snapshots when its lease on garbage collection ends.
 */
export async function beginVolumeBackup(
  source: BackupSource,
  maps: readonly VolumeMap[],
): Promise<(blobs: BlobStore, options: SaveVolumesOptions) => Promise<SavedVolume[]>> {
  const all: { map: VolumeMap; taken: Taken }[] = [];
  for (const map of maps)
    all.push({
      map,
      taken: mayHoldData(map) ? await take(source, map).catch(about(map)) : "unused",
    });
  return async (blobs, options) => {
    const saved: SavedVolume[] = [];
    for (const { map, taken } of all) {
      const volume = await saveVolume({ source, blobs, options }, map, taken).catch(about(map));
      if (volume !== null) saved.push(volume);
      else
        options.logLine(`the volume ${map.name} was deleted meanwhile, and is not in this backup`);
      const count = treeOf(map).snapshots.filter(isUsersSnapshot).length;
      if (count > 0)
        options.logLine(`snapshots of the volume ${map.name} that no backup has: ${count}`);
    }
    return saved;
  };
}

type Saving = {
  readonly source: BackupSource;
  readonly blobs: BlobStore;
  readonly options: SaveVolumesOptions;
};

/** Saves a volume, or returns null if it was deleted. If its snapshot is lost, it starts over with a new one. */
async function saveVolume(
  { source, blobs, options }: Saving,
  map: VolumeMap,
  first: Taken,
): Promise<SavedVolume | null> {
  const { name, sizeBytes, writeQuorum, answer, claim } = map;
  const settings = {
    name,
    sizeBytes,
    mirrors: map.mirrors.length,
    wantedMirrors: map.plan?.mirrors || undefined,
    writeQuorum,
    answer,
    exclusive: map.exclusive !== undefined,
    snapshotSchedule: map.schedule && scheduleText(map.schedule),
    claim: claim && { name: claim.name, origin: claim.origin, wasNew: claim.isNew },
  };
  const before = options.previous.find((each) => each.name === name);
  for (let taken = first, attempt = 1; taken !== "deleted"; attempt++) {
    if (taken === "unused") return { ...settings, mark: null, layers: [] };
    const snapshot = taken;
    try {
      const saver = new VolumeSaver(source, blobs, snapshot, options.progress(`volume ${name}`));
      const layers = await saver.save(before, options.recheck);
      await source
        .onAny((node) =>
          callAdminPort(
            node,
            "DELETE /volumes/:name/snapshots/:snapshot",
            source.timeoutMs,
            snapshot.names,
          ),
        )
        .catch(() => {});
      return { ...settings, sizeBytes: snapshot.sizeBytes, mark: snapshot.mark, layers };
    } catch (error) {
      if (!hasCode(error, "NOT_FOUND") || attempt === ATTEMPTS_MAX) throw error;
    }
    taken = await take(source, map);
    if (taken !== "deleted") options.logLine(`the volume ${name} is saved from a later snapshot`);
  }
  return null;
}

const hasCode = (error: unknown, code: ErrorCode): boolean =>
  error instanceof EngineError && error.code === code;

const about =
  ({ name }: VolumeMap) =>
  (error: unknown): never => {
    if (!(error instanceof EngineError) || error.code.startsWith("BACKUP_")) throw error;
    const text = `cannot save the volume ${name}: ${error.message}; --skip-volume ${name} leaves it out`;
    throw new EngineError(error.code, text, { cause: error });
  };

function take(source: BackupSource, { name: volume }: VolumeMap): Promise<Snapshot | "deleted"> {
  const { timeoutMs } = source;
  return source.onAny(async (node) => {
    const name = backupSnapshotName(source.holdId, node.id);
    const request = { name: volume, body: { name } };
    const taken = await callAdminPort(
      node,
      "POST /volumes/:name/snapshots",
      timeoutMs,
      request,
    ).catch(async (error: unknown) => {
      if (!hasCode(error, "VOLUME_EXISTS") && !hasCode(error, "NOT_FOUND")) throw error;
      // An earlier attempt has succeeded after all, or the volume or the new snapshot is gone.
      const listing = callAdminPort(node, "GET /volumes/:name/snapshots", timeoutMs, {
        name: volume,
      });
      return await listing.then(
        ({ snapshots }) => snapshots.find((each) => each.name === name),
        (cause: unknown) => (hasCode(cause, "NOT_FOUND") ? null : Promise.reject(cause)),
      );
    });
    if (taken === null) return "deleted";
    if (taken === undefined)
      throw new EngineError("UNAVAILABLE", `${volume}:${name} is not listed`);
    return {
      names: { name: volume, snapshot: name },
      mark: taken.mark,
      sizeBytes: taken.sizeBytes,
    };
  });
}

class VolumeSaver {
  private readonly source: BackupSource;
  private readonly blobs: BlobStore;
  private readonly snapshot: Snapshot;
  private readonly advance: ReportBytes;

  constructor(source: BackupSource, blobs: BlobStore, snapshot: Snapshot, advance: ReportBytes) {
    this.source = source;
    this.blobs = blobs;
    this.snapshot = snapshot;
    this.advance = advance;
  }

  async save(before: SavedVolume | undefined, recheck: FullBackupCheck | null): Promise<Layers> {
    const continued = before && (await this.continued(before));
    if (continued && recheck === null) return continued;
    const whole = [await this.layerOf(this.ranges(), 0)];
    const read = (layers: Layers): ReturnType<typeof readSavedVolume> =>
      readSavedVolume(this.blobs, { layers });
    if (continued)
      for await (const _ of differingWindows(read(continued), read(whole)))
        recheck?.foundWrong(`volume ${this.snapshot.names.name}`);
    return whole;
  }

  private async continued(before: SavedVolume): Promise<Layers | null> {
    const changes = await this.changesSince(before);
    if (changes === null) return null;
    if (changes.length === 0) return before.layers;
    return [...before.layers, await this.layerOf(changes, CHANGES_BLOB_BYTES)];
  }

  /**
   * The ranges changed since the last backup. Returns null if a full save is better: the earlier layers
   * are incomplete, too many or of another history, or the changes outweigh the first layer.
   */
  private async changesSince({ mark, layers, sizeBytes }: SavedVolume): Promise<Range[] | null> {
    const [first, ...later] = layers;
    if (mark === null || !isContentToken(mark)) return null;
    if (first === undefined || layers.length >= LAYERS_MAX) return null;
    if (sizeBytes > this.snapshot.sizeBytes) return null;
    try {
      for await (const entry of entriesOfLists(
        this.blobs,
        layers.map(({ list }) => list),
      ))
        if (this.blobs.isMarked(this.blobs.index.placeAt(entry).pack)) return null;
    } catch (error) {
      damageOrRethrow(error);
      return null;
    }
    let roomBytes = later.reduce((left, { bytes }) => left - bytes, first.bytes);
    const changes: Range[] = [];
    for await (const { ranges, isFull } of this.pages(mark)) {
      for (const range of ranges) {
        roomBytes -= range.bytes;
        changes.push(range);
      }
      if (isFull || roomBytes <= 0 || changes.length > CHANGED_RANGES_MAX) return null;
    }
    return changes;
  }

  private async *ranges(): AsyncGenerator<Range> {
    for await (const { ranges } of this.pages(null)) yield* ranges;
  }

  private async *pages(since: string | null): AsyncGenerator<ChangedRanges> {
    const { source, snapshot } = this;
    for (let offset = 0; offset < snapshot.sizeBytes; this.advance(0)) {
      const request = { ...snapshot.names, query: { offset, since: since ?? undefined } };
      const page = await source.onAny((node) =>
        callAdminPort(
          node,
          "GET /volumes/:name/snapshots/:snapshot/changes",
          source.timeoutMs,
          request,
        ),
      );
      yield page;
      offset = page.next;
    }
  }

  /** Saves volume ranges as a layer. Each blob ends at the first 1 MiB boundary after it has reached `blobBytes`. */
  private async layerOf(
    ranges: Iterable<Range> | AsyncIterable<Range>,
    blobBytes: number,
  ): Promise<Layers[number]> {
    const { source, blobs, snapshot, advance } = this;
    const read = async ({ offset, bytes: length }: Range): Promise<Extent> => {
      const route = "GET /volumes/:name/snapshots/:snapshot/data";
      const request = { ...snapshot.names, query: { offset, length } };
      return {
        offset,
        data: await source.onAny((node) =>
          collectExactly(node, streamAdmin(node, route, source.timeoutMs, request), length),
        ),
      };
    };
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
      for await (const extent of mapInOrder(inWindows(ranges), READS_MAX, read)) {
        const last = held.at(-1);
        if (last && windowOf(last) !== windowOf(extent) && heldBytes >= blobBytes)
          yield await put();
        held.push(extent);
        heldBytes += extent.data.length;
        bytes += extent.data.length;
        advance(extent.data.length);
      }
      if (held.length > 0) yield await put();
    }
    const list = await writeBlobList(blobs, saved());
    return { bytes, list };
  }
}

const windowOf = ({ offset }: Extent): number => Math.floor(offset / WINDOW_BYTES);

async function* inWindows(ranges: Iterable<Range> | AsyncIterable<Range>): AsyncGenerator<Range> {
  for await (const range of ranges)
    for (let offset = range.offset, end = offset + range.bytes; offset < end;) {
      const bytes = Math.min(end - offset, WINDOW_BYTES - (offset % WINDOW_BYTES));
      yield { offset, bytes };
      offset += bytes;
    }
}
