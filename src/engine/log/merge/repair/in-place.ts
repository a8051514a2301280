/**
 * Repairs in place the damage that a scrub found in the log (docs/design/log.md). A row is
 * recomputed from others, fetched from a peer, or deleted if its writer can do without it.
 *
 * Invariants:
 * - A tile or bundle is replaced only by one that hashes to the tree's root. No peer is trusted.
 * - Full tiles and bundles never change, so they are replaced while the log runs. Any other row is
 *   rewritten only while its writer is stopped.
 */

import { equalBytes, readU64be, toHex } from "../../../base/bytes.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import { HASH_BYTES } from "../../../base/ids.ts";
import type { Task } from "../../../host/task.ts";
import { logKeys } from "../../../store/keys.ts";
import { truncateLogOps } from "../../format/append.ts";
import { rebuildStepOps } from "../../format/hash-index.ts";
import { eraseIndexOps } from "../../format/hash-rebuild.ts";
import { EMPTY_ROOT, edgeRoot } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import { TILE_WIDTH } from "../../format/tile.ts";
import type { MergeConfig, TreeHead } from "../config.ts";
import { readCurrentSize } from "../files.ts";
import { PUT_BUNDLE_FORMAT } from "../log-format.ts";
import { dropUnverifiedOps, headRecord, mergeRows, putEdge, readEdge } from "../records.ts";
import {
  isTreeFinding,
  type LogFinding,
  otherLogReplicas,
  type RowFinding,
  readOrDamage,
  type TreeFinding,
} from "./findings.ts";
import type { RepairRun } from "./run.ts";
import { isTreeRow, keyTagOf, readCheckedEdge } from "./scrub.ts";
import { RepairSources } from "./sources.ts";
import {
  isBatchSigned,
  lastRow,
  ROW_NUMBER_LIMIT,
  repairCounterOps,
  repairReceiptOps,
} from "./storage-rows.ts";
import { walkTree } from "./tree.ts";

/** Runs `work` while nothing else writes to the `log` database. */
export type RunExclusive = <T>(work: Task<T>) => Task<T>;

/** The order of repair, by key tag. Rows from which others are computed come first. */
const REPAIR_ORDER = "eyrnhp";

/**
 * Repairs the findings, and returns those that must wait for another member or for entries to be
 * signed. Throws STORE_CORRUPT or LOG_RANGE if too little is intact to repair a row.
 */
export function* repairLog(
  run: RepairRun,
  findings: readonly LogFinding[],
  exclusively: RunExclusive,
): Task<LogFinding[]> {
  const { config } = run;
  const sources = new RepairSources(run);
  const inTree = findings.filter(isTreeFinding);
  const unproven: TreeFinding[] =
    inTree.length === 0
      ? []
      : yield* walkTree(
          run,
          run.read((snap) => readEdge(snap, config.log)),
          { sources, only: inTree },
        );
  const left: LogFinding[] = unproven.filter((each) => !each.isGrowing);
  // While a tile or bundle is missing, its row cannot be told from a stray one, so no tree row is
  // deleted.
  const damaged = findings
    .filter((each) => each.kind === "row")
    .filter((row) => isStillDamaged(run, row) && !(left.length > 0 && isTreeRow(row)));
  const others = damaged.filter(({ key }) => keyTagOf(key) !== "q");
  if (others.length > 0 || unproven.length > left.length)
    left.push(...(yield* exclusively(mendRows(run, sources, others))));
  // Another storage node supplies these entries to the merge. Once signed, they are not needed.
  for (const row of damaged.filter(({ key }) => keyTagOf(key) === "q"))
    if (run.read((snap) => isBatchSigned(snap, config, numberOf(row.key))))
      yield* run.write([{ op: "del", key: row.key }]);
    else left.push({ ...row, detail: `${row.detail}, and its entries are not signed yet` });
  return left;
}

/** Fills an emptied index of the log's hashes. */
export function* refillIndex(run: RepairRun): Task {
  const { log } = run.config;
  for (; ; yield* run.pause()) {
    const batch = run.read((snap) =>
      rebuildStepOps(snap, log, "i", readEdge(snap, log).size, (from, to) =>
        new LogReader(snap, log).indexHashes(from, to),
      ),
    );
    if (batch === null) return;
    yield* run.write(batch);
  }
}

const numberOf = (key: Uint8Array): number => readU64be(key, key.length - 8) ?? ROW_NUMBER_LIMIT;

const isStillDamaged = (run: RepairRun, { key }: RowFinding): boolean =>
  run.read((snap) =>
    readOrDamage(() =>
      keyTagOf(key) === "e" ? readCheckedEdge(snap, run.config) : snap.peek("log", key),
    ),
  ) instanceof EngineError;

