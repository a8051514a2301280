/**
 * The data side of `cairn node remove`: finds what depends on a member, and moves its S3 chunks and
 * volume mirrors to the members that stay. The nodes do the copying; this starts it and watches.
 */

import type { VolumeAnswer } from "../../admin/answers.ts";
import type { JobReport } from "../../admin/job-answers.ts";
import { EngineError } from "../../base/errors.ts";
import { escapeLine, pluralized, sizeText } from "../../base/text.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { NEW_MIRROR_REASON } from "../../volume/edits.ts";
import { moveMirror } from "../mirrors.ts";
import { runJob } from "../s3-jobs.ts";
import { filterNodes, type NoPromptDeps } from "../waiting.ts";
import { fetchVolumes, hasMirrorOn, mayHoldLastCopy } from "./held-volumes.ts";
import { statusesByName } from "./log-roles.ts";

const AGAIN_MS = 200;
/** The most objects that a message names. */
const NAMED_MAX = 5;

export type MemberChunkCount = JobReport<"census">;

export const chunksText = (count: number, bytes: number): string =>
  `${count} S3 ${count === 1 ? "chunk" : "chunks"} (${sizeText(bytes)})`;

/** Names the first objects of a report, or returns null if it has none. */
export function objectsText({
  lost = [],
  lostCount = 0,
}: Pick<MemberChunkCount, "lost" | "lostCount">): string | null {
  const names = lost
    .slice(0, NAMED_MAX)
    .map(({ bucket, key, versionId, isCurrent }) =>
      escapeLine(`${bucket}/${key}${isCurrent ? "" : ` (version ${versionId})`}`),
    );
  const more =
    lostCount > names.length ? ` and ${pluralized(lostCount - names.length, "more object")}` : "";
  return names.length === 0 ? null : `${names.join(", ")}${more}`;
}

const hasShards = ({ coded = 0 }: MemberChunkCount): boolean => coded > 0;

const countedText =
  (id: string) =>
  ({ chunks }: MemberChunkCount): string =>
    `${pluralized(chunks, "chunk")} of ${id} counted`;

/** Says what happens to a leaving member's chunks first, or returns null if nothing does. */
export function chunkMoveText(census: MemberChunkCount): string | null {
  const { short, shortBytes, converted = 0, neededBytes = 0 } = census;
  if (short === 0) return null;
  const chunks = chunksText(short, shortBytes);
  if (!hasShards(census)) return `First, ${chunks} are copied to other members.`;
  const conversion =
    converted === 0
      ? ""
      : ` That converts ${converted} of them to another code, or to whole copies.`;
  return `First, the other members build ${sizeText(neededBytes)} of shards or copies for ${chunks}.${conversion}`;
}

/**
 * Says why the other members have no room for what replaces a member's shards, or returns null. The old
 * files stay until the new ones are complete, so their space does not count.
 */
export function* lackOfRoomText(
  others: NoPromptDeps,
  id: string,
  census: MemberChunkCount,
): Task<string | null> {
  if (!hasShards(census) || census.short === 0) return null;
  const counts = yield* runJob(others, { name: "census", node: id }, countedText(id));
  const tight: string[] = [];
  let [offeredBytes, fittingBytes] = [0, 0];
  for (const { node, result } of counts) {
    if (result instanceof EngineError) throw result;
    const { eligibleBytes = 0, roomBytes = 0 } = result;
    offeredBytes += eligibleBytes;
    fittingBytes += Math.min(eligibleBytes, roomBytes);
    if (roomBytes < eligibleBytes) tight.push(`${node.id} has ${sizeText(roomBytes)} free`);
  }
  const { short, shortBytes, neededBytes = 0 } = census;
  // What only a member that is down could take is no matter of space.
  const lackingBytes = Math.min(neededBytes, offeredBytes) - fittingBytes;
  if (lackingBytes <= 0) return null;
  return `the other members lack ${sizeText(lackingBytes)} for the new shards or copies of ${chunksText(short, shortBytes)}: ${tight.join(", ")}`;
}

/** Counts a member's chunks on the first node that can. */
export function* countChunksOn(others: NoPromptDeps, id: string): Task<MemberChunkCount> {
  const failures: EngineError[] = [];
  for (const node of others.cluster.nodes) {
    const one = filterNodes(others, (each) => each === node);
    for (const { result } of yield* runJob(one, { name: "census", node: id }, countedText(id)))
      if (result instanceof EngineError) failures.push(result);
      else return result;
  }
  throw failures[0] ?? new EngineError("UNAVAILABLE", "no other member is serving");
}

/** Describes the data whose last copy may be on this member, or returns null. */
export function dataAtRiskText(
  id: string,
  census: MemberChunkCount | null,
  volumes: readonly VolumeAnswer[],
): string | null {
  const names = volumes.filter((each) => mayHoldLastCopy(each, id)).map(({ name }) => name);
  const objects = census && objectsText(census);
  const chunks =
    census !== null && census.last > 0
      ? `${chunksText(census.last, census.lastBytes)}${objects === null ? "" : ` of ${objects}`}`
      : null;
  const isCoded = chunks !== null && census !== null && hasShards(census);
  const lost = [
    ...(chunks === null ? [] : [isCoded ? `a copy or enough shards of ${chunks}` : chunks]),
    ...(names.length > 0 ? [`the flushed writes to ${names.join(", ")}`] : []),
  ];
  if (lost.length === 0) return null;
  const who = isCoded ? "the other running members are not" : "no other running member is";
  return `${who} sure to have ${lost.join(" or ")}`;
}

