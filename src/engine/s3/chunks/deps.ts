/**
 * The dependencies of the S3 data path: the common host, and a few of its own. `node/s3/deps.ts`
 * provides the real ones, and `sim/s3/node.ts` the simulated ones. Nothing in this folder does I/O in
 * any other way.
 */

import type { WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Wait } from "../../base/waits.ts";
import type { Topology } from "../../base/zones.ts";
import type { DataDisk } from "../../host/disks.ts";
import { type Host, sleep } from "../../host/host.ts";
import type { CursorStore } from "../../host/saved-cursor.ts";
import { SCRUB_PERIOD_MS } from "../../host/scrub-schedule.ts";
import type { Future, Task } from "../../host/task.ts";
import type { TransferQueue } from "../../host/transfer-queue.ts";
import type { RequestSink } from "../../requests/line.ts";
import type { Space } from "../../store/os/file-system.ts";
import { type Answer, refusalError } from "../../wire/messages.ts";
import type { S3Command } from "../metadata/commands.ts";
import { type CommandTimes, encodeDated } from "../metadata/dated.ts";
import type { Layout } from "../metadata/layout.ts";
import { nextRowKey, type S3Row, type S3Rows } from "../metadata/rows.ts";
import type { ChunkId } from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import type { BlockPool } from "./transfer/block-pool.ts";
import type { StoreSpeeds } from "./transfer/store-paces.ts";

export type S3Settings = {
  /** Which nodes serve S3. With `slaves-only`, the leader serves no requests and is given no new chunks. */
  readonly gateway: "all" | "slaves-only";
  /** Garbage is kept this long, so that downloads in progress can finish. */
  readonly gcGraceMs: number;
  /** The chunks of a node that is unreachable this long are copied to other nodes. */
  readonly goneAfterMs: number;
  /** A multipart upload that gets no part for this long is aborted. */
  readonly uploadExpiryMs: number;
  /** An object of up to this size travels in its metadata commit, and every member stores it. */
  readonly inlineBytes: number;
  /** The rate at which a node takes over or converts its share of existing chunks. 0: it does neither. */
  readonly rebalanceBytesPerSecond: number;
  /** A node begins to read all its chunks this often. */
  readonly scrubPeriodMs: number;
  /** The most changes that a bucket's feed keeps for a subscriber that is behind. */
  readonly changesKept: number;
  readonly blockBytes: number; // the data in each block of a chunk but the last
};

export const DEFAULT_SETTINGS: S3Settings = {
  gateway: "all",
  gcGraceMs: 3_600_000,
  goneAfterMs: 600_000,
  uploadExpiryMs: 7 * 86_400_000,
  inlineBytes: 4_096,
  rebalanceBytesPerSecond: 16 * 1_024 * 1_024,
  scrubPeriodMs: SCRUB_PERIOD_MS,
  changesKept: 1_000_000,
  blockBytes: 256 * 1_024,
};

export const SMALL_CHUNK_BYTES = 64 * 1_024;

/** The local database that stores small chunks as rows, keyed by chunk ID. */
export type SmallChunkDb = {
  /** The largest chunk that is stored as a row. It must also fit one block. */
  readonly bytesMax: number;
  /** Reads a small chunk's row. Returns undefined if it is missing or damaged. */
  get(key: Uint8Array): Uint8Array | undefined;
  keys(from: Uint8Array, countMax: number): readonly Uint8Array[];
  /** Resolves when the batch is durable, or with false if the disk is full. */
  commit(batch: WriteBatch): Future<boolean>;
  /** The space that deleted rows have left inside the database's file, and that the store holds without using it. */
  slackBytes(): number;
};

/** A disk that holds chunks. `seenId` is the ID in its marker file. */
export type ChunkDiskInfo = Pick<DataDisk, "name" | "isApart" | "isEmptying"> & {
  readonly seenId?: string | null;
};

/** Posts a body to a webhook. The future gets null if the webhook has taken it, and otherwise the reason. */
export type Webhook = (body: string) => Future<string | null>;

/** The data path's dependencies. `files` is on the small chunks' disk, and `call` also reaches the local store. */
export type S3Deps = Host & {
  readonly settings: S3Settings;
  readonly small: SmallChunkDb;
  readonly notes: CursorStore;
  /** The webhooks of this node's settings, by name. */
  readonly webhooks: ReadonlyMap<string, Webhook>;
  /** Takes the lines about what a lifecycle rule removes. */
  readonly requests?: RequestSink | undefined;
  /** Runs `work` on this node's replica of the S3 metadata. Throws NOT_READY during a store sync. */
  read<T>(work: (rows: S3Rows) => T): T;
  /** The total number of metadata rows read so far, for metrics. The simulator does not count them. */
  readonly rowReadCount?: number;
  /** The space of each file system that takes new chunk files. */
  chunkSpaces(): readonly Space[];
  /** The disks that are in use for chunks. */
  chunkDisks(): readonly ChunkDiskInfo[];
  /** A counter from 0, which rises when a disk for chunks comes, goes or begins to be emptied. */
  diskChanges(): number;
  leader(): NodeId | null;
  /** The members that are being removed. */
  leaving(): readonly NodeId[];
  /** The version that last changed the members, or the disk of one. */
  mapVersion(): number;
  places(): Topology;
  /** Whether this node's gateway listens and is ready. */
  isGateOpen(): boolean;
  /** Opens or closes the gateway's port. */
  setServing(isServing: boolean): Future<void>;
};

