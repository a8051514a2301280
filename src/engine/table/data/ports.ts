/**
 * What the data path of S3 needs from its surroundings: its own Paxos replica, links to the chunk
 * stores, chunk storage and timers. `node/s3/host.ts` provides the real ones, and `sim/table` the
 * simulated ones. Nothing in this folder does I/O in any other way.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { Future, type Task } from "../../host/task.ts";
import { type Answer, type Request, refusalError } from "../../wire/messages.ts";
import { commands, type TableCommand } from "../commands.ts";
import { after, type Row, type Rows } from "../rows.ts";
import type { ChunkId } from "../schema.ts";
import type { Done } from "../service.ts";

export type TableSettings = {
  /** `slaves-only`: the master serves no S3 requests and is given no new chunks. */
  readonly gateway: "all" | "slaves-only";
  /** Garbage is kept this long, so that downloads in progress can finish. */
  readonly gcGraceMs: number;
  /** The chunks of a node that is unreachable this long are copied to other nodes. */
  readonly goneAfterMs: number;
  /** A multipart upload that gets no part for this long is aborted. */
  readonly uploadExpiryMs: number;
  readonly blockBytes: number;
};

export const DEFAULT_SETTINGS: TableSettings = {
  gateway: "all",
  gcGraceMs: 3_600_000,
  goneAfterMs: 600_000,
  uploadExpiryMs: 7 * 86_400_000,
  blockBytes: 256 * 1_024,
};

/** A chunk that is being written. Nobody can read it before it is sealed. */
export type StagedChunk = {
  /** Rejects with CHUNK_FULL if the disk has no room. */
  write(index: number, block: Uint8Array): Future<void>;
  /** Writes the last block, after all others. Done when the chunk is durable; replaces any copy. */
  seal(index: number, block: Uint8Array): Future<void>;
  discard(): void;
};

export type ChunkFiles = {
  stage(id: ChunkId): StagedChunk;
  /** Whether a chunk with this many bytes on disk would fit now. */
  hasRoom(bytes: number): boolean;
  /** Null if this node has no such block, or cannot read it. */
  read(id: ChunkId, index: number): Future<Uint8Array | null>;
  /** Bytes on disk; null if this node has no such chunk. */
  bytesOf(id: ChunkId): number | null;
  /** Every stored chunk, in pages. Chunks that are sealed meanwhile may be missed. */
  pages(): Iterable<readonly ChunkId[]>;
  remove(ids: readonly ChunkId[]): Future<void>;
};

export type TablePorts = {
  readonly self: NodeId;
  readonly settings: TableSettings;
  readonly files: ChunkFiles;
  /** Asks this node's replica. */
  ask(body: Request): Future<Answer>;
  /** Asks a chunk store, possibly this node's. A lost link or a timeout is a `refused` answer. */
  call(to: NodeId, body: Request): Future<Answer>;
  /** Reads the newest chosen state that this node knows. Throws NOT_READY during a store sync. */
  read<T>(work: (rows: Rows) => T): T;
  members(): readonly NodeId[];
  leader(): NodeId | null;
  /** Whether this node's gateway listens and is ready. */
  isGateOpen(): boolean;
  /** Opens or closes the gateway's port. */
  setServing(isServing: boolean): Future<void>;
  /** Calls `fire` after a delay. Returns a function that cancels the timer. */
  timer(afterMs: number, fire: () => void): () => void;
  upMs(): number;
  timeMs(): number;
  mark(name: string, text?: string): void;
};

export function sleep(ports: TablePorts, ms: number): Future<void> {
  const future = new Future<void>();
  ports.timer(ms, () => future.resolve());
  return future;
}

/** Waits for a future, but no longer than `ms`. Returns whether it is done. */
export function* within<T>(ports: TablePorts, ms: number, future: Future<T>): Task<boolean> {
  if (future.isDone) return true;
  const first = new Future<void>();
  const cancel = ports.timer(ms, () => first.resolve());
  future.onDone(() => first.resolve());
  yield* first;
  cancel();
  return future.isDone;
}

/**
 * Sends a command to the master, once. It returns when this node's replica holds the result.
 * Throws PAXOS_NO_QUORUM if nothing happened, and PAXOS_OUTCOME_UNKNOWN if nobody can tell.
 */
export function* commit(ports: TablePorts, command: TableCommand): Task<Done> {
  const body = commands.encode(command);
  const answer = yield* ports.ask({ kind: "table.command", body });
  if (answer.kind === "table.done") return answer;
  if (answer.kind === "refused" && answer.code === "USAGE")
    throw new EngineError("NOT_READY", "the leader runs an older release; upgrade every node");
  throw unexpected(answer);
}

/** Waits until this replica has all that the master committed, or only `minVersion` if `local`. */
export function* catchUp(ports: TablePorts, local = false, minVersion = 0): Task<void> {
  const answer = yield* ports.ask({ kind: "table.read", local, minVersion });
  if (answer.kind !== "table.version") throw unexpected(answer);
}

const unexpected = (answer: Answer): EngineError =>
  answer.kind === "refused"
    ? refusalError(answer)
    : new EngineError("FAILED", `unexpected answer ${answer.kind}`);

/** Rows read in one turn of the event loop by a background scan. */
const PAGE_ROWS = 256;

/** Scans all rows with a prefix, a page at a time, and lets other work run between pages. */
export function* scanPages(
  ports: TablePorts,
  prefix: Uint8Array,
  work: (page: readonly Row[]) => Task<void>,
): Task<void> {
  for (let from = prefix; ; ) {
    const page = ports.read((rows) => rows.page(prefix, from, PAGE_ROWS));
    yield* work(page);
    const last = page[PAGE_ROWS - 1];
    if (last === undefined) return;
    from = after(last.key);
    yield* sleep(ports, 1);
  }
}
