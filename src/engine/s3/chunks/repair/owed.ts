/**
 * Says which repairs a node knows to be owed, and what keeps each from being done. It changes nothing.
 */
import { nodesAre, type Obstacle, OWED_PER_JOB_MAX, type OwedWork } from "../../../base/backlog.ts";
import type { NodeId } from "../../../base/ids.ts";
import { pluralized, roundedDuration } from "../../../base/text.ts";
import { chunkAt, owedChunks } from "../../metadata/chunk-table.ts";
import { chunkOfFile, codeName, possibleFilesOf, shardCountOf } from "../../metadata/codes.ts";
import { isReadable, keptOn, nodesOf, nodesOfForm, strongestForm } from "../../metadata/layout.ts";
import { type Chunk, chunkName, fileText, prefixes } from "../../metadata/schema.ts";
import { decodeChunkRow } from "../chunk-rows.ts";
import { PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { Placement } from "../placement.ts";
import { needsRepair, planRepair } from "../shard-placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import { RETRY_MS, type Repairer } from "./repair.ts";

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly repairer: Repairer;
  readonly store: ChunkStore;
};

/** The chunks of a member that is gone have no list of their own, so the oldest chunks stand for them. */
export function owedRepairs(parts: Parts): OwedWork[] {
  const { deps, repairer, store } = parts;
  const chunks = deps.read((rows) => {
    const files = [repairer.unrestored.keys(), store.suspects.values()].flatMap((ids) =>
      ids.take(OWED_PER_JOB_MAX).toArray(),
    );
    const known = [...files.map(chunkOfFile), ...owedChunks(rows, OWED_PER_JOB_MAX)];
    const oldest = rows.page(prefixes.chunk, prefixes.chunk, PAGE_ROWS).map(decodeChunkRow);
    return [...known.flatMap((id) => chunkAt(rows, id) ?? []), ...oldest];
  });
  const owed = new Map(chunks.map((chunk) => [chunk.id, chunk]))
    .values()
    .flatMap((chunk) => owedRepairOf(parts, chunk))
    .take(OWED_PER_JOB_MAX);
  return [...awaitedMembers(parts, chunks), ...owed];
}

/** The holders of these chunks that are down, but not yet for so long that they are replaced. */
export function awaitedMembers({ deps, placement }: Parts, chunks: readonly Chunk[]): OwedWork[] {
  const { goneAfterMs } = deps.settings;
  const isAwaited = (node: NodeId): boolean => placement.isAway(node) && !placement.isGone(node);
  return [...new Set(chunks.flatMap(nodesOf))].filter(isAwaited).map((node) => {
    const leftMs = goneAfterMs - placement.downMs(node);
    const reason = `${node} does not answer, and its files count until it has been away for ${roundedDuration(goneAfterMs)}, which is in ${roundedDuration(leftMs)}`;
    return { job: "repair", subject: `the chunks on ${node}`, reason, leftMs };
  });
}

export function owedRepairOf(parts: Parts, chunk: Chunk): OwedWork[] {
  const own = ownObstacles(parts, chunk);
  const isShort = own.length === 0 && needsRepair(parts.placement, chunk);
  const subject = `chunk ${chunkName(chunk.id)}`;
  const obstacles = isShort ? [shortageOf(parts, chunk)] : own;
  return obstacles.map((obstacle) => ({ job: "repair", subject, ...obstacle }));
}

function ownObstacles({ deps, placement, repairer, store }: Parts, chunk: Chunk): Obstacle[] {
  const away = nodesOf(chunk).filter((node) => placement.isAway(node));
  return possibleFilesOf(chunk.id).flatMap((id): Obstacle[] => {
    const failure = repairer.unrestored.get(id);
    if (failure === undefined)
      return store.suspects.has(id) ? [{ reason: `it is about to check ${fileText(id)}` }] : [];
    const { tryCount, why, triedMs } = failure;
    if (tryCount === 0)
      return [{ reason: `${fileText(id)} was marked as damaged before its start` }];
    const reason = [
      `it has tried ${pluralized(tryCount, "time")} to make ${fileText(id)}: ${why}`,
      ...(away.length === 0 ? [] : [nodesAre(away, "down")]),
      `it tries again within ${roundedDuration(Math.max(0, triedMs + RETRY_MS - deps.monotonicMs()))}`,
    ].join("; ");
    return [{ reason, isBlocked: true }];
  });
}

function shortageOf({ deps, placement, repairer }: Parts, chunk: Chunk): Obstacle {
  const counted = keptOn(chunk, (node) => placement.counts(node));
  const form = strongestForm(counted);
  const has =
    form === null
      ? `it has ${counted.holders.length} of ${placement.copyCount} copies`
      : `it has ${nodesOfForm(counted, form).length} of the ${shardCountOf(form)} shards of ${codeName(form)}`;
  const takers = planRepair(placement, placement.rules(), chunk).flatMap((plan) =>
    plan.added.flatMap(({ node }) => (placement.isAway(node) ? [] : { node, form: plan.form })),
  );
  const own = takers.find(({ node }) => node === deps.self);
  if (own && form !== null && own.form !== form && !repairer.widening.hasRoom(chunk, own.form))
    return { reason: `${has}, and this node lacks the room for a second form`, isBlocked: true };
  const away = deps.members().filter((node) => placement.isAway(node));
  const low = deps.members().filter((node) => placement.isLowOnSpace(node));
  const states = [
    ...(away.length === 0 ? [] : [`; ${nodesAre(away, "down")}`]),
    ...(low.length === 0 ? [] : [`; ${nodesAre(low, "low on space")}`]),
  ].join("");
  if (!isReadable(keptOn(chunk, (node) => !placement.isAway(node))))
    return { reason: `${has}, and too few can be read to make another${states}`, isBlocked: true };
  const nodes = [...new Set(takers.map(({ node }) => node))];
  return nodes.length === 0
    ? { reason: `${has}, and no further member can take one${states}`, isBlocked: true }
    : { reason: `${has}, and ${nodesAre(nodes, "to make the next")}${states}` };
}