/**
 * Sends a command to the leader, once. It returns when this node's replica holds the result.
 * Throws PAXOS_NO_QUORUM if nothing happened, and PAXOS_OUTCOME_UNKNOWN if nobody can tell.
 */
export function* commit(
  deps: S3Deps,
  command: S3Command,
  dating: CommandTimes | null = null,
): Task<CommitResult> {
  const answer = yield* deps.ask({ kind: "table.command", body: encodeDated(command, dating) });
  if (answer.kind === "table.done") return answer;
  throw unexpected(answer);
}

/** Waits until this replica has all that the leader committed, or only `minVersion` if `local`. */
export function* readBarrier(deps: S3Deps, local = false, minVersion = 0): Task<void> {
  const answer = yield* deps.ask({ kind: "table.read", local, minVersion });
  if (answer.kind !== "table.version") throw unexpected(answer);
}

export type Consistency = "local" | "linearizable";

/** Waits until this replica is fresh enough for an S3 request. */
export function* awaitFreshness(
  deps: S3Deps,
  request: { readonly isRead: boolean; readonly mode: Consistency; readonly minVersion: number },
): Task {
  // A write is never admitted on older metadata, which could lack a Deny of the policy.
  const isLocal = request.isRead && request.mode === "local";
  if (!isLocal || request.minVersion > 0) yield* readBarrier(deps, isLocal, request.minVersion);
}

const unexpected = (answer: Answer): EngineError =>
  answer.kind === "refused"
    ? refusalError(answer)
    : new EngineError("FAILED", `unexpected answer ${answer.kind}`);

/** Rows read in one turn of the event loop by a background scan. */
export const PAGE_ROWS = 256;

/** Scans all rows with a prefix, a page at a time, and lets other work run between pages. */
export function* scanPages(
  deps: S3Deps,
  prefix: Uint8Array,
  work: (page: readonly S3Row[]) => Task<void>,
  first: Uint8Array = prefix,
): Task<void> {
  for (let from = first; ;) {
    const page = deps.read((rows) => rows.page(prefix, from, PAGE_ROWS));
    yield* work(page);
    const last = page[PAGE_ROWS - 1];
    if (last === undefined) return;
    from = nextRowKey(last.key);
    yield* sleep(deps, 1, "scan");
  }
}

/** A digest of the disks in use, and of which are being emptied. */
export function disksDigest(deps: S3Deps): string {
  const disks = deps.chunkDisks().map(({ name, seenId, isEmptying }) => [name, seenId, isEmptying]);
  return changeDigest(disks);
}

/** A short hash of any JSON value, for detecting a change. */
export const changeDigest = (facts: unknown): string =>
  Bun.hash.xxHash3(JSON.stringify(facts)).toString(16);

/** What the writers and readers of chunks need, in any thread. */
export type MoverDeps = Pick<Host, "self" | "call" | "timer" | "monotonicMs" | "mark"> & {
  readonly settings: Pick<S3Settings, "blockBytes">;
};

export type CachedBlocks = {
  readonly spare: BlockPool;
  /** Reads a block of this node's copy, unverified, if that needs no wait for a disk. */
  readCached(id: ChunkId, index: number, length: number): Uint8Array | null;
};

/** A transfer that waits for chunk stores. */
export type WaitingTransfer = { readonly request: string; readonly sinceMs: number; wait(): Wait };

/** The state that all chunk writers and readers of one thread share. */
export type TransferContext = {
  readonly deps: MoverDeps;
  readonly router: ChunkRouter;
  readonly paces: StoreSpeeds;
  readonly waiting: Set<WaitingTransfer>;
  /** The queue in which uploads take turns once their links are congested. */
  readonly uploads: TransferQueue;
  readonly spare: BlockPool;
  /** This node's chunk files, or null on the main thread. */
  readonly files: CachedBlocks | null;
};

/** The files of a chunk for a reader. `holders` are in the order in which to ask them, and the shards on `doubted` nodes come last. */
export type ChunkSources = Layout & { readonly doubted: readonly NodeId[] };

/** The chunk locations and store health, which only the main thread knows. */
export type ChunkRouter = {
  sourcesOf(id: ChunkId): Task<ChunkSources>;
  /** Reports that a store has failed, or is only slow. */
  failed(node: NodeId, isSlow?: boolean): void;
};
