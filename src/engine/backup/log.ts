/**
 * The log in a backup: its newest checkpoint, and the bundles of entries below that. The tiles are
 * computed again on a restore. A full bundle is named after its hash in the tree, so those that an
 * earlier backup has are not read again.
 */

import { equalBytes, fromUtf8, utf8 } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { HASH_BYTES } from "../base/ids.ts";
import { mapInOrder } from "../base/in-order.ts";
import { invariant } from "../base/invariant.ts";
import { logAddresses } from "../client/cluster.ts";
import { freshestLogSource, readReceiptKeys } from "../client/log/head.ts";
import { ProvenTiles } from "../client/log/proven-tiles.ts";
import { growTreeOps, putEntriesOps, putLeafHashOps } from "../log/format/append.ts";
import { type Checkpoint, signCheckpoint } from "../log/format/checkpoint.ts";
import { BUNDLE_WIDTH, joinBundles } from "../log/format/entry.ts";
import { rebuildStepOps } from "../log/format/hash-index.ts";
import { eraseIndexOps } from "../log/format/hash-rebuild.ts";
import { verifyCheckpoint } from "../log/format/log-key.ts";
import { edgeRoot, leafHashes, type MerkleEdge } from "../log/format/merkle.ts";
import { parseVkey, type Vkey, vkeyOf } from "../log/format/note.ts";
import { LogReader } from "../log/format/reader.ts";
import { TILE_WIDTH } from "../log/format/tile.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { mergeRows, putEdge, readEdge } from "../log/merge/records.ts";
import type { Disk } from "../node/store/disk.ts";
import { registerRecord } from "../paxos/services/register.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { ReportBytes } from "./progress.ts";
import { mustHaveRoot, type PublishedLog } from "./published-log.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId, RepositoryKeys } from "./repository/keys.ts";
import { readBlobList, writeBlobList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";
import type { BackupSource } from "./source.ts";

type SavedLog = Manifest["log"];
type LogKeys = Pick<SavedLog, "origin" | "key" | "seed">;

/** Few reads run at once, because a bundle may be as large as 16 MiB. */
const READS_MAX = 3;
const BATCH_BYTES = 1_024 * 1_024;
const BATCH_BUNDLES = 64;
const SILENT_NODE_MS = 3_000;

export const vkeyIn = ({ origin, key }: LogKeys): Vkey =>
  parseVkey(vkeyOf(origin, 1, Uint8Array.fromHex(key)));

export const savedHead = (log: SavedLog): Checkpoint | null =>
  log.checkpoint === null ? null : verifyCheckpoint(utf8(log.checkpoint), vkeyIn(log));

/** Saves the log. With `isSigned`, the store has a checkpoint, so the frontends must have one too. */
export async function saveLog(
  { cluster, timeoutMs }: BackupSource,
  {
    blobs,
    keys,
    isFull,
  }: { readonly blobs: BlobStore; readonly keys: RepositoryKeys; readonly isFull: boolean },
  { isSigned, ...log }: LogKeys & { readonly isSigned: boolean },
  advance: ReportBytes,
): Promise<SavedLog> {
  if (!isSigned) return { ...log, checkpoint: null, size: 0, list: [] };
  const vkey = vkeyIn(log);
  const found = await logAddresses(cluster, Math.min(timeoutMs, SILENT_NODE_MS));
  const source = freshestLogSource({ ...found, cluster, timeoutMs, vkey });
  const note = await source.read("checkpoint");
  if (note === null)
    throw new EngineError("UNAVAILABLE", "no frontend serves the log's checkpoint");
  const head = verifyCheckpoint(note, vkey);
  const tiles = await ProvenTiles.open(source, head);
  async function* bundles(): AsyncGenerator<{ n: number; id: BlobId | null }> {
    for (let n = 0; n * BUNDLE_WIDTH < head.size; n++) {
      if ((n + 1) * BUNDLE_WIDTH > head.size) return yield { n, id: null };
      const above = await tiles.file(1, Math.floor(n / TILE_WIDTH));
      const at = (n % TILE_WIDTH) * HASH_BYTES;
      yield { n, id: keys.idOfName(`bundle ${above.subarray(at, at + HASH_BYTES).toHex()}`) };
    }
  }
  const read = async ({ n, id }: { n: number; id: BlobId | null }) => {
    if (id !== null && !isFull && blobs.has(id)) return { id, data: null };
    const data = await tiles.file("entries", n);
    return { id: id ?? keys.idOf(data), data };
  };
  async function* saved(): AsyncGenerator<BlobId> {
    for await (const { id, data } of mapInOrder(bundles(), READS_MAX, read)) {
      if (data !== null) await blobs.put(id, data);
      advance(data?.length ?? 0);
      yield id;
    }
  }
  const list = await writeBlobList(blobs, saved());
  const receiptKeys = await readReceiptKeys(source, vkey);
  return {
    ...log,
    checkpoint: fromUtf8(note),
    size: head.size,
    list,
    ...(receiptKeys && { receiptKeys }),
  };
}

/** Yields the entry bundles from number `first` on: the backup's, then those of a `longer` published copy. */
async function* bundlesFrom(
  first: number,
  blobs: BlobStore,
  saved: SavedLog,
  longer: PublishedLog | null,
): AsyncGenerator<Uint8Array> {
  let next = first;
  for await (const bundle of blobs.read(readBlobList(blobs, saved.list, first))) {
    if (longer !== null && (next + 1) * BUNDLE_WIDTH > saved.size) break;
    yield bundle;
    next++;
  }
  function* numbersBelow(size: number): Generator<number> {
    while (next * BUNDLE_WIDTH < size) yield next++;
  }
  if (longer !== null) yield* mapInOrder(numbersBelow(longer.head.size), READS_MAX, longer.bundle);
}

export type LogCopy = { readonly disk: Disk; readonly merge: MergeConfig };

/**
 * Writes the log to every node, and returns the store's rows for it. `copies[0]` is the primary's. Each
 * batch reaches it last, so an interrupted restore resumes from the primary's size. `seed` signs the
 * checkpoint once all entries are verified; with an unchanged key, the signature is the same.
 */
export async function restoreLog(
  blobs: BlobStore,
  { log: saved, time }: Manifest,
  copies: readonly LogCopy[],
  { seed, published }: { readonly seed: Uint8Array; readonly published: PublishedLog | undefined },
  advance: ReportBytes,
): Promise<Op[]> {
  const longer = published !== undefined && published.head.size > saved.size ? published : null;
  const checkpoint = longer?.head ?? savedHead(saved);
  if (checkpoint === null) return [];
  const [first] = copies;
  invariant(first !== undefined, "a cluster has a primary");
  const { disk, merge } = first;
  const { log, origin, epoch, primary } = merge;
  const write = async (batch: readonly Op[]): Promise<void> => {
    for (const copy of copies.toReversed()) await copy.disk.write({ db: "log", batch });
  };
  const storedEdge = (): MerkleEdge => {
    using snap = disk.snapshot();
    return readEdge(snap, log);
  };
  let edge = storedEdge();
  const append = (bundles: readonly Uint8Array[]): Op[] => {
    using snap = disk.snapshot();
    const entries = joinBundles(bundles);
    const { size } = edge;
    const hashes = leafHashes(entries);
    const tiles = growTreeOps(snap, log, edge, hashes);
    edge = tiles.edge;
    return [
      ...putLeafHashOps(snap, log, size, hashes),
      ...putEntriesOps(snap, log, size, entries),
      ...tiles.ops,
      putEdge(log, edge),
    ];
  };
  const held: Uint8Array[] = [];
  for await (const bundle of bundlesFrom(
    Math.ceil(edge.size / BUNDLE_WIDTH),
    blobs,
    saved,
    longer,
  )) {
    advance(bundle.length);
    const isEnough =
      held.push(bundle) === BATCH_BUNDLES ||
      held.reduce((sum, { length }) => sum + length, 0) >= BATCH_BYTES;
    if (isEnough) await write(append(held.splice(0)));
  }
  if (held.length > 0) await write(append(held));
  const { size, root } = checkpoint;
  if (edge.size !== size || !equalBytes(edgeRoot(edge), root))
    throw new EngineError(
      "BACKUP_DAMAGED",
      `the ${edge.size} saved entries are not those of the checkpoint`,
    );
  if (published !== undefined && longer === null) {
    using snap = disk.snapshot();
    mustHaveRoot(
      published.head,
      new LogReader(snap, log).rootAt(published.head.size),
      "the backup",
    );
  }
  await write([putEdge(log, edge), ...eraseIndexOps({ log, space: "i" })]);
  const indexOps = (): readonly Op[] | null => {
    using snap = disk.snapshot();
    return rebuildStepOps(snap, log, "i", size, (from, to) =>
      new LogReader(snap, log).indexHashes(from, to),
    );
  };
  for (let batch = indexOps(); batch !== null; batch = indexOps()) {
    await write(batch);
    advance(0);
  }
  const sizes = { orderSize: size, storedSize: size, verifiedSize: size, verifiedRoot: root };
  for (const copy of copies.slice(1))
    await copy.disk.write({ db: "log", batch: [mergeRows.putCopy(log, sizes)] });
  const head = {
    epoch,
    size,
    root,
    note: signCheckpoint({ origin, size, root }, seed),
    timeMs: Date.parse(time),
  };
  const value = registerRecord.encode({ epoch, primary, head, reserved: 0 });
  return [{ op: "put", key: replicatedKeys.register(log), value }];
}
