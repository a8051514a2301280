/**
 * How far a leader may trim: one case for each thing that holds it back, on a state that says just
 * that.
 */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { CLIENT } from "../../src/engine/base/ids.ts";
import { NO_BALLOT } from "../../src/engine/paxos/ballot.ts";
import { openTerm } from "../../src/engine/paxos/core/collect.ts";
import { APPLY_LAG_MAX } from "../../src/engine/paxos/history.ts";
import { type LeaderState, newLeaderState } from "../../src/engine/paxos/state/leader.ts";
import type { PaxosState } from "../../src/engine/paxos/state.ts";
import { trimFacts } from "../../src/engine/paxos/trim.ts";
import { SINGLE_DELETES_MAX, versionsIn } from "../../src/engine/store/versions.ts";
import { newDisk } from "../log/merge/core-bench.ts";
import { applyAll, config, replicaOn } from "./replica-bench.ts";

const NOW = 1_000_000;
const [B, C] = [2, 3];
const HELD = new Map([B, C].map((number) => [number, NOW + 1]));

type StateCase = Partial<Pick<PaxosState, "first" | "last"> & PaxosState["applying"]>;
type LeaderCase = Partial<
  Pick<LeaderState, "ownVersion" | "heldUntilMs"> & LeaderState["trimming"]
>;

function trimAt(
  { first = 1, last = 1_200, ...applying }: StateCase,
  { ownVersion = 1, heldUntilMs = HELD, ...trimming }: LeaderCase = {},
  isAsked = false,
): unknown {
  const { state } = replicaOn();
  const leading = newLeaderState(
    { ...openTerm(state, NO_BALLOT, []), ownVersion, heldUntilMs },
    0,
    0,
  );
  Object.assign(state.applying, { applied: 1_200 }, applying);
  Object.assign(leading.trimming, trimming);
  const facts = trimFacts({ ...state, first, last, leading }, NOW, isAsked);
  return facts === null ? null : [facts.next, facts.by];
}

test("a trim leaves 500 versions, removes at most 500, and never goes back", () => {
  expect(trimAt({})).toEqual([501, "count"]);
  expect(trimAt({ last: 800, applied: 800 })).toEqual([301, "keep"]);
  expect(trimAt({ first: 1_000 })).toEqual([1_000, "keep"]);
});

test("versions that are held, unapplied, or needed by a member that can still catch up are kept", () => {
  expect(trimAt({ held: 40 })).toEqual([40, "hold"]);
  expect(trimAt({ applied: 60 })).toEqual([61, "apply"]);
  expect(trimAt({ erasedCount: SINGLE_DELETES_MAX - 500 })).toEqual([501, "count"]);
  expect(trimAt({ erasedCount: SINGLE_DELETES_MAX - 499 })).toEqual([1, "commit"]);
  expect(trimAt({ erasedCount: SINGLE_DELETES_MAX - 499, held: 1 })).toEqual([1, "hold"]);
  expect(trimAt({}, { reached: new Map([[B, 200]]) })).toEqual([201, "b"]);
  const far = { last: 1_200 + APPLY_LAG_MAX, applied: 1_200 };
  expect(trimAt(far, { reached: new Map([[B, 200]]) })).toEqual([201, "b"]);
  expect(trimAt(far, { reached: new Map([[B, 199]]) })).toEqual([501, "count"]); // over 1,000 behind, whatever waits there: it will be synchronised
  const away = new Map([
    [B, NOW],
    [C, NOW + 1],
  ]);
  expect(trimAt({}, { reached: new Map([[B, 200]]), heldUntilMs: away })).toEqual([501, "count"]);
  const leftAt = (version: number): unknown =>
    trimAt(
      {},
      { reached: new Map([[B, 200]]), heardAtVersion: new Map([[B, version]]), heldUntilMs: away },
    );
  expect(leftAt(700)).toEqual([201, "b"]); // with all of that in its store it would need no sync
  expect(leftAt(699)).toEqual([501, "count"]);
});

