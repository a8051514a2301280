/**
 * Verbs that use a log as a client does: proofs, checkpoints, entry lookup, a scrub, and a check
 * that recomputes everything from one node's disk. `log/verify.ts` is asynchronous and scenarios
 * cannot await, so this file has a synchronous version for small logs, which checks every entry,
 * tile and published head.
 */
import { equalBytes, fromHex, fromUtf8, readU64be, toHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Hash, LogId, NodeId } from "../../base/ids.ts";
import { escapeLine } from "../../base/text.ts";
import { openCheckpoint } from "../../log/format/checkpoint.ts";
import { LENGTH_BYTES } from "../../log/format/entry.ts";
import { leafHash, leafHashes, merkleRoot } from "../../log/format/merkle.ts";
import { checkConsistency } from "../../log/format/proof.ts";
import { encodeProof, parseProof, verifyProofFile } from "../../log/format/proof-file.ts";
import { LogReader } from "../../log/format/reader.ts";
import { TILE_WIDTH } from "../../log/format/tile.ts";
import type { MergeConfig, TreeHead } from "../../log/merge/config.ts";
import { findEntries } from "../../log/merge/find.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { repairLog } from "../../log/merge/repair/in-place.ts";
import { scrubLog } from "../../log/merge/repair/scrub.ts";
import { runRepair } from "../../sim/log/repair.ts";
import { shortenHashes, withTrace } from "../../sim/log/report.ts";
import type { ScriptedLog } from "../../sim/log/scripted.ts";
import type { DiskSnapshot } from "../../sim/world/disk.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { DAEMON } from "../../sim/world/process.ts";
import { logKeys } from "../../store/keys.ts";
import type { Verb } from "../verbs/area.ts";
import { findNodeInRole, type MergeSim } from "./verbs.ts";

const TAIL_COUNT = 10;
const TAIL_COUNT_MAX = 100;
const CHUNK_BYTES = 8 * 1_024 * 1_024;

export const logVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "log checkpoint",
    usages: ["[NODE] [size=N]"],
    example: "log checkpoint f",
    summary: "print the signed checkpoint of a node's head",
    isReading: true,
    run({ scenario }, words) {
      const size = words.has("size") ? words.count("size") : null;
      const { head } = headOf(scenario, words.optional("node"), size);
      return fromUtf8(head.note).trimEnd().split("\n");
    },
  },
  {
    name: "log proof",
    usages: ["INDEX [size=N] [node=NODE]", "against=OLD [size=N] [node=NODE]"],
    example: "log proof 3 size=90",
    summary:
      "prove that an entry is in a published head, or that the head extends an older size; built from the tiles and checked offline",
    isReading: true,
    run({ scenario }, words) {
      const node = words.key("node");
      const size = words.has("size") ? words.count("size", 0) : null;
      const against = words.has("against") ? words.count("against", 0) : null;
      const found = headOf(scenario, node, size);
      const line =
        against === null
          ? inclusionLine(found, words.count("index"))
          : consistencyLine(found, against);
      return [line];
    },
  },
  {
    name: "log tail",
    usages: ["[text] [from=N] [node=NODE]"],
    example: "log tail",
    summary: "prove and print the last 10 signed entries, or up to 100 from an index",
    isReading: true,
    run({ scenario }, words) {
      const found = headOf(scenario, words.key("node"), null);
      const { size } = found.head;
      const from = words.count("from", Math.max(0, size - TAIL_COUNT));
      const isText = words.flag("text");
      if (from > size)
        throw new EngineError("LOG_RANGE", `--from ${from}: the log has ${size} signed entries`);
      if (from === size) return [`no entries from ${from} on`];
      const to = Math.min(size, from + TAIL_COUNT_MAX);
      const lines = Array.from({ length: to - from }, (_, at) => {
        const { entry, leaf } = provenEntry(found, from + at);
        return `${from + at}  ${isText ? escapeLine(new TextDecoder().decode(entry)) : shortenHashes(`${toHex(leaf)}  ${entry.length}`)}`;
      });
      return to < size ? [...lines, `… and ${size - to} more`] : lines;
    },
  },
  {
    name: "log verify",
    usages: ["[NODE…]"],
    example: "log verify p s1 f",
    summary:
      "recompute everything from a node's disk: entries, tiles, root, signature and each published head (default: all nodes that keep the log)",
    isReading: true,
    run({ scenario }, words) {
      const named = words.rest();
      const ids = named.length > 0 ? named : keepersOf(scenario);
      const lines = ids.map((id) => `${id}: ${verdict(scenario, id)}`);
      // The real command asks the nodes. Where none runs, its user names their directories.
      const { world } = scenario;
      const down = keepersOf(scenario).filter((id) => world.running(id, DAEMON) === null);
      if (named.length > 0 || down.length === 0 || down.length === ids.length) return lines;
      const caveat = `down, so only the disk could be read: ${down.join(" ")}`;
      return [...lines, world.trace.report("UNAVAILABLE", caveat)];
    },
  },
  {
    name: "log scrub",
    usages: ["[NODE] [repair=yes]"],
    example: "log scrub f repair=yes",
    summary:
      "check every row of a node's log, or of each that runs; with repair=yes, mend the damage from the other nodes",
    run({ scenario }, words) {
      const isRepairing = words.oneOf("repair", ["yes", "no"], "no") === "yes";
      const named = words.optional("node");
      words.done();
      const ids =
        named === null
          ? keepersOf(scenario).filter((id) => scenario.world.running(id, DAEMON) !== null)
          : [findNodeInRole(scenario.nodesByRole, named, "node")];
      return withTrace(scenario, () => ids.flatMap((id) => scrub(scenario, id, isRepairing)));
    },
  },
  {
    name: "log find",
    usages: ["TEXT [node=NODE]", "HASH [node=NODE]"],
    example: "log find hello",
    summary: "find an entry by its text or leaf hash",
    isReading: true,
    run({ scenario }, words) {
      const node = words.key("node");
      const text = words.text("text");
      const hash = text.length === 64 ? fromHex(text) : null;
      const leaf = hash ?? leafHash(utf8(text));
      const id =
        node === null ? scenario.primary : findNodeInRole(scenario.nodesByRole, node, "node");
      const { indexes, currentSize } = findEntries(scenario.snapOf(id), scenario.config(id), leaf);
      const [index] = indexes;
      const signed = scenario.signedSize ?? 0;
      if (index === null || index === undefined)
        return [shortenHashes(`${id}: leaf ${toHex(leaf)} is not in the order of ${currentSize}`)];
      return [
        shortenHashes(
          `${id}: leaf ${toHex(leaf)} is entry ${index} of ${currentSize}, ${index < signed ? `signed in ${signed}` : "not signed yet"}`,
        ),
      ];
    },
  },
];

