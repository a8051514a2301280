/**
 * The merge cores' configuration: roles, settings and keys (docs/configuration.md). It is plain
 * data, read once from config.toml by `node/config/config.ts`, and immutable.
 */
import type { Hash, LogId, NodeId } from "../../base/ids.ts";
import type { Vkey } from "../format/note.ts";
import type { PolicyMember } from "../format/policy.ts";

export type MergeConfig = {
  /** First 8 bytes of SHA-256(origin). */
  readonly log: LogId;
  readonly origin: string;
  /** Name of the log in commands: `main`, later `objects`. */
  readonly logName: string;
  /** Folder of the hand-over files, relative to the node's folder: `merge`, or `merge/<log name>`. */
  readonly folder: string;
  readonly self: NodeId;
  readonly epoch: number;
  /**
   * A unique name for this run of the node's daemon, or null if none is running. The signer's gate
   * stays open for one run, and a storage role names its disk after the run that first wrote to it.
   */
  readonly boot: string | null;
  readonly primary: NodeId;
  /** Sorted by name, as are the next two. */
  readonly secondaries: readonly NodeId[];
  readonly storages: readonly NodeId[];
  readonly frontends: readonly NodeId[];
  /** k: how many secondaries must verify a size before it is signed. */
  readonly backupquorum: number;
  /** How many storage nodes must have an entry on disk before its receipt is sent. */
  readonly storagequorum: number;
  /** Only in a daemon's core: the members that answer in other zones than this node's. */
  readonly elsewhere?: readonly NodeId[];
  readonly promiseMs: number;
  readonly intervalMs: number;
  readonly cosign: "prefer" | "require";
  readonly cosignWaitMs: number;
  readonly storageKeepMs: number;
  /** Only in simulated worlds, whose adds are short: it replaces `LARGE_COUNT`. */
  readonly largeCount?: number;
  /** Whether a secondary promotes itself when the primary is down. */
  readonly failover?: "off" | "auto";
  /** Only for a run of dist, on a node with `[merge] witnessPolicy`. */
  readonly witnessPolicy?: WitnessPolicy;
  /** Ed25519 public keys, 32 bytes: the log's, and by node the cosigner's and the receipt signer's. */
  readonly logPublicKey: Uint8Array;
  readonly cosignerKeys: Readonly<Record<string, Uint8Array>>;
  readonly receiptKeys: Readonly<Record<string, Uint8Array>>;
  /** Ed25519 seeds, 32 bytes, of this node only; the log's is null except on the primary. */
  readonly logSeed: Uint8Array | null;
  readonly cosignerSeed: Uint8Array;
  readonly receiptSeed: Uint8Array;
};

/** From this many entries on, the work on each costs more than their messages and commits. */
export const LARGE_COUNT = 64;

export const isLarge = ({ largeCount = LARGE_COUNT }: MergeConfig, count: number): boolean =>
  count >= largeCount;

export type Witness = {
  /** As in the policy. */
  readonly name: string;
  readonly vkey: Vkey;
  /** Its submission prefix, without a final slash. */
  readonly url: string;
  /** Where the core sends its requests. No member can have this name. */
  readonly peer: NodeId;
};

export type WitnessPolicy = {
  /** Those that have a URL. */
  readonly witnesses: readonly Witness[];
  readonly quorum: PolicyMember | null;
  /** Why the policy cannot be used. */
  readonly problem: string | null;
};

/** A head as the register and the guard records hold it. `note` is the signed checkpoint. */
export type Head = {
  readonly epoch: number;
  readonly size: number;
  readonly root: Hash;
  readonly note: Uint8Array;
  readonly timeMs: number;
};

/** The line of JSON that a step prints. Counts are in entries. */
export type StepResult = {
  readonly step: "fetch" | "queue" | "backup" | "dist" | "init" | "promote";
  readonly log: string;
  /** The storage node or secondary that the step worked with, if it has one. */
  readonly target?: string;
  /** Whether a file that another step reads has changed. */
  readonly changed: boolean;
  /** Numbers worth showing, by name: `fetched`, `sequenced`, `repeats`, `size`, `position`, `signed`, … */
  readonly counts: Readonly<Record<string, number>>;
  /** Readable lines: what is waiting and for whom, and warnings. */
  readonly notes: readonly string[];
  /** Set where the step failed: the process ends with this code's exit status. */
  readonly error?: { readonly code: string; readonly detail: string };
};

/** A request to the storage role from its own node's HTTP server, not from the wire. */
export type AddRequest = {
  readonly kind: "add";
  /** C2SP bundle of the entries as submitted. */
  readonly bundle: Uint8Array;
  /** Defaults to one line per entry. */
  readonly receipts?: ReceiptForm;
  /** The entries' leaf hashes, if the server has computed them. */
  readonly hashes?: Uint8Array;
  /** Whether the server prints the receipts itself if that takes long. */
  readonly canPrint?: boolean;
};
/**
 * One self-contained line per entry, or one line per signed batch with the hashes from which each
 * entry's path can be derived.
 */
export type ReceiptForm = "entry" | "batch";
/** One receipt batch signs up to 256 entries; `lines` is the receipts in the form asked for, each with LF, in the order submitted. */
export type AddAnswer = {
  readonly kind: "added";
  readonly lines: Uint8Array;
  readonly hashes: Uint8Array;
  /** In place of the lines, the entries' sequence numbers, for `printReceipts`. */
  readonly unprinted?: Float64Array;
};

/** Reports the free disk space. Below 5% or 1 GiB, the storage role accepts no more entries. */
export type SpaceRequest = { readonly kind: "space"; readonly low: boolean };
