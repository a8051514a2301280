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
  /** The whole volume, and then the changes that each later backup found. */
  readonly layers: readonly { readonly bytes: number; readonly list: BlobList }[];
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

export const blobListsOf = ({ store, objects, log, volumes }: Manifest): BlobList[] => [
  store.list,
  objects.list,
  objects.chunks ?? [],
  log.list,
  ...volumes.flatMap(({ layers }) => layers.map(({ list }) => list)),
];
