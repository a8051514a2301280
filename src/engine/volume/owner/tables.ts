/**
 * Compares the block tables of two mirrors at a takeover, while nothing is written. If both have every
 * transaction of one history up to a stamp, they agree on each block that neither has written after it.
 */
import type { Task } from "../../host/task.ts";
import { AREA_BLOCKS, END_BLOCK } from "../../wire/volume-layers.ts";
import { DATA_BLOCKS_MAX, UNKNOWN, type VolumeMessageOf } from "../../wire/volume-messages.ts";
import type { VolumeReply, VolumeRpc } from "../calls.ts";
import { deadStampOfArea } from "../layers/tree.ts";
import { kindAt, stampAt } from "../mirror/table-page.ts";
import { type BlockRange, intersection } from "../runs.ts";
import { compareStamps, laterStamp, type Stamp } from "../stamp.ts";
import { Peer } from "./peer.ts";
import { coverWithSpans, entryWordsOf } from "./spans.ts";
import type { OwnerState } from "./state.ts";
import { isSameContent } from "./verify.ts";

type Side = { readonly peer: Peer; readonly report: VolumeMessageOf<"volume.attached"> };
type Pair = readonly [Side, Side];
type Stamps = { readonly after: Stamp; readonly upTo: Stamp };

/** Returns whether two mirrors differ in a block written in `(after, upTo]`, or a mirror that did not answer. */
export function* compareTables(
  owner: OwnerState,
  pair: Pair,
  stamps: Stamps,
): Task<boolean | Peer> {
  const volume = owner.map.id;
  for (let first = 0; first < END_BLOCK;) {
    const from = first;
    const scans = yield* askBoth(owner, pair, "volume.ranges", (link) => {
      return { kind: "volume.scan", volume, link, first: from, ...stamps };
    });
    if (scans instanceof Peer) return scans;
    first = Math.min(...scans.map(({ next }) => next));
    const scanned = [{ first: from, count: first - from }];
    const changed = scans.flatMap(({ ranges }) => intersection(ranges, scanned));
    const found = yield* owner.tasks.all(
      coverWithSpans(changed, DATA_BLOCKS_MAX).map((span) => differs(owner, pair, stamps, span)),
    );
    const verdict = found.find((each) => each !== false);
    if (verdict !== undefined) return verdict;
    owner.progressMs = owner.host.monotonicMs();
  }
  return false;
}

function* differs(
  owner: OwnerState,
  pair: Pair,
  stamps: Stamps,
  { first, count }: BlockRange,
): Task<boolean | Peer> {
  const { map } = owner;
  const replies = yield* askBoth(owner, pair, "volume.entries", (link) => {
    return { kind: "volume.hashes", volume: map.id, link, first, count };
  });
  if (replies instanceof Peer) return replies;
  const left = entryWordsOf(replies[0].entries);
  const right = entryWordsOf(replies[1].entries);
  for (let index = 0; index < count; index++) {
    const isUnknown = kindAt(left, index) === UNKNOWN || kindAt(right, index) === UNKNOWN;
    if (isUnknown || isSameContent(left, right, index)) continue;
    const newest = laterStamp(stampAt(left, index), stampAt(right, index));
    // A mirror forgets the trims of blocks that no layer holds.
    const after = laterStamp(
      stamps.after,
      deadStampOfArea(map, Math.floor((first + index) / AREA_BLOCKS)),
    );
    if (compareStamps(newest, after) > 0 && compareStamps(newest, stamps.upTo) <= 0) return true;
  }
  return false;
}

type Replied<Kind> = Extract<VolumeReply, { kind: Kind }>;

function* askBoth<Kind extends VolumeReply["kind"]>(
  { node, host, tasks }: OwnerState,
  pair: Pair,
  kind: Kind,
  callOn: (link: number) => VolumeRpc,
): Task<[Replied<Kind>, Replied<Kind>] | Peer> {
  const replies = yield* tasks.all(
    pair.map(({ peer, report }) =>
      node.calls.reply(peer.node, callOn(report.link), host.limits.leaseMs),
    ),
  );
  const silent = pair.find((_, at) => replies[at]?.kind !== kind);
  return silent?.peer ?? (replies as [Replied<Kind>, Replied<Kind>]);
}
