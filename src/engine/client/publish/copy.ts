/**
 * Brings a target up to the log's newest checkpoint (docs/design/log.md). Every file is proven
 * against the signed root before it is written, and the checkpoint goes last, so a reader never
 * sees one whose tiles are missing. An interrupted run leaves the old checkpoint, and the next run
 * continues from there.
 */

import { equalBytes, toHex, utf8 } from "../../base/bytes.ts";
import { EngineError, withSubject } from "../../base/errors.ts";
import { forEachConcurrent } from "../../base/in-order.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { claimedTime } from "../../log/format/cosignature.ts";
import { withoutHeldMark } from "../../log/format/held-mark.ts";
import { verifyCheckpoint } from "../../log/format/log-key.ts";
import { noteText, parseNote, type Vkey } from "../../log/format/note.ts";
import { joinReceiptKeyLists, RECEIPT_KEYS_FILE } from "../../log/format/receipt-keys.ts";
import {
  hashCount,
  TILE_WIDTH,
  type TileLevel,
  tilePath,
  tilesOf,
  tileWidth,
} from "../../log/format/tile.ts";
import { BUNDLE_BYTES_MAX, type LogSource } from "../../log/format/verify.ts";
import { readHead, readReceiptKeys } from "../log/head.ts";
import { ProvenTiles } from "../log/proven-tiles.ts";
import type { StorageTarget, TargetProfile } from "../target/target.ts";

const LOCK_FILE = ".publish.lock";
const CHECKPOINT_HEADERS = {
  "content-type": "text/plain; charset=utf-8",
  "cache-control": "no-cache",
};
const TILE_HEADERS = {
  "content-type": "application/octet-stream",
  "cache-control": "public, max-age=31536000, immutable",
};

export const PUBLISHED_FILES: TargetProfile = {
  limit: { of: "a file of a log", bytesMax: BUNDLE_BYTES_MAX, code: "LOG_PUBLISH_CONFLICT" },
  fullCode: "STORE_FULL",
  brokenCode: "STORE_SYNC_FAILED",
  bucketFullCode: null,
  isPublic: true,
  createsParents: false,
  draftOf: (name) => `.${name}.tmp`,
  headersOf: (path) =>
    path === "checkpoint" || path === RECEIPT_KEYS_FILE ? CHECKPOINT_HEADERS : TILE_HEADERS,
};

export type CopyOptions = {
  readonly source: LogSource;
  readonly vkey: Vkey;
  /** Trust the files that the target's checkpoint covers, instead of comparing them. */
  readonly isNewOnly: boolean;
  logLine(text: string): void;
  onProgress?(files: number): void;
};

export type LogCopyResult = {
  readonly checkpoint: Checkpoint;
  /** The size of the target's previous checkpoint, or null if it had none. */
  readonly previousSize: number | null;
  /** Tiles and bundles written. */
  readonly files: number;
};

/** Files in flight. A bundle may have 16 MiB. */
const LANES = 8;
/** How often a copy is tried if another publisher keeps replacing the target's checkpoint. */
const ATTEMPTS_MAX = 5;

type Piece = { readonly level: TileLevel; readonly n: number };

/**
 * Copies the log. Throws LOG_PUBLISH_CONFLICT if the target holds anything that is not of this log, and
 * LOG_HEAD_ROLLBACK if it is ahead of the source. Its checkpoint is then unchanged.
 */
export async function copyLog(target: StorageTarget, options: CopyOptions): Promise<LogCopyResult> {
  await using _lock = await target.lock(LOCK_FILE);
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const copied = await copyOnce(target, options);
    if (copied !== null) return copied;
  }
  throw new EngineError(
    "UNAVAILABLE",
    withSubject(target.name, "another publisher keeps replacing the checkpoint"),
  );
}

async function copyOnce(
  target: StorageTarget,
  options: CopyOptions,
): Promise<LogCopyResult | null> {
  const { source, vkey, isNewOnly } = options;
  // The target is read first, so that what another publisher wrote is not newer than the source's head.
  const stored = await target.read("checkpoint");
  const old = stored === null ? null : publishedHead(target, stored, vkey);
  const { checkpoint, note: served } = await readHead(source, vkey);
  const note = withoutHeldMark(served);
  const tiles = await ProvenTiles.open(source, checkpoint);
  if (old !== null) await mustExtend(target, tiles, old);
  let files = 0;
  await forEachConcurrent(
    piecesOf(isNewOnly ? (old?.size ?? 0) : 0, checkpoint.size),
    LANES,
    async ({ level, n }) => {
      const path = tilePath(level, n, tileWidth(level, n, checkpoint.size));
      if (await create(target, path, await tiles.file(level, n))) files++;
      options.onProgress?.(files);
    },
  );
  const isNew = old?.size !== checkpoint.size || (stored !== null && supersedes(note, stored));
  if (isNew && !(await target.replace("checkpoint", note, stored))) return null;
  for (const folder of completedPartials(old?.size ?? 0, checkpoint.size))
    await removePartials(target, folder).catch((cause: unknown) => {
      if (!(cause instanceof EngineError)) throw cause;
      options.logLine(`old partial tiles were not removed: ${cause.message}`);
    });
  await copyReceiptKeys(target, options);
  return { checkpoint, previousSize: old?.size ?? null, files };
}

