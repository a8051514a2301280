/**
 * The log's HTTP read endpoints (C2SP tlog-tiles; docs/http-api.md): checkpoint, tiles, bundles, proofs
 * and the log's description, as a pure function of the target and a snapshot. Nothing beyond the size
 * that this frontend has published is served. Each tile has exactly one path, so a cache never holds it
 * twice. Entries are checked against their stored leaf hashes before they are sent.
 */

import { concatBytes, fromHex, fromUtf8, tryFromUtf8, utf8 } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import {
  bodyOf,
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
  NO_STORE,
  splitTarget,
  textAnswer,
} from "../../http/types.ts";
import { cosignerName } from "../format/cosignature.ts";
import { BUNDLE_WIDTH } from "../format/entry.ts";
import { HELD_LOG_MARK } from "../format/held-mark.ts";
import { leafHashesInSteps } from "../format/merkle.ts";
import { NOTE_BYTES_MAX, vkeyOf } from "../format/note.ts";
import { encodeProof } from "../format/proof-file.ts";
import { LogReader } from "../format/reader.ts";
import { RECEIPT_KEYS_FILE } from "../format/receipt-keys.ts";
import { parseTilePath, type TileAddress, tileWidth } from "../format/tile.ts";
import type { MergeConfig, TreeHead } from "../merge/config.ts";
import { findEntries } from "../merge/find.ts";
import { mergeRows } from "../merge/records.ts";

const TEXT = "text/plain; charset=utf-8";
const IMMUTABLE = { "cache-control": "public, max-age=31536000, immutable" } as const;
/** Caches a checkpoint long enough for a burst of readers to share it, but briefly compared with signing. */
const FRESH = { "cache-control": "max-age=2" } as const;
const TILE_HEADERS = { "content-type": "application/octet-stream", ...IMMUTABLE } as const;
/** The most bytes of a bundle that one step reads. A bundle may have 16 MiB. */
const PART_BYTES_MAX = 2 * 1_024 * 1_024;
const DECIMAL = /^(?:0|[1-9][0-9]{0,15})$/;

export const logVkey = (config: Pick<MergeConfig, "origin" | "logPublicKey">): string =>
  vkeyOf(config.origin, 1, config.logPublicKey);

/** The signed list of receipt keys that this node holds, or null. */
export const storedReceiptKeys = (snap: Snapshot): Uint8Array | null =>
  snap.fileRead(RECEIPT_KEYS_FILE, 0, NOTE_BYTES_MAX);

type Snapshots = () => Snapshot & Disposable;
/** Reads and verifies an entry bundle in steps, then returns the response. No snapshot spans two steps. */
type Proving = Generator<number, HttpAnswer>;

/** Serves a read. `path` is relative to the log's URL: `checkpoint`, `tile/0/000`, or empty for the log itself. */
export function handleLogRead(
  request: Pick<HttpRequest, "method" | "target">,
  path: string,
  snapshot: Snapshots,
  config: MergeConfig,
): HttpAnswer | Proving {
  if (request.method !== "GET" && request.method !== "HEAD")
    return methodRefused(request.method, "GET, HEAD");
  using snap = snapshot();
  const published = mergeRows.published(snap, config.log);
  if (path === "") return jsonAnswer(200, logInfo(config, published, storedReceiptKeys(snap)));
  if (path === RECEIPT_KEYS_FILE) return receiptKeysAnswer(storedReceiptKeys(snap), config);
  if (published === null)
    throw new EngineError(
      "LOG_UNINITIALISED",
      `${config.self} has published no head of ${config.origin}`,
    );
  if (path === "checkpoint") {
    const { note } = published;
    const body = mergeRows.isHeld(snap) ? concatBytes(note, utf8(HELD_LOG_MARK)) : note;
    return { status: 200, headers: { "content-type": TEXT, ...FRESH }, body };
  }
  if (path === "proof")
    return proofAnswer(splitTarget(request.target).query, snap, config, published);
  const tile = parseTilePath(path);
  return tile === null
    ? notFound(`${path} is not a path of this log`)
    : tileAnswer(tile, path, snap, config, published, snapshot);
}

const receiptKeysAnswer = (note: Uint8Array | null, { self }: MergeConfig): HttpAnswer =>
  note === null
    ? notFound(`${self} has no list of receipt keys from the primary yet`)
    : { status: 200, headers: { "content-type": TEXT, ...FRESH }, body: note };

function logInfo(
  config: MergeConfig,
  published: TreeHead | null,
  receiptKeys: Uint8Array | null,
): object {
  return {
    origin: config.origin,
    vkey: logVkey(config),
    cosigners: config.secondaries.map((name) =>
      vkeyOf(
        cosignerName(config.origin, name),
        4,
        config.cosignerKeys[name] ?? new Uint8Array(HASH_BYTES),
      ),
    ),
    receiptKeys: receiptKeys && tryFromUtf8(receiptKeys),
    publishedSize: published?.size ?? null,
    backupquorum: config.backupquorum,
  };
}

