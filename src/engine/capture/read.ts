/**
 * Reads a capture into a cluster image for the simulator (docs/design/capture.md). It gives the masked
 * rows placeholder content, and relinks the hash chain of the Paxos versions.
 */
import { readFileSync, statSync } from "node:fs";
import { gunzipSync } from "node:zlib";
import {
  type ClusterImage,
  DISK_STATES,
  type ImageDisk,
  type ImageFile,
  type ImageSettings,
  type NodeImage,
  withoutPrivateKeys,
} from "../assembly/image.ts";
import { equalBytes, readU64be } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { escapeLine, sizeText } from "../base/text.ts";
import { putWitnessFile } from "../log/merge/publish/witness-file.ts";
import { fileError } from "../os/write-file.ts";
import { readAccepted } from "../paxos/records.ts";
import { peerAckRow } from "../paxos/remembered.ts";
import { type ChunkId, chunkRow, inlineRow, keyParts, prefixes } from "../s3/metadata/schema.ts";
import { decodeBatch, encodeBatch } from "../store/batch.ts";
import { localKeys } from "../store/keys.ts";
import { errnoOf } from "../store/os/file-system.ts";
import { rankedRowsOfTree } from "../store/ranked.ts";
import { batchHash } from "../store/versions.ts";
import { oldLinesEndWithFullDisk } from "./events.ts";
import { factsIn } from "./facts.ts";
import {
  BAD_ROWS_OMITTED,
  CAPTURE_FORMAT,
  CAPTURE_MAGIC,
  type CapturedRow,
  type CaptureRecord,
  DISK_OMITTED,
  decodeCaptureFrame,
  FrameReader,
  parseSettings,
  type RecordOf,
  STORE_OMITTED,
} from "./format.ts";
import { gcPeriodically } from "./garbage.ts";
import { type HashRewriter, NO_ROOT, rehashedRegister } from "./log-rows.ts";
import {
  ACCEPTED_KEY,
  latin1Key,
  mapAcceptedBatch,
  type StoreDb,
  VERSION_KEY,
} from "./mask-store.ts";
import { type LazyRow, type LazyValue, materialize, packedRows } from "./packed-rows.ts";
import { imageFileOf, standInChunkBlock, standInFiles } from "./stand-in-files.ts";
import { type BuiltLogPrefix, StandInLog, standInLeaves } from "./stand-in-log.ts";

/** The size limit of the decompressed file. Opening it takes about five times as much memory. */
const CONTENT_BYTES_MAX = 512 * 1_024 * 1_024;
const HASH_BYTES = 32;
const GZIP_START = Uint8Array.of(0x1f, 0x8b);
const OTHER_FILE = "it does not begin like one";
const CUT_SHORT = "it is cut short";
const INLINE_PREFIX = latin1Key(prefixes.inline);

/** One node's records in a capture. Rows stay encoded until needed, as decoded ones take several times the memory. */
type Captured = RecordOf<"node"> & {
  readonly records: CaptureRecord[];
  readonly rowFrames: { readonly db: Db; readonly frame: Uint8Array }[];
};
type Db = RecordOf<"rows">["db"];

const allOf = <Kind extends CaptureRecord["kind"]>({ records }: Captured, kind: Kind) =>
  records.filter((each): each is RecordOf<Kind> => each.kind === kind);

function* rowsOf(node: Captured, db: Db): Generator<CapturedRow, undefined> {
  const isWhole =
    db === "log"
      ? allOf(node, "log").length > 0
      : !allOf(node, "problem").some(({ what }) => what === STORE_OMITTED);
  for (const { frame } of isWhole ? node.rowFrames.filter((each) => each.db === db) : []) {
    yield* (decodeCaptureFrame(frame) as RecordOf<"rows">).rows;
    gcPeriodically();
  }
}

