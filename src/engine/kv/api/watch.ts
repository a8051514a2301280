/**
 * KV watches (docs/store.md): streams all changes after a version, in commit order, as this node
 * applies them. The service's history gives the keys that each version changed, and that version's
 * batch gives the values, so a watcher sees every value and not only the newest.
 *
 * A watch holds one page at a time and reads the next once the client has consumed it. A slow
 * client therefore costs no more memory: it gets `SYNC_TRIMMED` if trimming overtakes it. A client
 * that stops reading may be disconnected when others need the memory. A large value is encoded once
 * for all watchers near its version. Only applied state is read.
 */
import { equalBytes, utf8 } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { binarySearch } from "../../base/search.ts";
import { changedKeysOf, historyVersion } from "../../paxos/services/services.ts";
import { decodeBatch } from "../../store/batch.ts";
import { replicatedKeys } from "../../store/keys.ts";
import {
  batchOf,
  type ReplicatedReader,
  replicatedOf,
  storedNumber,
  versionsIn,
} from "../../store/versions.ts";
import { inlineHeadRow, rowKeys } from "../schema.ts";
import { errorLine, type KvLine, kvLine } from "./line.ts";

/** The applied state of a node's replica, as a watcher reads it. */
export type AppliedStore = {
  /** Throws NOT_READY while the store is being replaced, or the node is stopping. */
  read<T>(work: (snap: Snapshot) => T): T;
  /** Resolves when a version after `behind` is applied, on timeout, or on abort. */
  moved(behind: number, withinMs: number, signal: AbortSignal): Promise<void>;
  /** Returns why this replica has received no versions for longer than an election takes, or null if it has. */
  stuck(): string | null;
};

export type PrefixWatch = {
  readonly prefix: Uint8Array;
  /** Changes after this version are reported. */
  readonly after: number;
};
type Reach = {
  /** All changes up to this version were reported. */ readonly upTo: number;
  readonly more: boolean;
};
type Keyed = Pick<KvLine, "key">;
/** The key changes of one version. */
type Changes<Change> = { readonly changes: readonly Change[]; readonly batchBytes: number };

/** A page of watch events ends after the version that reaches this size or `PAGE_VERSIONS`. */
const PAGE_BYTES = 256 * 1_024;
const PAGE_VERSIONS = 1_024;
/** Interval of progress lines while nothing changes. Shorter than any connection timeout. */
const KEEPALIVE_MS = 5_000;

/**
 * A batch of at least this size is encoded once for all watchers, and a line of this size is sent
 * as a separate piece.
 */
const LARGE_BYTES = 16 * 1_024;
/**
 * Cache limit for the lines of large batches. A watcher that lags further has them encoded again.
 */
const SHARED_BYTES_MAX = 32 * 1_024 * 1_024;
/** Approximate memory overhead of a line's objects, which exceeds the size of a short line. */
const LINE_COST_BYTES = 160;

const KV = "kv";
const KEY_PREFIX = replicatedKeys.kv(new Uint8Array(0));

/** Reads a page of changes under `prefix` since version `after`. Throws SYNC_TRIMMED if they were trimmed. */
export function changesAfter<Change extends Keyed>(
  snap: Snapshot,
  { prefix, after }: PrefixWatch,
  read: (rows: ReplicatedReader, version: number) => Changes<Change>,
): Reach & { readonly changes: readonly Change[] } {
  const { first, last } = versionsIn(snap);
  if (after + 1 < first)
    throw new EngineError(
      "SYNC_TRIMMED",
      `changes after version ${after} were requested, but the oldest version kept is ${first}`,
    );
  const restoredAt = snap.row("replicated", rowKeys.restored)?.wroteAt ?? 0;
  if (after < restoredAt)
    throw new EngineError(
      "SYNC_TRIMMED",
      `changes after version ${after} were requested, but version ${restoredAt} has restored keys`,
    );
  const rows = replicatedOf(snap);
  const changes: Change[] = [];
  let bytes = 0;
  let versions = 0;
  const newest = storedNumber(rows.get(replicatedKeys.serviceLast(KV))) ?? 0;
  for (let n = firstRowAfter(snap, after, newest); n <= newest; n++) {
    const row = historyRow(snap, n);
    const version = historyVersion(row);
    if (bytes >= PAGE_BYTES || versions >= PAGE_VERSIONS)
      return { changes, upTo: version - 1, more: true };
    versions++;
    if (!changedKeysOf(row).some((name) => begins(name, prefix))) continue;
    const found = read(rows, version);
    bytes += found.batchBytes;
    for (const change of found.changes) if (begins(change.key, prefix)) changes.push(change);
  }
  return { changes, upTo: Math.max(after, last), more: false };
}

