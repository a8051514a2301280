/**
 * The manifest of one backup (docs/design/backup.md). It is written last, so a backup exists exactly
 * when its manifest does. Keys and secrets are in hex.
 */
import type { BlobList } from "./lists.ts";

/** The folder of the manifests. */
export const MANIFESTS_DIR = "backups/";

export type SavedClaim = {
  readonly name: string | null;
  readonly origin: string | null;
  /** Whether the volume was new some time before its data was saved. */
  readonly wasNew: boolean;
};

export type SavedLayers = readonly { readonly bytes: number; readonly list: BlobList }[];

/** What a snapshot or a volume shows, as layers over an earlier snapshot of that volume. */
export type SavedImage = {
  readonly sizeBytes: number;
  /** The ID of that snapshot. Without one, the layers have all the data. */
  readonly base?: number | undefined;
  readonly layers: SavedLayers;
};

export type SavedSnapshot = SavedImage & {
  readonly id: number;
  readonly name: string;
  readonly takenMs: number;
};

export type SavedVolume = {
  readonly name: string;
  readonly sizeBytes: number;
  readonly mirrors: number;
  /** How many mirrors the volume wanted. It is unset if its operator had not said. */
  readonly wantedMirrors?: number | undefined;
  readonly writeQuorum: number;
  readonly answer: string;
  readonly exclusive: boolean;
  /** The volume's snapshot schedule as `EVERY:KEEP`, if it had one. */
  readonly snapshotSchedule?: string | undefined;
  /** The volume's claim, if it had one. Its assignment is never saved. */
  readonly claim?: SavedClaim | undefined;
  /** Identifies the saved snapshot, from which the next backup requests changes. Null for an unused volume. */
  readonly mark: string | null;
  /** All the layers of the volume's data, beginning with those of its base. */
  readonly layers: SavedLayers;
  /** The ID of the snapshot that the volume was saved over. */
  readonly base?: number | undefined;
  /** The volume's snapshots, oldest first. Backups from before 0.11.0 lack them. */
  readonly snapshots?: readonly SavedSnapshot[] | undefined;
};

export type Manifest = {
  /** When the backup began, in ISO 8601. */
  readonly time: string;
  readonly cluster: string;
  /** The `config.toml` of one node. */
  readonly config: string;
  /** The settings for which other nodes had other values. */
  readonly differing?: readonly string[];
  /** The file of `[merge] witnessPolicy`, in base64. */
  readonly witnessPolicy?: string;
  /** The certificates in the file of `[tls] clientCa`, as PEM. Backups from before 0.9.0 lack them. */
  readonly clientCa?: string | undefined;
  /** Every protection that a member had. Backups from before 0.11.0 lack them. */
  readonly protections?: readonly string[];
  readonly secret: string | null;
  readonly store: {
    readonly version: number;
    readonly keys: number;
    readonly bytes: number;
    readonly list: BlobList;
  };
  readonly objects: {
    readonly buckets: number;
    /** The number of current object versions. */
    readonly count: number;
    /** The total size of all chunks. */
    readonly bytes: number;
    readonly list: BlobList;
    /** The blobs that list each chunk's ID, size and fingerprint. Backups of format 1 lack them. */
    readonly chunks?: BlobList;
  };
  readonly log: {
    readonly origin: string;
    readonly key: string;
    /** The log's signing key. It is absent if neither a reachable node nor an earlier backup had it. */
    readonly seed?: string | undefined;
    /** The newest signed checkpoint, or null before `log init`. */
    readonly checkpoint: string | null;
    /** The signed list of receipt keys. Backups from before 0.7.0 lack it. */
    readonly receiptKeys?: string;
    readonly size: number;
    readonly list: BlobList;
  };
  readonly volumes: readonly SavedVolume[];
  /** The volumes that were left out, on request or because their restore had not finished. */
  readonly skipped: readonly string[];
};

/** The layers from the snapshot `from`, or from nothing, up to the snapshot `to`. Null if `to` does not lie over `from`. */
export function layersBetween(
  snapshots: readonly SavedSnapshot[],
  from: number | undefined,
  to: number | undefined,
): SavedLayers | null {
  if (to === from) return [];
  const top = snapshots.find(({ id }) => id === to);
  return (top && layersBetween(snapshots, from, top.base)?.concat(top.layers)) ?? null;
}

export const allLayersOf = (
  snapshots: readonly SavedSnapshot[],
  id: number | undefined,
): SavedLayers => layersBetween(snapshots, undefined, id) ?? [];

/** A volume's snapshots and then the volume itself, each with only its own layers. */
export function imagesOf({ sizeBytes, base, layers, snapshots = [] }: SavedVolume): SavedImage[] {
  return [
    ...snapshots,
    { sizeBytes, base, layers: layers.slice(allLayersOf(snapshots, base).length) },
  ];
}

/**
 * Earlier releases know no snapshots, and check no format. So a stored manifest also has their layers
 * in a volume of this invalid name, whose blobs those releases keep, and at which their restores fail.
 */
const SNAPSHOTS_VOLUME = "the snapshots in this backup need Cairn 0.11.0";

export function encodeManifest(manifest: Manifest): string {
  const layers = manifest.volumes.flatMap(({ snapshots = [] }) =>
    snapshots.flatMap((each) => each.layers),
  );
  const owner = manifest.volumes.find(({ snapshots }) => snapshots !== undefined);
  if (owner === undefined) return JSON.stringify(manifest);
  const { mirrors, writeQuorum, answer } = owner;
  const holder = { name: SNAPSHOTS_VOLUME, sizeBytes: 0, mirrors, writeQuorum, answer, layers };
  return JSON.stringify({ ...manifest, volumes: [holder, ...manifest.volumes] });
}

export function decodeManifest(json: string): Manifest {
  const stored = JSON.parse(json) as Manifest; // trusted: it was sealed with the repository's key
  return { ...stored, volumes: stored.volumes.filter(({ name }) => name !== SNAPSHOTS_VOLUME) };
}

export const blobListsOf = ({ store, objects, log, volumes }: Manifest): BlobList[] => [
  store.list,
  objects.list,
  objects.chunks ?? [],
  log.list,
  ...volumes.flatMap(imagesOf).flatMap(({ layers }) => layers.map(({ list }) => list)),
];