/** Loads a capture file. Throws CAPTURE_DAMAGED, STORE_FORMAT, INPUT_TOO_LARGE, NOT_FOUND or NOT_ALLOWED. */
export function readCapture(path: string): ClusterImage {
  try {
    const { nodes, findings } = contentOf(framesOf(path));
    const { gists: advice = [], hasSlowPart = false } =
      factsIn("advice", nodes[0]?.records ?? [])[0] ?? {};
    return {
      nodes: imagesOf(nodes),
      findings,
      advice,
      hasSlowPart,
      isMasked: true,
      [Symbol.dispose]() {},
    };
  } catch (cause) {
    if (!(cause instanceof Error)) throw cause;
    if ("syscall" in cause) throw fileError(path, cause);
    const code = errnoOf(cause);
    if (code === "STORE_FORMAT" || code === "INPUT_TOO_LARGE") throw cause;
    if (code === "ERR_BUFFER_TOO_LARGE") throw tooLarge(path);
    const what = code === "Z_BUF_ERROR" ? CUT_SHORT : cause.message;
    throw new EngineError("CAPTURE_DAMAGED", `${path} is not a whole capture: ${what}`, { cause });
  }
}

const tooLarge = (path: string): EngineError =>
  new EngineError(
    "INPUT_TOO_LARGE",
    `${path} holds more than ${sizeText(CONTENT_BYTES_MAX)}, which is too much for a world`,
  );

function framesOf(path: string): Uint8Array {
  if (statSync(path).size > CONTENT_BYTES_MAX) throw tooLarge(path);
  const packed = readFileSync(path);
  if (!equalBytes(packed.subarray(0, GZIP_START.length), GZIP_START)) throw new Error(OTHER_FILE);
  const content = gunzipSync(packed, { maxOutputLength: CONTENT_BYTES_MAX });
  const format = content[CAPTURE_MAGIC.length];
  if (format === undefined || !equalBytes(content.subarray(0, CAPTURE_MAGIC.length), CAPTURE_MAGIC))
    throw new Error(OTHER_FILE);
  if (format < 1 || format > CAPTURE_FORMAT)
    throw new EngineError(
      "STORE_FORMAT",
      `${path} is a capture of format ${format}, this build reads 1 to ${CAPTURE_FORMAT}`,
    );
  return content.subarray(CAPTURE_MAGIC.length + 1);
}

function contentOf(frames: Uint8Array): { nodes: Captured[]; findings: string[] | null } {
  const nodes = new Map<number, Captured>();
  const reader = new FrameReader();
  let findings: string[] | null = null;
  let isEnded = false;
  for (const { node, content, frame } of reader.take(frames)) {
    if (isEnded) throw new Error("something follows its end");
    if (content.kind === "end") isEnded = true;
    else if (content.kind === "findings") findings = content.gists.map(escapeLine);
    else if (content.kind === "node") nodes.set(node, { ...content, records: [], rowFrames: [] });
    else if (content.kind === "rows")
      nodes.get(node)?.rowFrames.push({ db: content.db, frame: new Uint8Array(frame) });
    else nodes.get(node)?.records.push(content);
    gcPeriodically();
  }
  if (!isEnded || reader.isInsideFrame) throw new Error(CUT_SHORT);
  return { nodes: [...nodes].sort(([a], [b]) => a - b).map(([, node]) => node), findings };
}

/** Builds the primary's `witnesses` status file if a witness was failing, with the simulator's witness names. */
function witnessFiles(
  faults: RecordOf<"faults"> | undefined,
  { merge }: ImageSettings,
  timeMs: number,
): [string, ImageFile][] {
  if (faults === undefined || !faults.witnesses.some(({ isFailing }) => isFailing)) return [];
  const witnesses = faults.witnesses.map(({ isFailing }, at) => ({
    name: `w${at + 1}`,
    size: null,
    error: isFailing ? "it failed in the real cluster" : null,
    timeMs,
  }));
  const withheld = faults.isWithheld ? "too few witnesses have cosigned" : null;
  const made = putWitnessFile(withoutPrivateKeys(merge), { withheld, witnesses, note: "" });
  return made.change === "replace" ? [[made.file, imageFileOf(made.bytes)]] : [];
}

