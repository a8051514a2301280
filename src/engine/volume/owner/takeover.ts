/**
 * How a new owner starts its epoch (docs/design/volumes.md). Enough clean mirrors must answer that
 * one of them belongs to every flush quorum. The one with the longest prefix is the source: it has
 * every flushed write. One commit then makes all mirrors that differ from it stale.
 */

import { invariant } from "../../base/invariant.ts";
import { addsSecondZone } from "../../base/zones.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { adoptSourceTree } from "../layers/record.ts";
import { type MirrorRow, reasonWhenClean, wasActivated, withEpoch } from "../map.ts";
import type { TrailReport } from "../mirror/trail.ts";
import { takeoverQuorum } from "../quorums.ts";
import { compareStamps, earlierStamp, NO_STAMP, stampText } from "../stamp.ts";
import {
  type AttachedMirror,
  diffTablesIfNeeded,
  fetchTrail,
  hasWholeTrail,
  haveDiverged,
  NO_TRAIL,
} from "./histories.ts";
import type { Peer } from "./peer.ts";
import type { OwnerState } from "./state.ts";
import { swapMap } from "./swap.ts";

/** Caches each mirror's transaction hashes, by its answer to the attach. */
const trails = new WeakMap<AttachedMirror["report"], TrailReport>();

/** The wait for the remaining mirrors once enough have answered, which saves them a resync. */
const STRAGGLER_MS = 750;
const POLL_MS = 10;
const JOIN_MS = 5_000;

/** Activates the epoch, and returns the mirrors that stay clean, or null if another owner came first. */
export function* takeOver(owner: OwnerState): Task<readonly AttachedMirror[] | null> {
  const { host } = owner;
  const isSecondZone = ({ node }: Peer): boolean => {
    const answering = answersOf(owner).map(({ peer }) => peer.node);
    return addsSecondZone(host.layout().places, answering, node);
  };
  for (let enoughMs: number | null = null; ;) {
    yield* sleep(
      host,
      enoughMs === null && host.monotonicMs() - owner.startedMs > STRAGGLER_MS
        ? host.limits.tickMs
        : POLL_MS,
      "takeover",
    );
    const isEnough = candidatesOf(owner, answersOf(owner)).length > 0;
    enoughMs = isEnough ? (enoughMs ?? host.monotonicMs()) : null;
    if (enoughMs === null) continue;
    const isAwaited = (peer: Peer): boolean =>
      peer.link === 0 && !peer.isDown && (peer.isClean || owner.isForced);
    const isLong = owner.isForced || owner.peers.filter(isAwaited).some(isSecondZone);
    const graceMs = isLong ? host.limits.leaseMs + STRAGGLER_MS : STRAGGLER_MS;
    if (owner.peers.some(isAwaited) && host.monotonicMs() - enoughMs < graceMs) continue;
    const compared = yield* withTables(owner, yield* withTrails(owner, answersOf(owner)));
    const answers = withSides(owner, compared);
    // Prefer mirrors with complete hashes. If they meet every flush quorum, they have all that was
    // flushed.
    const proven = answers.filter((each) => hasWholeTrail(each, each.recorded));
    const source = sourceOf(owner, proven) ?? sourceOf(owner, answers);
    if (source === null) {
      yield* sleep(host, host.limits.pingMs, "takeover");
      continue;
    }
    if (owner.isForced && !(yield* joined(owner, source))) continue;
    const layers = yield* adoptSourceTree(owner, source.peer.node, source.report.link);
    if (layers !== null) return yield* activate(owner, answers, source, layers);
  }
}

/** Explains why a new owner cannot finish its takeover yet, for the volume's status. */
export function whyTakeoverWaits(owner: OwnerState): string {
  const { map, peers } = owner;
  const answers = answersOf(owner);
  const silent = peers.filter(
    (peer) => peer.isClean && !answers.some((each) => each.peer === peer),
  );
  const why = (peer: Peer): string =>
    `${peer.node} (${peer.link !== 0 ? "its copy was replaced or damaged" : peer.reason || "no answer yet"})`;
  const lacking = silent.length === 0 ? "" : `; missing: ${silent.map(why).join(", ")}`;
  if (answers.length < takeoverQuorum(map))
    return `${takeoverQuorum(map)} of the clean mirrors must answer, and ${answers.length} did${lacking}`;
  if (withSides(owner, answers) !== answers)
    return `its mirrors have different histories, because some machines were put back to a copy; stop the nodes that were not${lacking}`;
  if (owner.proposed !== null) return "its new owner waits for Paxos to commit the takeover";
  return `no mirror that answered has the flushed write ${stampText(map.flushed)}${lacking}`;
}

/** Returns the attached mirrors that count for a takeover. A recreated copy proves nothing about flushes. */
function answersOf({ peers, map, isForced }: OwnerState): AttachedMirror[] {
  return peers.flatMap((peer, at) => {
    const { report } = peer;
    if (report === null) return [];
    const isKnown =
      report.isJoined &&
      (!wasActivated(map) || report.incarnation === map.mirrors[at]?.incarnation);
    const trail = trails.get(report) ?? NO_TRAIL;
    const recorded = map.mirrors[at]?.prefix ?? NO_STAMP;
    return isForced || (peer.isClean && isKnown) ? [{ peer, report, trail, recorded }] : [];
  });
}