/**
 * Copies the list of receipt keys, if the source has one. A list of the target that has other keys stays
 * behind it, since a restored cluster may not know them. Another publisher's concurrent write is left.
 */
async function copyReceiptKeys(
  target: StorageTarget,
  { source, vkey }: CopyOptions,
): Promise<void> {
  const note = await readReceiptKeys(source, vkey);
  if (note === null) return;
  const stored = await target.read(RECEIPT_KEYS_FILE);
  const joined = utf8(
    joinReceiptKeyLists([note, new TextDecoder().decode(stored ?? undefined)], vkey),
  );
  if (stored === null || !equalBytes(stored, joined))
    await target.replace(RECEIPT_KEYS_FILE, joined, stored);
}

/** Removes a folder of partial tiles, unless it holds anything but those and their temporary files. */
async function removePartials(target: StorageTarget, folder: string): Promise<void> {
  const paths = await Array.fromAsync(target.list(`${folder}/`), ({ path }) => path);
  const isTile = (path: string): boolean =>
    /^\/(?:\d+|\.\d+\.tmp)$/.test(path.slice(folder.length));
  if (paths.length > 0 && paths.every(isTile)) await target.removeFolder(folder);
}

/**
 * Whether the checkpoint `note` should replace `old` of the same size, as witnesses may cosign late or
 * again. It must keep all old signers, or else renew a cosignature, since a witness may have left the
 * policy.
 */
function supersedes(note: Uint8Array, old: Uint8Array): boolean {
  const timesIn = (bytes: Uint8Array): Map<string, number> =>
    new Map(
      parseNote(noteText(bytes)).signatures.map((each) => [
        `${each.name} ${toHex(each.keyId)}`,
        claimedTime(each),
      ]),
    );
  const times = timesIn(note);
  const before = [...timesIn(old)];
  const isRenewed = before.some(([signer, time]) => (times.get(signer) ?? 0) > time);
  return isRenewed || (!equalBytes(note, old) && before.every(([signer]) => times.has(signer)));
}

const conflict = (target: StorageTarget, what: string, cause?: unknown): EngineError =>
  new EngineError("LOG_PUBLISH_CONFLICT", withSubject(target.name, what), { cause });

function publishedHead(target: StorageTarget, note: Uint8Array, vkey: Vkey): Checkpoint {
  try {
    return verifyCheckpoint(note, vkey);
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    throw conflict(target, `its checkpoint is not of this log: ${cause.message}`, cause);
  }
}

async function mustExtend(
  target: StorageTarget,
  tiles: ProvenTiles,
  old: Checkpoint,
): Promise<void> {
  if (old.size > tiles.head.size) {
    const detail = `its checkpoint has size ${old.size}, the cluster's only ${tiles.head.size}`;
    throw new EngineError("LOG_HEAD_ROLLBACK", withSubject(target.name, detail));
  }
  const root = await tiles.compute((reader) => reader.rootAt(old.size));
  if (!equalBytes(root, old.root))
    throw conflict(
      target,
      `its checkpoint of size ${old.size} has root ${toHex(old.root)}, the cluster's log ${toHex(root)}`,
    );
}

const levelsOf = (size: number): TileLevel[] =>
  size === 0 ? [] : ["entries", ...tilesOf(size).map(({ level }) => level)];
const fullCount = (level: TileLevel, size: number): number =>
  Math.floor(hashCount(level, size) / TILE_WIDTH);

/** The bundles and tiles that a log of size `to` has and one of size `from` has not. */
function* piecesOf(from: number, to: number): Generator<Piece> {
  for (const level of levelsOf(to)) {
    // A bundle is proven by its tile of level 0, so the two are fetched together.
    if (level === 0 || hashCount(level, from) === hashCount(level, to)) continue;
    for (let n = fullCount(level, from); tileWidth(level, n, to) > 0; n++) {
      yield { level, n };
      if (level === "entries") yield { level: 0, n };
    }
  }
}

/** The folders of tiles that were partial at size `from` and are full at size `to`. */
const completedPartials = (from: number, to: number): string[] =>
  levelsOf(from)
    .filter((level) => hashCount(level, from) % TILE_WIDTH > 0)
    .filter((level) => fullCount(level, to) > fullCount(level, from))
    .map((level) => `${tilePath(level, fullCount(level, from))}.p`);

/** Creates a file, and returns whether it did. An existing file is never changed. */
async function create(target: StorageTarget, path: string, bytes: Uint8Array): Promise<boolean> {
  let stored = await target.read(path);
  if (stored === null) {
    if (await target.replace(path, bytes, null)) return true;
    stored = await target.read(path);
  }
  if (stored === null) {
    const detail = `another publisher is writing ${path}`;
    throw new EngineError("UNAVAILABLE", withSubject(target.name, detail));
  }
  if (!equalBytes(stored, bytes)) throw conflict(target, `${path} exists with other bytes`);
  return false;
}
