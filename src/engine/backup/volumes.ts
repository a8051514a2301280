/**
 * Saves volumes, each from a snapshot that lasts only as long as the backup, and with its own snapshots.
 */

import { EngineError, type ErrorCode } from "../base/errors.ts";
import { callAdminPort } from "../calls/admin-client.ts";
import { backupSnapshotName } from "../volume/layers/identity.ts";
import { scheduleText } from "../volume/layers/schedule.ts";
import { mayHoldData } from "../volume/stored-map.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import type { BackupProgress } from "./progress.ts";
import type { FullBackupCheck } from "./recheck.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { SavedVolume } from "./repository/manifest.ts";
import type { BackupSource } from "./source.ts";
import { saveImages } from "./volume-saver.ts";

/** The maximum attempts to save a volume whose snapshot keeps getting lost. */
const ATTEMPTS_MAX = 3;

type Snapshot = {
  readonly names: { readonly name: string; readonly snapshot: string };
  readonly mark: string;
  readonly sizeBytes: number;
};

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
      const head = { ...snapshot, source, advance: options.progress(`volume ${name}`) };
      const images = await saveImages({ ...options, blobs, map, head, before });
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
      return { ...settings, sizeBytes: snapshot.sizeBytes, mark: snapshot.mark, ...images };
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