export function changesOfVersion(rows: ReplicatedReader, version: number): Changes<KvLine> {
  const batch = batchOf(rows, version);
  if (batch === undefined)
    throw new EngineError("STORE_CORRUPT", `version ${version} should be stored, but is missing`);
  const changes: KvLine[] = [];
  /** In format 3, a batch puts a key's value row just before the key's metadata row. */
  let apart: Uint8Array | null = null;
  /** A head that directly follows the delete of a staged row holds its value. */
  let isMoved = false;
  const valueIn = (row: Uint8Array): Uint8Array =>
    apart ?? (isMoved ? inlineHeadRow.decode(row).value : row);
  for (const op of decodeBatch(batch).batch) {
    if (op.op !== "delRange" && begins(op.key, KEY_PREFIX))
      changes.push({
        key: op.key.slice(KEY_PREFIX.length),
        version,
        value: op.op === "put" ? valueIn(op.value) : null,
      });
    isMoved = op.op === "del" && begins(op.key, rowKeys.staged);
    apart = op.op === "put" && begins(op.key, rowKeys.values) ? op.value : null;
  }
  return { changes, batchBytes: batch.length };
}

/** Number of the first history row whose version is greater than `after`. */
function firstRowAfter(snap: Snapshot, after: number, newest: number): number {
  const oldest = storedNumber(snap.get("replicated", replicatedKeys.serviceFirst(KV))) ?? 1;
  return binarySearch(oldest, newest + 1, (n) => historyVersion(historyRow(snap, n)) > after);
}

function historyRow(snap: Snapshot, n: number): Uint8Array {
  const row = snap.get("replicated", replicatedKeys.history(KV, n));
  if (row === undefined)
    throw new EngineError("STORE_CORRUPT", `row ${n} of the history of ${KV} is missing`);
  return row;
}

const begins = (key: Uint8Array, head: Uint8Array): boolean =>
  key.length >= head.length && head.every((byte, at) => key[at] === byte);

/** An encoded page of changes, ready to be sent to watchers. */
export type EncodedWatchPage = PrefixWatch & Reach & { readonly pieces: readonly Uint8Array[] };
/** A change encoded as a JSON line: a string if it is short, bytes if it is large. */
type Line = Keyed & { readonly text: string | Uint8Array };
/** State shared by the watchers of one store. */
type Shared = {
  /** A cache of the most recent pages, since many watchers wait for the same page. */
  pages: readonly EncodedWatchPage[];
  /** Lines of large versions, for all prefixes, least recently used first. */
  readonly versions: Map<number, Changes<Line>>;
  versionsBytes: number;
  /** The shared state is dropped when the last watcher leaves. */
  watcherCount: number;
};
const sharedBy = new WeakMap<AppliedStore, Shared>();
const LATELY_MAX = 4;

function sharedOf(store: AppliedStore): Shared {
  return sharedBy.getOrInsertComputed(store, () => ({
    pages: [],
    versions: new Map(),
    versionsBytes: 0,
    watcherCount: 0,
  }));
}

/** Reads a watch's next page. `first` is the oldest retained version. Throws like `changesAfter`. */
export function nextWatchPage(
  store: AppliedStore,
  watch: PrefixWatch,
  first = 0,
): EncodedWatchPage {
  const shared = sharedOf(store);
  const found = shared.pages.find(
    ({ after, prefix }) =>
      after === watch.after && after + 1 >= first && equalBytes(prefix, watch.prefix),
  );
  if (found !== undefined) return found;
  const { changes, upTo, more } = store.read((snap) =>
    changesAfter(snap, watch, (rows, version) => linesOf(rows, version, watch.prefix, shared)),
  );
  const notice = { ...watch, upTo, more, pieces: piecesOf(changes, upTo) };
  // An empty page is not cached: the next read may find more.
  if (upTo > watch.after) shared.pages = [notice, ...shared.pages.slice(0, LATELY_MAX - 1)];
  return notice;
}