function checkedDisk(
  { dir, state, isSeparate, key }: ImageDisk,
  reportedKey: string | undefined,
): ImageDisk {
  if (!DISK_STATES.includes(state)) throw new Error("a disk has an unknown state");
  return { dir: escapeLine(dir), state, isSeparate, key: key ?? reportedKey };
}

/** Returns a lookup of the sizes of coded chunks. It reads the rows of all nodes when it is first used. */
function codedSizeFinder(captured: readonly Captured[]): (id: ChunkId) => number | undefined {
  let sizes: Map<ChunkId, number> | null = null;
  function* entries(): Generator<[ChunkId, number]> {
    for (const node of captured)
      for (const { key, value } of rowsOf(node, "replicated")) {
        if (!equalBytes(key.subarray(0, prefixes.chunk.length), prefixes.chunk)) continue;
        const { size, shards } = chunkRow.decode(value);
        if (shards.length > 0) yield [keyParts.chunk(key), size];
      }
  }
  return (id) => {
    sizes ??= new Map(entries());
    return sizes.get(id);
  };
}

function imagesOf(captured: readonly Captured[]): NodeImage[] {
  const shared: BuiltLogPrefix[] = [];
  const nodes = captured.flatMap((node) =>
    allOf(node, "settings").map(({ json, isBackup, hasLogKey, timeMs }) => {
      const { disks = [], ...settings } = parseSettings(json) as ImageSettings & {
        disks?: ImageDisk[];
      };
      const [sizes] = allOf(node, "log");
      const order = sizes === undefined ? [] : allOf(node, "order").map(({ tokens }) => tokens);
      const log = new StandInLog(
        settings.merge,
        order,
        sizes ?? { treeSize: 0, storedSize: 0 },
        shared,
      );
      return { node, settings, log, facts: { isBackup, hasLogKey, timeMs, disks } };
    }),
  );
  // A root beyond a node's own log is taken from the longest log.
  const [longest] = nodes.map(({ log }) => log).sort((a, b) => b.treeSize - a.treeSize);
  const hashesOf = (log: StandInLog | undefined): HashRewriter => ({
    root: (size) => log?.rootAt(size) ?? longest?.rootAt(size) ?? NO_ROOT,
    leaves: standInLeaves,
  });
  const stores = new StandInStores(captured, hashesOf(longest));
  const codedSizeOf = codedSizeFinder(captured);
  return nodes.map(({ node, settings, log, facts }) => {
    const shapes = { blockBytes: settings.s3.blockBytes, codedSizeOf };
    const chunks = allOf(node, "chunks").flatMap((each) => each.chunks);
    const small = chunks.flatMap((chunk): LazyRow[] => {
      const value = { length: chunk.bytes, make: () => standInChunkBlock(chunk, 0, shapes) };
      return chunk.isRow ? [{ key: Uint8Array.fromHex(chunk.id), version: 0, value }] : [];
    });
    const [faults] = allOf(node, "faults");
    const [reported] = factsIn("diskKeys", node.records);
    const problems = allOf(node, "problem");
    const isFull =
      factsIn("fullDisk", node.records)[0]?.isFull ?? oldLinesEndWithFullDisk(node.events);
    const notesOf = (some: typeof problems): string[] => [
      ...some.map(({ what, code }) => escapeLine(`${what} (${code})`)),
      ...(isFull ? ["its real disk was full, but has room in this world"] : []),
    ];
    const image = {
      ...facts,
      disks: (faults ?? facts).disks.map((disk, at) => checkedDisk(disk, reported?.keys[at])),
      freeBytes: new Map(
        factsIn("disk", node.records).map(({ key, freeBytes }) => [key, freeBytes]),
      ),
      setup: factsIn("setup", node.records).at(-1) ?? {},
      unreached: faults?.unreached ?? [],
      id: settings.merge.self,
      settings,
      wasRunning: node.wasRunning,
      lacksDamagedRows: problems.some(({ what }) => what.startsWith(BAD_ROWS_OMITTED)),
      dbs: {
        replicated: packedRows(stores.rowsOf(node, "replicated")),
        local: packedRows(stores.rowsOf(node, "local")),
        accepts: packedRows(stores.rowsOf(node, "accepts")),
        log: rankedRowsOfTree(log.withRows([...rowsOf(node, "log")], hashesOf(log))),
        small: packedRows(small),
      },
      files: new Map([
        ...log.files(allOf(node, "file"), hashesOf(log)),
        ...witnessFiles(faults, settings, facts.timeMs),
        ...standInFiles(node.records, shapes),
      ]),
      events: node.events.map(escapeLine),
      notes: notesOf(problems),
      // What the capture lacks of the real node. A missing disk or damaged rows do not count: the node
      // lacks them too.
      gaps: notesOf(
        problems.filter(({ what }) => what !== DISK_OMITTED && !what.startsWith(BAD_ROWS_OMITTED)),
      ),
    };
    node.rowFrames.length = 0;
    return image;
  });
}