/** The nodes that keep the log. */
const keepersOf = ({ shape }: ScriptedLog): NodeId[] => [
  ...new Set([shape.primary, ...shape.secondaries, ...shape.frontends]),
];

function scrub(scenario: ScriptedLog, id: NodeId, isRepairing: boolean): string[] {
  if (scenario.world.running(id, DAEMON) === null)
    throw new EngineError("UNAVAILABLE", `${id} is down`);
  return runRepair(scenario, id, function* (run, exclusively) {
    const { size, findings } = yield* scrubLog(run);
    if (findings.length === 0) return [`${id}: ${size} entries, no damage`];
    const found = findings.map(({ detail }) => `${id}: ${detail}`);
    const damaged = (line: string): string => scenario.world.trace.report("STORE_CORRUPT", line);
    if (!isRepairing) return found.map(damaged);
    if (findings.some(({ kind }) => kind === "structure"))
      return [...found, damaged(`${id}: cannot be repaired in place`)];
    const left = yield* repairLog(run, findings, exclusively);
    const waiting = left.map(({ detail }) => damaged(`${id}: not repaired: ${detail}`));
    return [...found, ...(left.length === 0 ? [`${id}: repaired`] : waiting)];
  });
}

// ------------------------------------------------------------------ heads

type Found = {
  readonly id: NodeId;
  readonly config: MergeConfig;
  readonly head: TreeHead;
  readonly reader: LogReader;
};

/** A node's newest tree head (published, else cosigned, else signed), or its published head of exactly `size`. */
function headOf(scenario: ScriptedLog, node: string | null, size: number | null): Found {
  const id =
    node === null
      ? (scenario.shape.frontends[0] ?? scenario.primary)
      : findNodeInRole(scenario.nodesByRole, node, "node");
  const config = scenario.config(id);
  const snap = scenario.snapOf(id);
  const head = size === null ? lastHead(snap, config.log) : mergeRows.head(snap, config.log, size);
  if (head === null)
    throw new EngineError(
      "NOT_FOUND",
      size === null ? `${id} has no head` : `${id} published no head of size ${size}`,
    );
  return { id, config, head, reader: new LogReader(snap, config.log) };
}

const lastHead = (snap: DiskSnapshot, log: LogId): TreeHead | null =>
  mergeRows.published(snap, log) ??
  mergeRows.cosigned(snap, log) ??
  mergeRows.register(snap, log)?.head ??
  null;

// ------------------------------------------------------------------ proofs

type Proven = Record<"entry" | "leaf" | "path" | "root", Uint8Array> & { size: number };

/** Builds a proof from the tiles, encodes and parses it, and verifies it with only the log's key. */
function provenEntry({ config, head, reader }: Found, index: number): Proven {
  const text = encodeProof({
    index,
    path: reader.inclusion(index, head.size),
    checkpoint: fromUtf8(head.note),
    extra: null,
  });
  const proof = parseProof(text);
  const { bundle } = reader.entries(index, index + 1, CHUNK_BYTES);
  const leaf = leafHashes(bundle);
  const { size, root } = verifyProofFile(proof, {
    vkey: { name: config.origin, type: 1, publicKey: config.logPublicKey },
    leaf,
  });
  return { entry: bundle.subarray(LENGTH_BYTES), leaf, path: proof.path, root, size };
}