/** Fetches the mirrors' transaction hashes, unless the map covers all that they have. Drops silent mirrors. */
function* withTrails(
  owner: OwnerState,
  answers: readonly AttachedMirror[],
): Task<readonly AttachedMirror[]> {
  const areRecorded = answers.every((each) => compareStamps(each.report.top, each.recorded) <= 0);
  if (owner.isForced || answers.length < 2 || areRecorded) return answers;
  function* reported(each: AttachedMirror): Task<AttachedMirror[]> {
    const { peer, report } = each;
    const trail = trails.get(report) ?? (yield* fetchTrail(owner, peer, report, 0));
    if (trail === null) return [];
    trails.set(report, trail);
    return [{ ...each, trail }];
  }
  return (yield* owner.tasks.all(answers.map(reported))).flat();
}

/** Compares block tables where that is needed, and drops the mirrors that do not answer. */
function* withTables(
  owner: OwnerState,
  answers: readonly AttachedMirror[],
): Task<readonly AttachedMirror[]> {
  if (owner.isForced) return answers;
  const silent = yield* owner.tasks.all(
    answers.flatMap((one, at) =>
      answers.slice(0, at).map((other) => diffTablesIfNeeded(owner, one, other)),
    ),
  );
  return answers.filter(({ peer }) => !silent.includes(peer));
}

/** If some mirrors have diverged, drops those that conflict with none: they may belong to either history. */
function withSides(
  owner: OwnerState,
  answers: readonly AttachedMirror[],
): readonly AttachedMirror[] {
  const sided = answers.filter((one) => answers.some((other) => haveDiverged(owner, one, other)));
  return owner.isForced || sided.length === 0 ? answers : sided;
}

/** Returns the mirrors from which the new epoch could start if none has diverged, newest first. */
function candidatesOf(
  { map, isForced }: OwnerState,
  answers: readonly AttachedMirror[],
): AttachedMirror[] {
  const newestFirst = (a: AttachedMirror, b: AttachedMirror): number =>
    compareStamps(b.report.prefix, a.report.prefix) || compareStamps(b.report.top, a.report.top);
  const sorted = answers.toSorted(newestFirst);
  if (isForced) return sorted;
  if (answers.length < takeoverQuorum(map)) return [];
  return sorted.filter(({ report }) => compareStamps(report.prefix, map.flushed) >= 0);
}

/** Picks the mirror from which the new epoch starts. Enough mirrors must share its history, and more than any other. */
function sourceOf(owner: OwnerState, answers: readonly AttachedMirror[]): AttachedMirror | null {
  const { map, isForced } = owner;
  const candidates = candidatesOf(owner, answers);
  if (isForced) return candidates[0] ?? null;
  const [best, second] = candidates
    .filter((one, at) => candidates.slice(0, at).every((newer) => haveDiverged(owner, one, newer)))
    .map((source) => ({
      source,
      count: answers.filter((other) => !haveDiverged(owner, source, other)).length,
    }))
    .sort((a, b) => b.count - a.count);
  if (best === undefined || best.count === second?.count) return null;
  return best.count >= takeoverQuorum(map) ? best.source : null;
}

/** Marks the mirror that a forced recovery starts from as complete, even if it is damaged or half resynced. */
function* joined({ node, map }: OwnerState, { peer, report }: AttachedMirror): Task<boolean> {
  const call = {
    kind: "volume.join",
    volume: map.id,
    link: report.link,
    start: report.prefix,
    cut: 0,
  } as const;
  return (yield* node.calls.reply(peer.node, call, JOIN_MS)).kind === "volume.done";
}

function* activate(
  owner: OwnerState,
  answers: readonly AttachedMirror[],
  source: AttachedMirror,
  layers: Partial<VolumeMap>,
): Task<readonly AttachedMirror[] | null> {
  const { map, isForced, epoch } = owner;
  const { prefix: start, top } = source.report;
  const hasFlushed = compareStamps(start, map.flushed) >= 0;
  invariant(isForced || hasFlushed, "the source of a takeover has every flushed write");
  // The source's out-of-order writes become part of the volume, so with any of them, all others need a
  // resync.
  const isEqual = ({ report }: AttachedMirror): boolean =>
    compareStamps(report.prefix, start) === 0 &&
    compareStamps(report.top, start) === 0 &&
    compareStamps(top, start) === 0;
  const clean = answers.filter(
    (each) => each === source || (!isForced && isEqual(each) && !haveDiverged(owner, source, each)),
  );
  const mirrors = map.mirrors.map((row): MirrorRow => {
    const report = answers.find(({ peer }) => peer.node === row.node)?.report;
    if (report !== undefined && clean.some((each) => each.report === report))
      return {
        ...row,
        isClean: true,
        incarnation: report.incarnation,
        prefix: start,
        reason: reasonWhenClean(row),
      };
    const why =
      report === undefined
        ? "it did not answer the new owner"
        : "it differed from the other mirrors at a takeover";
    // Writes beyond what the map records may be of another history, so the mirror's resync compares
    // them.
    const prefix = earlierStamp(earlierStamp(report?.prefix ?? start, start), row.prefix);
    return { ...row, isClean: false, prefix, reason: row.isClean ? why : row.reason };
  });
  const history = withEpoch(map.history, epoch, isForced ? NO_STAMP : start);
  owner.start = start;
  owner.inherited = top;
  owner.progressMs = owner.host.monotonicMs();
  if (!(yield* swapMap(owner, { ...layers, mirrors, history, flushed: start }))) return null;
  const stale = mirrors.filter(({ isClean }) => !isClean).map(({ node }) => node);
  owner.host.mark("volume.activated", {
    volume: map.name,
    detail: `is the owner in epoch ${epoch} and continues from ${source.peer.node}'s copy, which ends at transaction ${stampText(start)}${stale.length === 0 ? "" : `; stale mirrors: ${stale.join(" ")}`}`,
    stale,
  });
  return clean;
}
