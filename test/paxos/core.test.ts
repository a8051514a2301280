/** The core of Paxos without messages, timers or disks: the story of its first page, and each of its assertions. */
import { describe, expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { BrokenInvariant } from "../../src/engine/base/invariant.ts";
import type { Ballot } from "../../src/engine/paxos/ballot.ts";
import { putMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import {
  countOwnPromise,
  countPromise,
  nextCollectStep,
  openCollect,
  openTerm,
} from "../../src/engine/paxos/core/collect.ts";
import {
  choose,
  countAccept,
  newestHash,
  nextChosen,
  nextCommitted,
  recordProposal,
} from "../../src/engine/paxos/core/commit.ts";
import {
  countLeaseAck,
  grantLease,
  recordLeaseSent,
  releaseOf,
} from "../../src/engine/paxos/core/leases.ts";
import {
  awaitVersion,
  mayRead,
  type PendingRead,
  versionForFollower,
  versionForRead,
} from "../../src/engine/paxos/core/reads.ts";
import type { PaxosEntry } from "../../src/engine/paxos/core/state.ts";
import { selfOf } from "../../src/engine/paxos/core/voters.ts";
import {
  acceptChosen,
  acceptEntry,
  ackCandidate,
  isBelowPromise,
  markEntryStored,
  markPromiseStored,
  promise,
  raiseEpoch,
  raisePromise,
  whyNoPromise,
} from "../../src/engine/paxos/core/votes.ts";
import { paxosEntry } from "../../src/engine/paxos/records.ts";
import { newLeaderState } from "../../src/engine/paxos/state/leader.ts";
import { initialPaxos, type PaxosState } from "../../src/engine/paxos/state.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { A, B, batchOf, birthOf, C, config, scopeOf } from "./replica-bench.ts";

const { leaseMs } = config.timing;
const HIGH: Ballot = { round: 9, member: 3 };

const member = (self: NodeId): PaxosState =>
  initialPaxos({ ...config, self, birth: birthOf(self) });

/** Collects the promise of one voter and begins to lead. Returns what must be proposed again. */
function lead(state: PaxosState, voter: PaxosState, nowMs: number): readonly PaxosEntry[] {
  const collecting = openCollect(state, selfOf(state)!);
  const { ballot } = collecting;
  markPromiseStored(state, ballot);
  countOwnPromise(collecting, ballot);
  expect(nextCollectStep(state, collecting).kind).toBe("wait");
  const accepted = promise(voter, ballot, state.last, nowMs);
  countPromise(collecting, ballot, selfOf(voter)!, {
    birth: voter.config.birth,
    last: voter.last,
    accepted,
  });
  const step = nextCollectStep(state, collecting);
  if (step.kind !== "lead") throw new Error(`the collect says ${step.kind}`);
  state.leading = newLeaderState(openTerm(state, ballot, step.found), state.last, nowMs);
  return step.found;
}

/** Has a batch chosen by the leader and one voter. */
function decide(state: PaxosState, voter: PaxosState, batch: Uint8Array): void {
  const leading = state.leading!;
  const { ballot } = leading;
  const version = leading.newest + 1;
  const entry = paxosEntry(version, ballot, batch);
  recordProposal(state, leading, entry);
  acceptEntry(state, entry);
  acceptEntry(voter, { ...entry });
  const { self } = voter.config;
  countAccept(state, self, { kind: "paxos.accept", ...scopeOf(self), ballot, version });
  expect(nextChosen(state, leading)).toBeNull(); // The leader's own copy is not on disk yet.
  markEntryStored(state, version, ballot);
  choose(state, nextChosen(state, leading)!);
}

function lease(state: PaxosState, voter: PaxosState, nowMs: number): void {
  const { ballot } = state.leading!;
  const { self } = voter.config;
  recordLeaseSent(state.leading!, 1, nowMs);
  grantLease(voter, state.config.self, { ballot, leaseMs }, nowMs);
  countLeaseAck(state, self, 1, {
    kind: "paxos.lease-ack",
    ...scopeOf(self),
    ballot,
    first: 1,
    last: 0,
  });
}

/** a leads with b's lease, and is the only one to know that version 1 is chosen. */
function cluster(): { a: PaxosState; b: PaxosState; c: PaxosState } {
  const [a, b, c] = [member(A), member(B), member(C)];
  lead(a, b, 0);
  lease(a, b, 0);
  decide(a, b, batchOf("one", null));
  return { a, b, c };
}

test("a version that only the old leader knew to be chosen survives a change of leader", () => {
  const { a, b, c } = cluster();
  expect([mayRead(a, 0.89 * leaseMs), mayRead(a, 0.9 * leaseMs)]).toEqual([true, false]);
  expect([whyNoPromise(b, 0.99 * leaseMs), whyNoPromise(b, leaseMs)]).toEqual(["leased", null]);

  const found = lead(c, b, leaseMs);
  expect(isBelowPromise(b, a.leading!.ballot)).toBeTrue();
  expect(found.map(({ hash }) => hash)).toEqual([a.lastHash]);
  expect(nextCommitted(b, c.leading!.ballot, 1)).toBeNull();

  lease(c, b, leaseMs);
  decide(c, b, found[0]!.batch);
  expect(mayRead(c, leaseMs)).toBeFalse();
  decide(c, b, batchOf("two", newestHash(c, c.leading!)));
  expect(versionForFollower(c, leaseMs)).toBe(2);

  expect(nextCommitted(b, c.leading!.ballot, 0)).toBeNull();
  choose(b, nextCommitted(b, c.leading!.ballot, 1)!);
  expect(b.lastHash).toEqual(a.lastHash);
});

/** Lets the leader propose its next version, which is a change of members or a put. */
function propose(state: PaxosState, kind: "change" | "put"): void {
  const leading = state.leading!;
  const [version, prev] = [leading.newest + 1, newestHash(state, leading)];
  const change = encodeBatch([putMap({ ...state.map, version })], prev);
  const entry = paxosEntry(version, leading.ballot, kind === "put" ? batchOf("put", prev) : change);
  recordProposal(state, leading, entry);
  acceptEntry(state, entry);
}

test("a new leader proposes a change that it found, and its own version, without waiting", () => {
  const { a, b, c } = cluster();
  propose(a, "change");
  acceptEntry(b, { ...a.votes.accepted.get(2)! });
  expect(lead(c, b, leaseMs)).toHaveLength(2);
  for (const kind of ["put", "change", "put"] as const) propose(c, kind);
  expect([c.last, c.leading!.newest]).toEqual([0, 3]);
});

test("a restored disk takes back a proposal of its own without the version below it", () => {
  const a = member(A);
  const entry = paxosEntry(5, { round: 3, member: 1 }, batchOf("own", a.lastHash));
  expect(acceptEntry(a, entry)).toBeTrue();
});

test("a leader whose disk the map no longer names keeps its own proposals", () => {
  const { a } = cluster();
  const members = a.map.members.map((each) => ({ ...each, birth: birthOf("z") }));
  Object.assign(a, { map: { ...a.map, members } });
  propose(a, "put");
  expect(a.votes.accepted.has(2)).toBeTrue();
});

describe("a caller that skips a guard stops the node", () => {
  const read: PendingRead = {
    id: 1,
    isForwarded: false,
    deadlineMs: 0,
    ask: null,
    outcome: null,
    onVersion: 1,
    isConfirmed: false,
  };
  const other = (version: number, ballot: Ballot): PaxosEntry =>
    paxosEntry(version, ballot, batchOf("other", null));
  const cases: Readonly<Record<string, (members: ReturnType<typeof cluster>) => unknown>> = {
    "the epoch never falls": ({ b }) => {
      raiseEpoch(b, 4);
      raiseEpoch(b, 3);
    },
    "a member acks one candidate in an epoch": ({ b }) => {
      ackCandidate(b, 3, A);
      ackCandidate(b, 3, C);
    },
    "promises only rise": ({ b }) => raisePromise(b, { round: 0, member: 3 }),
    "only a voter that is bound by no lease promises": ({ b }) => promise(b, HIGH, 0, leaseMs - 1),
    "a chosen version gets no other value": ({ a }) => acceptEntry(a, other(1, HIGH)),
    "nothing is accepted below a promise": ({ a }) => {
      raisePromise(a, HIGH);
      acceptEntry(a, other(2, a.leading!.ballot));
    },
    "only a voter accepts": ({ c }) => {
      c.isRegressed = true;
      acceptEntry(c, other(1, { round: 9, member: 1 }));
    },
    "a version is accepted only after the one below it": ({ b }) => acceptEntry(b, other(3, HIGH)),
    "only a voter accepts a chosen version": ({ a }) => {
      a.isInDoubt = true;
      acceptChosen(a, paxosEntry(1, HIGH, batchOf("one", null)), a.lastHash);
    },
    "a chosen version is accepted only with its value": ({ a }) =>
      acceptChosen(a, other(1, HIGH), a.lastHash),
    "nothing is proposed while a change of members is undecided": ({ a }) => {
      propose(a, "change");
      propose(a, "put");
    },
    "members change only when every version below is chosen": ({ a }) => {
      propose(a, "put");
      propose(a, "change");
    },
    "a promise counts only for its ballot": ({ b, c }) =>
      countPromise(openCollect(c, selfOf(c)!), HIGH, selfOf(b)!, {
        birth: birthOf(B),
        last: 0,
        accepted: [],
      }),
    "a leader's own promise is on its disk": ({ c }) =>
      openTerm(c, openCollect(c, selfOf(c)!).ballot, []),
    "a leader proposes each version once, in order, under its own ballot": ({ a }) =>
      recordProposal(a, a.leading!, other(1, a.leading!.ballot)),
    "the chosen history only grows at its end": ({ a }) => choose(a, other(1, HIGH)),
    "only the newest known leader gets a lease": ({ a, b }) => {
      raisePromise(b, HIGH);
      lease(a, b, 0);
    },
    "a leader releases its leases only after it has resigned": ({ a }) =>
      releaseOf(a, a.leading!.ballot),
    "no follower is told a version without a lease": ({ a }) => versionForFollower(a, leaseMs),
    "no read goes without a lease": ({ a }) => versionForRead(a, read, leaseMs),
    "a read waits for its version": ({ b }) => versionForRead(b, { ...read, isConfirmed: true }, 0),
    "one request for the version is in flight": ({ b }) => {
      awaitVersion(b.clients, 1);
      awaitVersion(b.clients, 2);
    },
  };
  for (const [rule, breakIt] of Object.entries(cases))
    test(rule, () => {
      const members = cluster();
      expect(() => breakIt(members)).toThrow(
        new BrokenInvariant(`broken invariant: paxos: ${rule}`),
      );
    });
});
