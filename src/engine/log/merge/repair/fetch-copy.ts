/**
 * Fetches a whole copy of the log from the other members into an empty database
 * (docs/design/log.md). `surveyCopies` asks how far they are, `chooseTarget` picks the tree, and
 * `fetchCopy` proves each piece against its root before storing it. The caller decides whether the
 * old copy may be given up, and keeps all other writers away.
 */

import { concatBytes, equalBytes, toHex } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { HASH_BYTES, type NodeId } from "../../../base/ids.ts";
import { spawn, type Task, whenAll } from "../../../host/task.ts";
import { eraseIndexOps } from "../../format/hash-rebuild.ts";
import { EMPTY_EDGE, edgeRoot, extendEdge, type MerkleEdge } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import { tilesOf } from "../../format/tile.ts";
import type { MergeConfig, TreeHead } from "../config.ts";
import type { CopySummary } from "../copy/pieces.ts";
import { mergeRows, putEdge } from "../records.ts";
import { otherLogReplicas } from "./findings.ts";
import { refillIndex } from "./in-place.ts";
import type { RepairRun } from "./run.ts";
import { RepairSources } from "./sources.ts";
import { walkTree } from "./tree.ts";

type SizeAndRoot = Pick<TreeHead, "size" | "root">;

export type CopySurvey = {
  readonly copies: ReadonlyMap<NodeId, CopySummary>;
  /** The members that gave no usable summary: they are unreachable, damaged, or still in an older epoch. */
  readonly missing: readonly NodeId[];
};

export type FetchTarget = SizeAndRoot & {
  /** The member whose copy of the log has verified this tree. */
  readonly holder: NodeId;
  /** The newest signed checkpoint that is known. The tree must extend it. */
  readonly signed: SizeAndRoot;
  /** The newest signed checkpoint as a frontend serves it, or null if none does yet. */
  readonly published: TreeHead | null;
};

export function* surveyCopies(run: RepairRun): Task<CopySurvey> {
  const { config } = run;
  const sources = new RepairSources(run);
  const holders = otherLogReplicas(config);
  const peers = [...new Set([...holders, ...config.storages])].filter((id) => id !== config.self);
  // A promoted primary also fetches unsigned entries, so its sources must be in its epoch.
  const isPromoted = config.self === config.primary && config.epoch > 1;
  function* summaryOf(peer: NodeId): Task<CopySummary | null> {
    return isPromoted && (yield* sources.isOfOlderEpoch(peer))
      ? null
      : yield* sources.summary(peer);
  }
  const pending = peers.map((peer) => spawn(summaryOf(peer)));
  yield* whenAll(pending);
  const summaries = pending.map((each) => each.result());
  const copies = new Map<NodeId, CopySummary>();
  for (const [i, peer] of peers.entries()) {
    const summary = summaries[i];
    if (summary && holders.includes(peer)) copies.set(peer, summary);
  }
  return { copies, missing: peers.filter((_, i) => summaries[i] === null) };
}

/**
 * Chooses the tree to fetch. A secondary or frontend fetches the newest signed tree, and the
 * primary sends it the rest. The primary fetches the longest tree that any copy has verified, which
 * it could otherwise contradict. `register` is the newest head that this node knows of. Null if no
 * copy has it.
 */
export function chooseTarget(
  { self, primary }: MergeConfig,
  { copies }: CopySurvey,
  register: SizeAndRoot | null,
): FetchTarget | null {
  const heads = [...copies.values()].flatMap(({ published }) => published ?? []);
  const [newest = null] = heads.sort((a, b) => b.size - a.size);
  const published = newest !== null && newest.size >= (register?.size ?? 0) ? newest : null;
  const signed = published ?? register ?? { size: 0, root: edgeRoot(EMPTY_EDGE) };
  const [longest] = [...copies].sort(([, a], [, b]) => b.size - a.size);
  if (longest === undefined || longest[1].size < signed.size) return null;
  const { size, root } = self === primary ? longest[1] : signed;
  return { size, root, holder: longest[0], signed, published };
}

/**
 * Fetches and stores the target. Throws UNAVAILABLE if no member supplies a piece, and
 * LOG_ROOT_MISMATCH if the tree does not extend the signed one. The edge is written after the tree,
 * so an unfinished copy counts as empty.
 */
export function* fetchCopy(run: RepairRun, target: FetchTarget): Task {
  const { log, self, primary, frontends } = run.config;
  const { size, root, signed, published } = target;
  const sources = new RepairSources(run);
  const edge = yield* fetchEdge(run, sources, target);
  const [lacking] = yield* walkTree(run, edge, { sources, isExclusive: true });
  if (lacking !== undefined)
    throw new EngineError("UNAVAILABLE", `${lacking.detail}, and no other node supplies it`);
  const mine = run.read((snap) => new LogReader(snap, log).rootAt(signed.size));
  if (!equalBytes(mine, signed.root))
    throw new EngineError(
      "LOG_ROOT_MISMATCH",
      `size ${signed.size}: the copy of ${target.holder} has root ${toHex(mine)}, but ${toHex(signed.root)} was signed`,
    );
  const sizes = { orderSize: size, storedSize: size, verifiedSize: size, verifiedRoot: root };
  yield* run.write([
    putEdge(log, edge),
    ...(self === primary ? [] : [mergeRows.putCopy(log, sizes)]),
    ...eraseIndexOps({ log, space: "i" }),
  ]);
  yield* refillIndex(run);
  if (!frontends.includes(self)) return;
  yield* fetchHeads(run, sources, signed.size);
  if (published !== null)
    yield* run.write([mergeRows.putPublished(log, published), mergeRows.putHead(log, published)]);
}

/** Computes the right edge from a peer's partial tiles, which can only be verified together. */
function* fetchEdge(
  { config }: RepairRun,
  sources: RepairSources,
  { size, root }: FetchTarget,
): Task<MerkleEdge> {
  const partial = tilesOf(size).filter(({ width }) => width > 0);
  if (partial.length === 0) return EMPTY_EDGE;
  for (const peer of otherLogReplicas(config)) {
    const nodes: Uint8Array[] = [];
    for (const { level, fullCount: n, width } of partial.toReversed()) {
      const isWhole = (hashes: Uint8Array): boolean => hashes.length === width * HASH_BYTES;
      const hashes = yield* sources.tile({ level, n, width }, isWhole, [peer]);
      if (hashes !== null) nodes.push(extendEdge(EMPTY_EDGE, hashes).nodes);
    }
    const edge = { size, nodes: concatBytes(...nodes) };
    if (nodes.length === partial.length && equalBytes(edgeRoot(edge), root)) return edge;
  }
  throw new EngineError(
    "UNAVAILABLE",
    `no other node supplies a tree of size ${size} with root ${toHex(root)}`,
  );
}

/** Fetches the earlier checkpoints from other frontends, so that this node can serve proofs for their sizes. */
function* fetchHeads(run: RepairRun, sources: RepairSources, size: number): Task {
  const { log, self, frontends } = run.config;
  let from = 0;
  for (const peer of frontends.filter((name) => name !== self))
    for (; from < size; yield* run.pause()) {
      const heads = yield* sources.heads(peer, from, size);
      if (heads.length === 0) break;
      yield* run.write(heads.map((head) => mergeRows.putHead(log, head)));
      from = Math.max(...heads.map((head) => head.size)) + 1;
    }
}