/** Encodes a version's changes under `prefix`. A large version is encoded whole, and cached for all watchers. */
function linesOf(
  rows: ReplicatedReader,
  version: number,
  prefix: Uint8Array,
  shared: Shared,
): Changes<Line> {
  const known = shared.versions.get(version);
  if (known !== undefined) return share(shared, version, known);
  const { changes, batchBytes } = changesOfVersion(rows, version);
  if (batchBytes >= LARGE_BYTES)
    return share(shared, version, { changes: changes.map(lineOf), batchBytes });
  return { changes: changes.filter(({ key }) => begins(key, prefix)).map(lineOf), batchBytes };
}

function lineOf(change: KvLine): Line {
  const text = kvLine(change);
  return { key: change.key, text: text.length >= LARGE_BYTES ? utf8(text) : text };
}

function share(shared: Shared, version: number, lines: Changes<Line>): Changes<Line> {
  if (!shared.versions.delete(version)) shared.versionsBytes += bytesOf(lines);
  shared.versions.set(version, lines);
  for (const [oldest, its] of shared.versions) {
    if (shared.versionsBytes <= SHARED_BYTES_MAX) break;
    shared.versions.delete(oldest);
    shared.versionsBytes -= bytesOf(its);
  }
  return lines;
}

const bytesOf = ({ changes }: Changes<Line>): number =>
  changes.reduce((sum, { key, text }) => sum + LINE_COST_BYTES + key.length + text.length, 0);

/** Turns lines into buffers to send, ending with a progress line. Small lines are joined; large are not copied. */
function piecesOf(lines: readonly Line[], upTo: number): Uint8Array[] {
  const pieces: Uint8Array[] = [];
  let small = "";
  for (const { text } of lines) {
    if (typeof text === "string") small += text;
    else {
      if (small !== "") pieces.push(utf8(small));
      pieces.push(text);
      small = "";
    }
  }
  return [...pieces, utf8(small + progress(upTo))];
}

/** One watcher's position. Pieces are released once sent, since a watcher may wait for days. */
type WatchPosition = Reach & { readonly unsent: Uint8Array[] };
const placeAt = ({ upTo, more, pieces }: EncodedWatchPage): WatchPosition => ({
  upTo,
  more,
  unsent: [...pieces],
});

/**
 * Streams a watch as JSON lines. The caller reads the `first` page, so that an error there becomes the
 * HTTP status. A later error becomes the last line. `admit` rechecks access before each later page.
 */
export const watchLines = (
  store: AppliedStore,
  first: EncodedWatchPage,
  signal: AbortSignal,
  admit = (): void => {},
): AsyncGenerator<Uint8Array> =>
  counted(store, linesFrom(store, first.prefix, placeAt(first), signal, admit));

/**
 * Counts the watcher from its first line on, because a generator that never starts never runs its
 * `finally`.
 */
async function* counted(
  store: AppliedStore,
  lines: AsyncGenerator<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const shared = sharedOf(store);
  shared.watcherCount++;
  try {
    yield* lines;
  } finally {
    if (--shared.watcherCount === 0) sharedBy.delete(store);
  }
}

async function* linesFrom(
  store: AppliedStore,
  prefix: Uint8Array,
  first: WatchPosition,
  signal: AbortSignal,
  admit: () => void,
): AsyncGenerator<Uint8Array> {
  for (let place = first; ;) {
    for (let piece = place.unsent.shift(); piece !== undefined; piece = place.unsent.shift())
      yield piece;
    const after = place.upTo;
    if (!place.more) await store.moved(after, KEEPALIVE_MS, signal);
    if (signal.aborted) return;
    try {
      admit();
      place = placeAt(nextWatchPage(store, { prefix, after }));
      const why = place.upTo > after ? null : store.stuck();
      // a progress line would keep the client from trying another node
      if (why !== null)
        throw new EngineError(
          "NOT_READY",
          `this node is not receiving changes after version ${after}: ${why}`,
        );
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      yield errorLine(error);
      return;
    }
  }
}

const progress = (upTo: number): string => `${JSON.stringify({ upTo })}\n`;
