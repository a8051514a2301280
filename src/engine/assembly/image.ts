/**
 * An image: the state of a cluster at rest, from which the simulator builds a world
 * (docs/design/simulator.md). It has no private key, token or address. Its rows and files never
 * change, and are read when they are needed.
 */
import { resolve } from "node:path";
import type { Db } from "../base/effects.ts";
import type { ErrorCode } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import type { PaxosMember } from "../paxos/cluster/cluster-map.ts";
import type { S3Settings } from "../s3/chunks/deps.ts";
import type { RankedRows } from "../store/ranked.ts";
import type { VolumeLimits } from "../volume/host.ts";

/** The key that identifies the disk which holds the node's own directory. */
export const OWN_DISK_KEY = "";

/** Identifies a data disk by its absolute path, which a capture leaves out. */
export const diskKeyOf = (dir: string): string => Bun.hash.crc32(resolve("/", dir)).toString(16);

export type ImageFile = {
  readonly size: number;
  /** The key of the disk that holds the file, if the image knows that. */
  readonly disk?: string | undefined;
  /** Fills `into` with the bytes from `at` on, which lie inside the file. A hole reads as zeros. */
  read(at: number, into: Uint8Array): void;
  /** The ranges `[from, to)` that are not holes, in order. */
  dataRanges(): readonly (readonly [from: number, to: number])[];
};

/** What a node's `config.toml` says. Two nodes may differ, if one has missed a change. */
export type ImageSettings = {
  /** The cluster's ID, 32 bytes long. */
  readonly clusterId: Uint8Array;
  /** Every member that the node knows, sorted by name. */
  readonly memberIds: readonly NodeId[];
  /** The cluster's initial voters. Later membership is in the store's cluster map. */
  readonly founders: readonly PaxosMember[];
  /** The log's roles, quorums and public keys. */
  readonly merge: Omit<MergeConfig, "boot" | "logSeed" | "cosignerSeed" | "receiptSeed">;
  readonly s3: S3Settings;
  readonly volumes: Pick<
    VolumeLimits,
    "resyncBytesPerSecond" | "spreadBytesPerSecond" | "replaceMs"
  >;
  readonly syncMode: "full" | "delta";
  /** The client ports that the node does not open. A capture of format 1 does not record them. */
  readonly closedPorts?: readonly ClientPort[];
};

export const CLIENT_PORTS = ["s3", "nbd"] as const;
export type ClientPort = (typeof CLIENT_PORTS)[number];

const NO_SEED = new Uint8Array(0);

/** A merge config without private keys, which is enough to read and write the merge's rows and files. */
export const withoutPrivateKeys = (merge: ImageSettings["merge"]): MergeConfig => ({
  ...merge,
  boot: null,
  logSeed: null,
  cosignerSeed: NO_SEED,
  receiptSeed: NO_SEED,
});

export const DISK_STATES = [
  "ok",
  "full",
  "emptying",
  "empty",
  "missing",
  "foreign",
  "failed",
  "stalled",
] as const;

export type ImageDisk = {
  /** The disk's directory. `chunks` and `volumes` are the node's own folders; other disks take both kinds of data. */
  readonly dir: string;
  readonly state: (typeof DISK_STATES)[number];
  /** Whether this is a disk of its own, not a plain folder in the node's directory. */
  readonly isSeparate: boolean;
  /** A hash of the disk's path (`diskKeyOf`). A capture of release 0.5.0 lacks it. */
  readonly key?: string | undefined;
};

/** Facts about a node's environment, beyond its rows and files. An absent fact is unknown. */
export type NodeSetup = {
  startedFrom?: "peers" | "single" | "directory" | undefined;
  /** The error with which the node's next start would fail, or null. */
  startRefusal?: ErrorCode | null | undefined;
  /** What would keep the node from becoming the log's primary, other than a missing key or policy, or null. */
  takeoverRefusal?: ErrorCode | null | undefined;
  hasWitnessPolicy?: boolean | undefined;
  /** Where the node's witness policy comes from when it starts on an empty directory. */
  policySource?: "kept" | "from-member" | "none" | undefined;
};

export type NodeImage = {
  readonly id: NodeId;
  readonly settings: ImageSettings;
  /** The node was running when the image was taken, so a world starts it at once. */
  readonly wasRunning: boolean;
  /** The node's store is marked as a backup. */
  readonly isBackup: boolean;
  /** The node's store lacks rows that were damaged. */
  readonly lacksDamagedRows: boolean;
  /** The node holds the log's key, so it may become the primary. */
  readonly hasLogKey: boolean;
  /** When the node stopped, or when the image was taken, in milliseconds since 1970. */
  readonly timeMs: number;
  readonly dbs: Readonly<Record<Db, RankedRows>>;
  /**
   * The files by their paths in the node's directory, such as `merge/sth`. `volumes/` and `chunks/`
   * combine the files of all its disks.
   */
  readonly files: ReadonlyMap<string, ImageFile>;
  /** The node's data disks. The list is empty if all its data is on the disk of its directory. */
  readonly disks: readonly ImageDisk[];
  /** Each disk's free space, by disk key. Empty exactly if the image does not say which disk holds each file. */
  readonly freeBytes: ReadonlyMap<string, number>;
  readonly setup: Readonly<NodeSetup>;
  /** The running members to which the node could not open a link. */
  readonly unreached: readonly string[];
  /** The lines of the node's event log, oldest first, if the source has them. */
  readonly events: readonly string[];
  /** Sentences for the user about what the image lacks, such as a disk that is not mounted. */
  readonly notes: readonly string[];
  /** The subset of `notes` that makes the simulated node differ from the real one. */
  readonly gaps: readonly string[];
};

/** The images of a cluster's nodes. A member without one is down. Disposing closes the underlying files. */
export type ClusterImage = Disposable & {
  readonly nodes: readonly NodeImage[];
  /** Summaries of what `status` and `doctor` found. Null for a capture of format 1, which lacks them. */
  readonly findings: readonly string[] | null;
  /** The subset of `findings` that only `doctor` reports, and that affect no service. */
  readonly advice: readonly string[];
  /** Whether `status` named a slow disk, link or node. */
  readonly hasSlowPart?: boolean;
  /** Whether log entries, chunks and blocks are placeholders for the real data, as in a capture. */
  readonly isMasked: boolean;
};