function tileAnswer(
  { level, n, width }: TileAddress,
  path: string,
  snap: Snapshot,
  config: MergeConfig,
  published: TreeHead,
  snapshot: Snapshots,
): HttpAnswer | Proving {
  const there = tileWidth(level, n, published.size);
  if (width > there) {
    if (width <= tileWidth(level, n, signedSizeIn(snap, config))) throw behind(config, published);
    return notFound(
      `${path}: this tile has ${there} of ${width} at the published size, ${published.size}`,
    );
  }
  if (level === "entries")
    return bundleAnswer(n * BUNDLE_WIDTH, n * BUNDLE_WIDTH + width, config, snapshot);
  return {
    status: 200,
    headers: TILE_HEADERS,
    body: new LogReader(snap, config.log).tile(level, n, width),
  };
}

/** Serves an entry bundle after checking it against the stored leaf hashes, so corruption is never served. */
function* bundleAnswer(
  from: number,
  to: number,
  { log }: MergeConfig,
  snapshot: Snapshots,
): Proving {
  const read = (at: number): { bundle: Uint8Array; order: Uint8Array; end: number } => {
    using snap = snapshot();
    const reader = new LogReader(snap, log);
    const { bundle, to: end } = reader.entries(at, to, PART_BYTES_MAX);
    return { bundle, order: reader.orderHashes(at, end), end };
  };
  const parts: Uint8Array[] = [];
  for (let first = from; first < to;) {
    const { bundle, order, end } = read(first);
    const hashes = yield* leafHashesInSteps(bundle);
    for (let at = 0; at < order.length; at++)
      if (hashes[at] !== order[at])
        throw new EngineError(
          "STORE_CORRUPT",
          `entry ${first + Math.floor(at / HASH_BYTES)} does not match its hash in the order`,
        );
    parts.push(bundle);
    first = end;
  }
  return { status: 200, headers: TILE_HEADERS, ...bodyOf(parts) };
}

function proofAnswer(
  query: URLSearchParams,
  snap: Snapshot,
  config: MergeConfig,
  published: TreeHead,
): HttpAnswer {
  const head = proofHead(query, snap, config, published);
  const index = proofIndex(query, snap, config);
  if (index >= published.size && index < signedSizeIn(snap, config) && !query.has("size"))
    throw behind(config, published);
  if (index >= head.size)
    throw new EngineError("LOG_RANGE", `index ${index} is not below size ${head.size}`);
  return textAnswer(200, TEXT, proofText(new LogReader(snap, config.log), index, head), NO_STORE);
}

/** Builds the `.tlog-proof` text that proves an entry's inclusion in a published checkpoint. */
export const proofText = (reader: LogReader, index: number, head: TreeHead): string =>
  encodeProof({
    extra: null,
    index,
    path: reader.inclusion(index, head.size),
    checkpoint: fromUtf8(head.note),
  });

function proofHead(
  query: URLSearchParams,
  snap: Snapshot,
  config: MergeConfig,
  published: TreeHead,
): TreeHead {
  const text = query.get("size");
  if (text === null) return published;
  const size = decimal("size", text);
  if (size > published.size && size <= signedSizeIn(snap, config)) throw behind(config, published);
  const head =
    size === published.size
      ? published
      : size < published.size
        ? mergeRows.head(snap, config.log, size)
        : null;
  if (head === null)
    throw new EngineError(
      "LOG_RANGE",
      `no head of size ${size} was published here; the newest has ${published.size}`,
    );
  return head;
}

function proofIndex(query: URLSearchParams, snap: Snapshot, config: MergeConfig): number {
  const [indexText, hashText] = [query.get("index"), query.get("hash")];
  if ((indexText === null) === (hashText === null))
    throw new EngineError("USAGE", "a proof request needs either index=N or hash=HEX");
  if (indexText !== null) return decimal("index", indexText);
  const hash = hashText?.length === 2 * HASH_BYTES ? fromHex(hashText) : null;
  if (hash === null)
    throw new EngineError(
      "USAGE",
      `hash=${JSON.stringify(hashText)}: expected ${2 * HASH_BYTES} lower-case hex digits`,
    );
  const index = findEntries(snap, config, hash).indexes[0] ?? null;
  if (index === null)
    throw new EngineError("NOT_FOUND", `no entry with hash ${hashText} is in the log`);
  return index;
}

function decimal(name: string, text: string): number {
  const value = DECIMAL.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(value))
    throw new EngineError("USAGE", `${name}=${JSON.stringify(text)}: expected a decimal number`);
  return value;
}

/** The size of the newest head that the cluster has signed, as far as this node's store knows. */
export const signedSizeIn = (snap: Snapshot, { log }: Pick<MergeConfig, "log">): number =>
  unlessDamaged(() => mergeRows.register(snap, log))?.head?.size ?? 0;

/** Another frontend may serve it already, so this one must not say that it does not exist. */
const behind = ({ self }: MergeConfig, published: TreeHead): EngineError =>
  new EngineError(
    "LOG_BEHIND",
    `that is signed, but ${self} has published only ${published.size} entries so far`,
  );

/** A 404 that is not cacheable, since the resource may exist later. */
const notFound = (detail: string): HttpAnswer => errorAnswer("NOT_FOUND", detail);