const stillShortText = ({ short, shortBytes }: MemberChunkCount): string =>
  `warning: ${chunksText(short, shortBytes)} could not be rebuilt yet; start the members that are down, and stop no other node until \`cairn status\` succeeds`;

/** `absent` names the other members that do not run. */
type LeavingMember = {
  readonly id: string;
  readonly isRunning: boolean;
  readonly absent: readonly string[];
};

/** What keeps a member's chunks from moving, and the advice for it. */
type ChunkObstacle = { readonly why: string; readonly hint: string };

/** The advice for data that only a leaving member is sure to have. */
export const absentMembersHint = (absent: readonly string[]): string =>
  absent.length === 0
    ? "run the command again once `cairn status` succeeds; --accept-loss gives up that data"
    : `start ${absent.join(", ")} and run the command again; --accept-loss gives up that data`;

const LOST_HINT =
  "restore those objects from a backup, upload them again or delete them, and run the command again; `cairn s3 scrub` names all that are lost";
const ROOM_HINT =
  "add a disk or a member, or delete objects and run `cairn s3 gc`; `cairn df` and `cairn doctor` show which member is full or has a fault";

/**
 * Has the other members copy the chunks of a leaving one, for as long as that makes progress.
 * Returns what could not be done, or null. A member that is down adds no copy by staying, so its
 * chunks only need to be readable elsewhere.
 */
export function* moveChunks(
  others: NoPromptDeps,
  { id, isRunning, absent }: LeavingMember,
): Task<ChunkObstacle | null> {
  let [untilMs, leastCount] = [0, Number.POSITIVE_INFINITY];
  for (;;) {
    const progress = ({ copied }: JobReport<"relieve">): string =>
      `${pluralized(copied, "chunk")} of ${id} copied`;
    const ran = yield* runJob(others, { name: "relieve", node: id }, progress);
    const failing = ran.flatMap(({ node, result }) => {
      if (result instanceof EngineError) return [`${node.id}: ${result.message}`];
      return result.failed > 0
        ? [`${node.id} could not copy ${pluralized(result.failed, "chunk")}`]
        : [];
    });
    const census = yield* countChunksOn(others, id);
    const { short, shortBytes, last } = census;
    if (failing.length === 0 && last === 0 && (short === 0 || !isRunning)) {
      if (short > 0) others.terminal.logLine(stillShortText(census));
      return null;
    }
    const reports = ran.flatMap(({ result }) => (result instanceof EngineError ? [] : result));
    const [mostLost] = reports.toSorted((a, b) => (b.lostCount ?? 0) - (a.lostCount ?? 0));
    const lost = mostLost === undefined ? null : objectsText(mostLost);
    if (short < leastCount)
      [untilMs, leastCount] = [others.monotonicMs() + others.timeoutMs, short];
    if (others.monotonicMs() >= untilMs) {
      if (lost !== null && absent.length === 0)
        return { why: `too few intact copies or shards are left of ${lost}`, hint: LOST_HINT };
      const down = absent.length > 0 ? [`${absent.join(", ")} not running`] : [];
      const why = [...down, ...failing].join("; ") || "no other member has room for them";
      const files = hasShards(census) ? "copies or shards" : "copies";
      const count =
        short > 0 ? `${chunksText(short, shortBytes)} would have too few ${files}` : null;
      const what =
        dataAtRiskText(id, census, []) ??
        count ??
        "some of its chunks have no intact copy elsewhere";
      const hint = absent.length > 0 ? absentMembersHint(absent) : ROOM_HINT;
      return { why: `${what} (${why})`, hint };
    }
    yield* sleep(others, AGAIN_MS, "chunks");
  }
}

/** Picks a mirror's new member: the target of an interrupted move, or else the member with the fewest mirrors. */
export function mirrorTarget(
  volume: VolumeAnswer,
  volumes: readonly VolumeAnswer[],
  candidates: readonly string[],
  /** Counts the remaining mirrors in a candidate's zone. This takes priority over the member's load. */
  neighboursOf: (id: string) => number = () => 0,
): string | undefined {
  const begun = volume.mirrors.find(
    ({ node, state, reason }) =>
      state !== "clean" && reason === NEW_MIRROR_REASON && candidates.includes(node),
  );
  const countOn = (id: string): number => volumes.filter((each) => hasMirrorOn(each, id)).length;
  const spares = candidates.filter((id) => !hasMirrorOn(volume, id));
  return (
    begun?.node ??
    spares.sort((a, b) => neighboursOf(a) - neighboursOf(b) || countOn(a) - countOn(b))[0]
  );
}

/** Moves a leaving member's volume mirrors to other members, including those of volumes created meanwhile. */
export function* moveMirrors(
  others: NoPromptDeps,
  id: string,
  candidates: readonly string[],
): Task {
  const [status] = (yield* statusesByName(others)).values();
  const zones = new Map(Object.entries(status?.paxos?.zones ?? {}));
  for (let isMoved = true; isMoved;) {
    isMoved = false;
    const volumes = [...(yield* fetchVolumes(others))];
    for (const [at, volume] of volumes.entries()) {
      const neighboursOf = (spare: string): number =>
        volume.mirrors.filter(
          ({ node }) => node !== id && zones.has(node) && zones.get(node) === zones.get(spare),
        ).length;
      const to = hasMirrorOn(volume, id)
        ? mirrorTarget(volume, volumes, candidates, neighboursOf)
        : undefined;
      if (to === undefined) continue;
      others.terminal.logLine(`moving the mirror of ${volume.name} from ${id} to ${to}`);
      volumes[at] = yield* moveMirror(others, { name: volume.name, from: id, to });
      isMoved = true;
    }
  }
}