test("a new leader keeps everything for a silent member until it has chosen as many versions as a trim leaves", () => {
  const ledFrom = (ownVersion: number): unknown =>
    trimAt({}, { ownVersion, reached: new Map([[B, 1_200]]) });
  expect(ledFrom(700)).toEqual([1, "c"]);
  expect(ledFrom(699)).toEqual([501, "count"]);
});

const MIB = 1_024 ** 2;
const LONG = { last: 90_000, applied: 90_000, storeBytes: 400 * MIB };
/** C left at version 200, when the leader had proposed 50 MiB. */
const missing = (missedMiB: number): LeaderCase => ({
  reached: new Map([
    [B, LONG.last],
    [C, 200],
  ]),
  proposedBytes: (50 + missedMiB) * MIB,
  nearAtBytes: new Map([[C, 50 * MIB]]),
});

test("what a member has missed is kept up to a quarter of the store, unless the store is small", () => {
  expect(trimAt(LONG, missing(100))).toEqual([201, "c"]);
  expect(trimAt(LONG, missing(101))).toEqual([501, "count"]);
  expect(trimAt({ ...LONG, storeBytes: 15 * MIB }, missing(1))).toEqual([501, "count"]);
});

test("what a member has missed is kept within the room of the leader and of each follower", () => {
  expect(trimAt({ ...LONG, roomBytes: 800 * MIB }, missing(100))).toEqual([201, "c"]);
  expect(trimAt({ ...LONG, roomBytes: 799 * MIB }, missing(100))).toEqual([501, "count"]);
  const rooms = new Map([[B, 799 * MIB]]);
  expect(trimAt({ ...LONG, peerFreeBytes: rooms }, missing(100))).toEqual([501, "count"]);
});

test("nothing is kept for a member that a trim has passed, or against an operator's trim", () => {
  expect(trimAt({ ...LONG, first: 202 }, missing(1))).toEqual([702, "count"]);
  expect(trimAt(LONG, missing(1), true)).toEqual([501, "count"]);
});

test("a new leader estimates what a silent member has missed, and gives it up only once", () => {
  const reached = new Map([[B, LONG.last]]);
  const tenth = (proposedMiB: number, trimVersion = 0): unknown =>
    trimAt(LONG, { ownVersion: 81_001, reached, proposedBytes: proposedMiB * MIB, trimVersion });
  expect(tenth(10)).toEqual([1, "c"]);
  expect(tenth(11)).toEqual([501, "count"]);
  expect(tenth(10, 89_000)).toEqual([501, "count"]);
});

test("nothing is trimmed beside another trim, by a leader that is not settled, or by one without a majority's leases", () => {
  expect(trimAt({}, { trimVersion: 1_201 })).toEqual([1, "trim"]);
  expect(trimAt({}, { ownVersion: 1_201 })).toBeNull();
  expect(trimAt({}, { heldUntilMs: new Map([[B, NOW]]) })).toBeNull();
});

test("after a long hold the store is committed between trims, so that no single commit erases the whole backlog", () => {
  const bench = replicaOn(newDisk(), { ...config, members: config.members.slice(0, 1) });
  bench.cloning = false;
  while (bench.state.phase !== "leading" && bench.fire("elect")) bench.storeAll();
  bench.state.applying.held = 1;
  const put = (): number =>
    bench.request(CLIENT, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
  for (; bench.state.last < 3 * SINGLE_DELETES_MAX; bench.storeAll()) put();
  applyAll(bench);
  bench.state.applying.held = null;
  put();
  const erasedCounts: number[] = [];
  for (
    let first = 1;
    bench.storeNext() || (bench.state.applying.applied < bench.state.last && bench.fire("apply"));
    first = versionsIn(bench.snap).first
  )
    erasedCounts.push(versionsIn(bench.snap).first - first);
  expect(bench.state.last - versionsIn(bench.snap).first).toBeLessThan(750);
  expect(Math.max(...erasedCounts)).toBeLessThanOrEqual(SINGLE_DELETES_MAX);
});