function inclusionLine(found: Found, index: number): string {
  const { leaf, path, root, size } = provenEntry(found, index);
  return shortenHashes(
    `${found.id}: entry ${index}, leaf ${toHex(leaf)}, ${manyHashes(path)} to root ${toHex(root)} of signed size ${size}`,
  );
}

function consistencyLine({ id, config, head, reader }: Found, oldSize: number): string {
  const { size: newSize, root: newRoot } = openCheckpoint(head.note, {
    origin: config.origin,
    publicKey: config.logPublicKey,
  });
  const path = reader.consistency(oldSize, newSize);
  checkConsistency({ oldSize, oldRoot: reader.rootAt(oldSize), newSize, newRoot, path });
  return shortenHashes(
    `${id}: signed size ${newSize} extends size ${oldSize}, ${manyHashes(path)} to both roots`,
  );
}

// ------------------------------------------------------------------ the check

function verdict(scenario: ScriptedLog, node: string): string {
  const id = findNodeInRole(scenario.nodesByRole, node, "node");
  const config = scenario.config(id);
  const snap = scenario.snapOf(id);
  try {
    const head = lastHead(snap, config.log);
    if (head === null) return "no head yet";
    const heads = checkLog(snap, config, head);
    return `${head.size} entries, ${heads === 1 ? "1 head" : `${heads} heads`}: everything derives`;
  } catch (error) {
    if (error instanceof EngineError)
      return shortenHashes(reportError(scenario.world, error.code, error.message));
    throw error;
  }
}

/** Verifies a log, and throws at the first difference. Returns the number of heads that it checked. */
function checkLog(snap: DiskSnapshot, config: MergeConfig, head: TreeHead): number {
  const reader = new LogReader(snap, config.log);
  const leaves = checkEntries(reader, head.size);
  checkTiles(reader, leaves);
  const key = { origin: config.origin, publicKey: config.logPublicKey };
  const published = [
    ...snap.range("log", logKeys.head(config.log, 0), logKeys.head(config.log, head.size)),
  ];
  const heads = [
    ...published.map(([rowKey]) =>
      mergeRows.head(snap, config.log, readU64be(rowKey, rowKey.length - 8) ?? 0),
    ),
    head,
  ];
  for (const each of heads) {
    if (each === null) continue;
    const { size, root } = openCheckpoint(each.note, key);
    mustBe(
      merkleRoot(leaves.subarray(0, size * 32)),
      root,
      `size ${size}: folded from the entries`,
    );
    mustBe(reader.rootAt(size), root, `size ${size}: from the tiles`);
  }
  return heads.length;
}

function checkEntries(reader: LogReader, size: number): Uint8Array {
  const leaves = new Uint8Array(size * 32);
  for (let at = 0; at < size;) {
    const { bundle, to } = reader.entries(at, size, CHUNK_BYTES);
    const hashes = leafHashes(bundle);
    const order = reader.orderHashes(at, to);
    for (let i = 0; at + i < to; i++) {
      if (!equalBytes(hashAt(hashes, i), hashAt(order, i)))
        throw new EngineError(
          "LOG_ENTRY_MISMATCH",
          `entry ${at + i} hashes to ${toHex(hashAt(hashes, i))}, the order says ${toHex(hashAt(order, i))}`,
        );
    }
    leaves.set(hashes, at * 32);
    at = to;
  }
  return leaves;
}

/** Recomputes every upper tile from the tiles below it. */
function checkTiles(reader: LogReader, leaves: Uint8Array): void {
  let below = leaves;
  for (let level = 1; below.length >= TILE_WIDTH * 32; level++) {
    const count = Math.floor(below.length / (TILE_WIDTH * 32));
    const derived = new Uint8Array(count * 32);
    for (let i = 0; i < count; i++)
      derived.set(
        merkleRoot(below.subarray(i * TILE_WIDTH * 32, (i + 1) * TILE_WIDTH * 32)),
        i * 32,
      );
    for (let n = 0; n * TILE_WIDTH < count; n++) {
      const width = Math.min(TILE_WIDTH, count - n * TILE_WIDTH);
      const tile = reader.tile(level, n, width);
      for (let i = 0; i < width; i++)
        mustBe(
          hashAt(tile, i),
          hashAt(derived, n * TILE_WIDTH + i),
          `hash ${i} of tile ${level}/${n}:`,
        );
    }
    below = derived;
  }
}

const hashAt = (hashes: Uint8Array, i: number): Hash => hashes.subarray(i * 32, i * 32 + 32);
const manyHashes = (path: Uint8Array): string =>
  path.length === 32 ? "1 hash leads" : `${path.length / 32} hashes lead`;

function mustBe(mine: Hash, wanted: Hash, what: string): void {
  if (!equalBytes(mine, wanted))
    throw new EngineError("LOG_ROOT_MISMATCH", `${what} ${toHex(mine)}, expected ${toHex(wanted)}`);
}