/** Rebuilds all nodes' stores from masked rows. Paxos versions that were equal on two nodes stay equal. */
class StandInStores {
  private readonly hashes: HashRewriter;
  /** The rebuilt batches, by the keyed hash of the real batch. */
  private readonly batches = new Map<string, Uint8Array>();
  /** The disk IDs of running nodes. What other nodes recorded about them may be newer than their own snapshots. */
  private readonly runningBirths: readonly string[];

  constructor(nodes: readonly Captured[], hashes: HashRewriter) {
    this.hashes = hashes;
    const versions = nodes.flatMap((node) => [
      ...rowsOf(node, "replicated")
        .filter(({ key }) => key[6] === 0 && VERSION_KEY.test(latin1Key(key)))
        .map(({ key, value }) => ({ version: readU64be(key, key.length - 8) ?? 0, batch: value })),
      ...rowsOf(node, "accepts")
        .filter(({ key }) => ACCEPTED_KEY.test(latin1Key(key)))
        .map(({ key, value }) => readAccepted(key, value)),
    ]);
    for (const { batch } of versions.sort((a, b) => a.version - b.version)) this.chained(batch);
    this.runningBirths = nodes
      .flatMap((node) => (node.wasRunning ? [...rowsOf(node, "local")] : []))
      .flatMap(({ key, value }) => (equalBytes(key, localKeys.birth()) ? value.toHex() : []));
  }

  rowsOf(node: Captured, db: StoreDb): Iterable<LazyRow> {
    return rowsOf(node, db).flatMap((row) => {
      const isOfPeer = db === "accepts" && latin1Key(row.key).startsWith("paxos/peer/");
      if (isOfPeer && this.runningBirths.includes(peerAckRow.decode(row.value).birth.toHex()))
        return [];
      const value = this.valueOf(row.key, row.value);
      return [value === row.value ? row : { ...row, value }];
    });
  }

  private valueOf(key: Uint8Array, value: Uint8Array): Uint8Array | LazyValue {
    const chars = latin1Key(key);
    if (VERSION_KEY.test(chars)) return this.chained(value);
    if (ACCEPTED_KEY.test(chars))
      return mapAcceptedBatch(key, value, (batch) => this.chained(batch));
    if (chars.startsWith("log/register/")) return rehashedRegister(key, value, this.hashes);
    if (!chars.startsWith(INLINE_PREFIX)) return value;
    const length = readU64be(value) ?? 0;
    return { length, make: () => inlineRow.encode({ data: new Uint8Array(length) }) };
  }

  /** Links a masked batch to its predecessor, which must have been linked before if any node has it. */
  private chained(masked: Uint8Array): Uint8Array {
    return this.batches.getOrInsertComputed(masked.slice(0, HASH_BYTES).toHex(), () => {
      const { batch, prev } = decodeBatch(masked.subarray(HASH_BYTES));
      const ops = batch.map(
        (op): Op =>
          op.op === "put" ? { ...op, value: materialize(this.valueOf(op.key, op.value)) } : op,
      );
      const before = prev === null ? undefined : this.batches.get(prev.toHex());
      return encodeBatch(ops, before === undefined ? prev : batchHash(before));
    });
  }
}