function* mendRows(
  run: RepairRun,
  sources: RepairSources,
  damaged: readonly RowFinding[],
): Task<LogFinding[]> {
  const { log, self, primary } = run.config;
  const left: LogFinding[] = [];
  const rank = ({ key }: RowFinding): number =>
    `${REPAIR_ORDER}${keyTagOf(key)}`.indexOf(keyTagOf(key));
  for (const row of damaged.filter((each) => !isTreeRow(each)).sort((a, b) => rank(a) - rank(b))) {
    if (!isStillDamaged(run, row)) continue;
    const batch =
      keyTagOf(row.key) === "h"
        ? yield* headOps(run, sources, row.key)
        : run.read((snap) => rowOps(snap, run.config, row.key, run.timeMs()));
    if (batch === null) left.push(row);
    else yield* run.write(batch);
  }
  // A copy drops its unverified tail, which the primary sends again.
  if (self !== primary) yield* run.write(run.read((snap) => dropUnverifiedOps(snap, log)));
  const edge = run.read((snap) => readEdge(snap, log));
  const unproven = yield* walkTree(run, edge, { sources, isExclusive: true, only: [] });
  if (unproven.length > 0) return [...left, ...unproven];
  const strays = damaged.filter((row) => isTreeRow(row) && isStillDamaged(run, row));
  yield* run.write(strays.map(({ key }) => ({ op: "del", key })));
  yield* refillIndex(run);
  return left;
}

function rowOps(snap: Snapshot, config: MergeConfig, key: Uint8Array, timeMs: number): Op[] {
  const { log, self, primary } = config;
  const tag = keyTagOf(key);
  const drop: Op[] = [{ op: "del", key }];
  switch (tag) {
    case "m":
      return [PUT_BUNDLE_FORMAT];
    case "e":
      return edgeOps(snap, config);
    case "y":
      return self === primary ? drop : copyOps(snap, config);
    case "p": {
      const newest = lastRow(snap, (size) => logKeys.head(log, size));
      return newest === null
        ? drop
        : [mergeRows.putPublished(log, headRecord.decode(newest.value))];
    }
    case "i":
    case "j":
      return eraseIndexOps({ log, space: tag });
    case "r":
      return repairReceiptOps(snap, config, key, timeMs);
    case "n":
      return repairCounterOps(snap, config);
    case "c":
    case "v":
      // The queue handler reads its files again, skips the duplicates, and writes both rows again.
      return [
        ...drop,
        ...config.storages.map((name): Op => ({ op: "del", key: logKeys.cursor(log, name) })),
      ];
    default:
      // The other rows (epoch fence, rollback check, staged and cosigned heads) are recreated when
      // needed.
      return drop;
  }
}

/** Recomputes the edge from the tiles. They must give the root that was recorded elsewhere. */
function edgeOps(snap: Snapshot, config: MergeConfig): Op[] {
  const { log, self, primary } = config;
  const { size, known } = self === primary ? primaryEnd(snap, config) : copyEnd(snap, config);
  const reader = new LogReader(snap, log);
  const root = edgeRoot(reader.edgeAt(known.size));
  if (!equalBytes(root, known.root))
    throw new EngineError(
      "STORE_CORRUPT",
      `the tiles give root ${toHex(root)} for size ${known.size}, but ${toHex(known.root)} was recorded`,
    );
  return [putEdge(log, reader.edgeAt(size))];
}

type End = { readonly size: number; readonly known: Pick<TreeHead, "size" | "root"> };
const NOTHING_KNOWN = { size: 0, root: EMPTY_ROOT };

function primaryEnd(snap: Snapshot, config: MergeConfig): End {
  const last = lastRow(snap, (n) => logKeys.order(config.log, n));
  const current = readCurrentSize(snap, config);
  return {
    size: last === null ? 0 : last.number * TILE_WIDTH + last.value.length / HASH_BYTES,
    known: current.kind === "ok" ? current.value : NOTHING_KNOWN,
  };
}

function copyEnd(snap: Snapshot, { log }: MergeConfig): End {
  const { verifiedSize: size, verifiedRoot: root } = mergeRows.copy(snap, log);
  return { size, known: { size, root } };
}

/** Rebuilds a replica's row of sizes. Only entries up to its newest checkpoint count as verified. */
function copyOps(snap: Snapshot, { log }: MergeConfig): Op[] {
  const { size } = readEdge(snap, log);
  const [verified = NOTHING_KNOWN] = [mergeRows.published, mergeRows.cosigned]
    .map((read) => readOrDamage(() => read(snap, log)))
    .filter((head): head is TreeHead => head !== null && !(head instanceof EngineError))
    .sort((a, b) => b.size - a.size);
  return [
    ...truncateLogOps(snap, log, size, ROW_NUMBER_LIMIT),
    mergeRows.putCopy(log, {
      orderSize: size,
      storedSize: size,
      verifiedSize: verified.size,
      verifiedRoot: verified.root,
    }),
  ];
}

/**
 * Refetches an earlier checkpoint, or drops it if no copy has it, since it only serves proofs of
 * its size. Returns null while a copy that may have it is silent.
 */
function* headOps(run: RepairRun, sources: RepairSources, key: Uint8Array): Task<Op[] | null> {
  const { config } = run;
  const size = numberOf(key);
  for (const peer of otherLogReplicas(config)) {
    const [head] = yield* sources.heads(peer, size, size + 1);
    if (head !== undefined) return [mergeRows.putHead(config.log, head)];
  }
  const published = run.read((snap) => mergeRows.published(snap, config.log));
  if (published?.size === size) return [mergeRows.putHead(config.log, published)];
  return sources.haveAllAnswered ? [{ op: "del", key }] : null;
}
