/**
 * Single rules of Paxos that need only one replica, and the facts that assembly passes to store
 * sync.
 */

import { describe, expect, test } from "bun:test";
import { assembleReplica } from "../../src/engine/assembly/assemble.ts";
import { u64be, utf8 } from "../../src/engine/base/bytes.ts";
import { CLIENT } from "../../src/engine/base/ids.ts";
import { putMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { beginSync, endSync } from "../../src/engine/paxos/paxos.ts";
import { paxosEntry } from "../../src/engine/paxos/records.ts";
import { isStillSilent, silentMembers } from "../../src/engine/paxos/silence.ts";
import { applyFlush } from "../../src/engine/sim/world/disk.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { localKeys, replicatedKeys } from "../../src/engine/store/keys.ts";
import { batchHash, ZERO_HASH } from "../../src/engine/store/versions.ts";
import {
  type Answer,
  type AnswerOf,
  answers,
  type WireRequest,
} from "../../src/engine/wire/messages.ts";
import { ACCEPTED_COUNT_MAX } from "../../src/engine/wire/paxos-messages.ts";
import { newDisk } from "../log/merge/core-bench.ts";
import {
  A,
  applyAll,
  B,
  batchOf,
  birthOf,
  C,
  config,
  type ReplicaBench,
  replicaOn,
  scopeOf,
  services,
} from "./replica-bench.ts";

const ballot = (round: number, member = 2) => ({ round, member });
const lease = (round: number, reached = 0, hash = ZERO_HASH, first = 1): WireRequest => ({
  kind: "paxos.lease",
  ...scopeOf(B, 2),
  ballot: ballot(round),
  leaseMs: 1_000,
  reached,
  hash,
  first,
  commitP99Us: 0,
});
const begin = (version: number, batch: Uint8Array, round = 1, reached = 0): WireRequest => ({
  kind: "paxos.begin",
  ...scopeOf(B),
  ballot: ballot(round),
  version,
  batch,
  reached,
});
const collect = (round: number, last = 0): WireRequest => ({
  kind: "paxos.collect",
  ...scopeOf(C),
  ballot: ballot(round, 3),
  first: 1,
  last,
  hash: ZERO_HASH,
});

function answerTo(bench: ReplicaBench, from: typeof B, body: WireRequest) {
  const id = bench.request(from, body);
  bench.storeAll();
  return bench.answers.get(id);
}
const refusal = (body: ReturnType<typeof answerTo>): string =>
  body?.kind === "paxos.refused" ? body.why : (body?.kind ?? "nothing");

test("a member is silent if it does not answer or its link to the leader broke, but not if it was asked nothing", () => {
  const bench = replicaOn();
  answerTo(bench, B, lease(1));
  const silent = (): string[] => silentMembers(bench.state, bench.timeMs);
  bench.timeMs += 60_000;
  expect(silent()).toEqual([C]); // the probe of the start
  answerTo(bench, C, { kind: "paxos.probe", ...scopeOf(C) });
  bench.timeMs += 60_000;
  expect(silent()).toEqual([]);
  bench.lost(B);
  expect(silent()).toEqual([B]);
});

test("a follower does not take another for down because of a request from before the election", () => {
  const bench = replicaOn();
  answerTo(bench, B, lease(1));
  bench.timeMs += 60_000;
  bench.lost(C);
  expect(silentMembers(bench.state, bench.timeMs)).toEqual([C]);
  expect(isStillSilent(bench.state, C, bench.timeMs)).toBeFalse();
  bench.lost(B);
  expect(isStillSilent(bench.state, B, bench.timeMs)).toBeTrue();
});

test("a read on a member that cannot catch up with its leader is not reported as a client error", () => {
  const bench = replicaOn();
  answerTo(bench, B, lease(1));
  const id = bench.request(CLIENT, {
    kind: "kv.read",
    key: utf8("k"),
    local: false,
    minVersion: 0,
  });
  for (const { to, requestId, body } of bench.takeSent())
    if (body.kind === "paxos.version-req")
      bench.message(to, requestId, { kind: "paxos.version", ...scopeOf(B, 2), version: 5 });
  expect(bench.state.clients.due.map(({ onVersion }) => onVersion)).toEqual([5]);
  for (let i = 0; i < 24; i++) {
    answerTo(bench, B, lease(1));
    bench.fire("sweep");
  }
  expect(bench.answers.get(id)).toMatchObject({ kind: "refused", code: "PAXOS_NO_QUORUM" });
});

test("a repeated read is not answered by the earlier reply, which may be older than what its client has seen", () => {
  const bench = replicaOn();
  answerTo(bench, B, lease(1));
  const id = bench.request(CLIENT, {
    kind: "kv.read",
    key: utf8("k"),
    local: false,
    minVersion: 0,
  });
  const asked = (): number =>
    bench.takeSent().find(({ body }) => body.kind === "paxos.version-req")!.requestId;
  const older = asked();
  bench.lost(B);
  answerTo(bench, B, lease(1));
  const newer = asked();
  bench.message(B, older, { kind: "paxos.version", ...scopeOf(B, 2), version: 0 });
  expect(bench.answers.get(id)).toBeUndefined();
  bench.message(B, newer, { kind: "paxos.version", ...scopeOf(B, 2), version: 0 });
  expect(bench.answers.get(id)?.kind).toBe("kv.value");
});

test("a full disk that is found to be an old copy records that once there is room, and remembers it after a restart", () => {
  const bench = replicaOn();
  bench.message(B, 1_000, {
    kind: "paxos.own",
    ...scopeOf(B),
    known: ballot(5),
    version: 9,
    entries: [],
  });
  for (let round = 0; round < 2; round++) {
    bench.refuseNext();
    expect(replicaOn(bench.disk).state.isRegressed).toBe(false);
    expect(bench.fire("space")).toBe(true);
  }
  bench.storeAll();
  expect(replicaOn(bench.disk).state.isRegressed).toBe(true);
});

describe("leases", () => {
  test("catching up, clients' writes and their reads do not wait for the write of a new leader's epoch", () => {
    const bench = replicaOn();
    bench.request(CLIENT, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
    bench.request(CLIENT, { kind: "kv.read", key: utf8("k"), local: false, minVersion: 0 });
    bench.request(B, lease(1, 3));
    expect(bench.writes).toHaveLength(1);
    expect(bench.takeSent().map(({ body }) => body.kind)).toEqual([
      "paxos.recent-req",
      "paxos.call",
      "paxos.version-req",
    ]);
  });

  test("no other node gets a promise during a lease, and any node can after it", () => {
    const bench = replicaOn();
    expect(answerTo(bench, B, lease(1))?.kind).toBe("paxos.lease-ack");
    bench.timeMs += 999;
    expect(refusal(answerTo(bench, C, collect(2)))).toBe("leased");
    bench.timeMs += 1;
    expect(refusal(answerTo(bench, C, collect(2)))).toBe("paxos.last");
  });

  test("for one lease and its margin after a start, a node gives no ack or promise but still accepts", () => {
    const bench = replicaOn(replicaOn().disk);
    bench.timeMs -= 2_000;
    const elect: WireRequest = {
      kind: "paxos.elect",
      ...scopeOf(B, 1),
      rank: 0,
      first: 1,
      last: 0,
    };
    expect([refusal(answerTo(bench, C, collect(2))), refusal(answerTo(bench, B, elect))]).toEqual([
      "quiet",
      "quiet",
    ]);
    expect(refusal(answerTo(bench, B, begin(1, batchOf("x", null))))).toBe("paxos.accept");
  });

  test("a lease with a ballot below the promise, or from a non-member, is refused and the promise is reported", () => {
    const bench = replicaOn();
    expect(refusal(answerTo(bench, "d" as typeof B, lease(1)))).toBe("stranger");
    answerTo(bench, C, collect(5));
    expect(answerTo(bench, B, lease(1))).toMatchObject({
      kind: "paxos.refused",
      why: "promised",
      promised: ballot(5, 3),
    });
  });
});

describe("numbers", () => {
  test("an implausible round or epoch is refused, and an election can still be won", () => {
    const bench = replicaOn();
    const far = Number.MAX_SAFE_INTEGER;
    const elect = (epoch: number): WireRequest => ({
      kind: "paxos.elect",
      ...scopeOf(B, epoch),
      rank: 0,
      first: 1,
      last: 0,
    });
    expect([
      refusal(answerTo(bench, C, collect(far))),
      refusal(answerTo(bench, B, elect(far))),
      refusal(answerTo(bench, B, lease(far))),
    ]).toEqual(["epoch", "epoch", "epoch"]);
    expect([bench.state.votes.seen.round, bench.state.votes.epoch]).toEqual([0, 0]);
    expect(refusal(answerTo(bench, C, collect(2 ** 31)))).toBe("paxos.last");
  });
});

describe("versions", () => {
  const one = batchOf("one", null);
  const two = batchOf("two", batchHash(one));

  test("version 2 is accepted only after version 1 of the same ballot", () => {
    const bench = replicaOn();
    expect(refusal(answerTo(bench, B, begin(2, two)))).toBe("gap");
    answerTo(bench, B, begin(1, one));
    expect(refusal(answerTo(bench, B, begin(2, two, 2)))).toBe("gap");
    expect(refusal(answerTo(bench, B, begin(2, batchOf("two", batchHash(two)))))).toBe("gap");
    expect(refusal(answerTo(bench, B, begin(2, two)))).toBe("paxos.accept");
  });

  test("a commit covers entries of its own ballot, and everything else is fetched", () => {
    const bench = replicaOn();
    answerTo(bench, B, begin(1, one));
    answerTo(bench, B, { kind: "paxos.commit", ...scopeOf(B), ballot: ballot(3), reached: 1 });
    expect(bench.state.last).toBe(0);
    expect(bench.takeSent().map(({ body }) => body.kind)).toEqual(["paxos.recent-req"]);
    answerTo(bench, B, { kind: "paxos.commit", ...scopeOf(B), ballot: ballot(1), reached: 1 });
    expect([bench.state.last, bench.state.applying.applied]).toEqual([1, 0]); // visible at once, and in the store with what else comes
    applyAll(bench);
    expect([bench.state.last, bench.state.applying.applied]).toEqual([1, 1]);
  });

  test("a fetched version that was learned in another way meanwhile is skipped", () => {
    const bench = replicaOn();
    answerTo(bench, B, lease(1, 2, batchHash(two)));
    const asked = bench.takeSent().find(({ body }) => body.kind === "paxos.recent-req");
    answerTo(bench, B, begin(1, one));
    answerTo(bench, B, { kind: "paxos.commit", ...scopeOf(B), ballot: ballot(1), reached: 1 });
    bench.message(B, asked!.requestId, {
      kind: "paxos.recent",
      ...scopeOf(B),
      from: 1,
      last: 2,
      batches: [one, two],
    });
    expect([bench.state.last, bench.halted]).toEqual([2, null]);
  });

  test("a commit under a ballot below the promise is late", () => {
    const bench = replicaOn();
    answerTo(bench, B, begin(1, one));
    answerTo(bench, C, collect(5));
    answerTo(bench, B, { kind: "paxos.commit", ...scopeOf(B), ballot: ballot(1), reached: 1 });
    expect([bench.state.last, bench.marks.at(-1)]).toEqual([0, "paxos.late-commit"]);
  });

  test("a chosen but unapplied version is durably accepted again for a leader that did not know it", () => {
    const bench = replicaOn();
    answerTo(bench, B, begin(1, one));
    answerTo(bench, B, { kind: "paxos.commit", ...scopeOf(B), ballot: ballot(1), reached: 1 });
    const again = bench.request(B, begin(1, one, 7));
    expect([bench.answers.get(again), bench.state.votes.promised]).toEqual([undefined, ballot(7)]);
    bench.storeAll();
    expect(bench.answers.get(again)).toMatchObject({
      kind: "paxos.accept",
      version: 1,
      ballot: ballot(7),
    });
    const { promised, accepted } = replicaOn(bench.disk).state.votes;
    expect([promised, accepted.get(1)?.ballot]).toEqual([ballot(7), ballot(7)]);
  });

  test("a repeated BEGIN does not repeat a write that is in progress", () => {
    const bench = replicaOn();
    const first = bench.request(B, begin(1, one));
    const count = bench.writeCount;
    const repeated = bench.request(B, begin(1, one));
    expect([bench.writeCount, refusal(bench.answers.get(repeated))]).toEqual([count, "busy"]);
    bench.storeAll();
    expect([bench.answers.get(first)?.kind, refusal(answerTo(bench, B, begin(1, one)))]).toEqual([
      "paxos.accept",
      "paxos.accept",
    ]);
    expect(bench.writeCount).toBe(count);
  });

  test("a stalled disk queues 32 votes, and further ones are refused at once", () => {
    const bench = replicaOn();
    const said: string[] = [];
    for (
      let [version, batch] = [1, one];
      version <= 33;
      version++, batch = batchOf("next", batchHash(batch))
    )
      said.push(refusal(bench.answers.get(bench.request(B, begin(version, batch)))));
    expect([said.indexOf("busy"), said.length]).toEqual([32, 33]);
    expect(refusal(bench.answers.get(bench.request(C, collect(2))))).toBe("busy");
  });

  test("under a newer ballot it is written again, and the older ballot's write does not count", () => {
    const bench = replicaOn();
    bench.request(B, begin(1, one));
    const newer = bench.request(B, begin(1, one, 2));
    bench.storeNext();
    expect(refusal(bench.answers.get(bench.request(B, begin(1, one, 2))))).toBe("busy");
    expect(bench.answers.get(newer)).toBeUndefined();
    bench.storeNext();
    expect(bench.answers.get(newer)).toMatchObject({ kind: "paxos.accept", ballot: ballot(2) });
  });

  test("a member that had no room for a version asks its leader after the store's next commit", () => {
    const bench = replicaOn();
    bench.cloning = false;
    let [batch, version] = [one, 1];
    for (; refusal(answerTo(bench, B, begin(version, batch, 1, 1))) === "paxos.accept"; version++)
      batch = batchOf(`v${version}`, batchHash(batch));
    expect(bench.takeSent()).toEqual([]);
    applyAll(bench);
    expect(bench.takeSent()).toMatchObject([{ to: B, body: { kind: "paxos.recent-req" } }]);
  });

  test("a returning member gets the newest of its own entries that fit one answer", () => {
    const bench = replicaOn();
    bench.cloning = false;
    for (let version = ACCEPTED_COUNT_MAX + 1; version > 0; version--)
      bench.state.votes.accepted.set(version, paxosEntry(version, ballot(1), one));
    const own = answerTo(bench, B, {
      kind: "paxos.return",
      ...scopeOf(B),
      isAnew: true,
    }) as AnswerOf<"paxos.own">;
    const { entries } = answers.decode(answers.encode(own)) as typeof own;
    expect([entries.length, entries.at(-1)?.version]).toEqual([
      ACCEPTED_COUNT_MAX,
      ACCEPTED_COUNT_MAX + 1,
    ]);
  });

  test("accepted but unapplied versions are bounded, so one LAST carries all of them after a restart", () => {
    const bench = replicaOn();
    bench.cloning = false; // thousands of entries at each of thousands of steps
    let [batch, version] = [one, 1];
    for (; refusal(answerTo(bench, B, begin(version, batch))) === "paxos.accept"; version++)
      batch = batchOf(`v${version}`, batchHash(batch));
    expect([version, bench.state.votes.accepted.size, bench.marks.at(-1)]).toEqual([
      ACCEPTED_COUNT_MAX + 1,
      ACCEPTED_COUNT_MAX,
      "paxos.busy",
    ]);
    const clients = replicaOn();
    clients.cloning = false;
    const put = (n: number, prev: Uint8Array | null): Uint8Array =>
      encodeBatch(
        ["x", "y"].map((key) => ({
          op: "put",
          key: utf8(`kv/key/${key}`),
          value: utf8(String(n)),
        })),
        prev,
      );
    let [taken, newest] = [1, put(1, null)];
    for (; refusal(answerTo(clients, B, begin(taken, newest))) === "paxos.accept"; taken++)
      newest = put(taken + 1, batchHash(newest));
    expect(ACCEPTED_COUNT_MAX + 1 - taken).toBe(32); // left to leaders to come
    const last = answerTo(replicaOn(bench.disk), C, collect(5));
    expect(answers.decode(answers.encode(last as Answer))).toEqual(last as Answer);
    bench.state.votes.accepted.set(version, paxosEntry(version, ballot(1), batch)); // as a leader may, who takes all that it finds
    expect(refusal(answerTo(bench, C, collect(5)))).toBe("behind");
  });

  test("a node whose store is older than its journal stops voting", () => {
    const bench = replicaOn();
    const chosen = (version: number, batch: Uint8Array): void => {
      answerTo(bench, B, begin(version, batch, 1, version - 1));
      answerTo(bench, B, lease(1, version, batchHash(batch)));
      applyAll(bench);
    };
    const [two, three] = [
      batchOf("two", batchHash(one)),
      batchOf("three", batchHash(batchOf("two", batchHash(one)))),
    ];
    chosen(1, one);
    const { replicated } = bench.disk.image.dbs;
    chosen(2, two);
    expect(refusal(answerTo(bench, B, begin(3, three, 1, 2)))).toBe("paxos.accept"); // the row that is there hides what is missing
    expect(replicaOn(bench.disk).state.isRegressed).toBe(false);
    bench.disk.image = { ...bench.disk.image, dbs: { ...bench.disk.image.dbs, replicated } };
    const old = replicaOn(bench.disk);
    expect([old.state.last, old.state.isRegressed, refusal(answerTo(old, C, collect(5)))]).toEqual([
      1,
      true,
      "stranger",
    ]);
  });

  test("conflicting histories stop the node, but a deposed leader's proposal does not", () => {
    const bench = replicaOn();
    answerTo(bench, B, begin(1, one));
    answerTo(bench, B, lease(1, 1, batchHash(one)));
    const other = batchOf("other", null);
    expect(refusal(answerTo(bench, B, begin(1, other, 2)))).toBe("stale");
    expect(refusal(answerTo(bench, B, begin(2, batchOf("two", batchHash(other)), 2)))).toBe(
      "stale",
    );
    expect(bench.halted).toBe(null);
    applyAll(bench);
    const meeting = [
      lease(2, 1, batchHash(other)),
      begin(2, batchOf("two", batchHash(other)), 2, 1),
      { ...collect(2, 1), hash: batchHash(other) } as WireRequest,
    ];
    for (const body of meeting) {
      const met = replicaOn(bench.disk);
      answerTo(met, body.kind === "paxos.collect" ? C : B, body);
      expect([body.kind, met.halted]).toEqual([body.kind, "PAXOS_FORK"]);
    }
  });

  test("a request for a trimmed version is refused with its code, and the node goes on", () => {
    const bench = replicaOn();
    const trim = encodeBatch(
      [
        { op: "delRange", key: replicatedKeys.version(1), end: replicatedKeys.version(2) },
        { op: "put", key: replicatedKeys.first(), value: u64be(2) },
      ],
      batchHash(one),
    );
    answerTo(bench, B, begin(1, one));
    answerTo(bench, B, begin(2, trim));
    answerTo(bench, B, lease(1, 2, batchHash(trim)));
    applyAll(bench);
    const recent: WireRequest = { kind: "paxos.recent-req", ...scopeOf(B), from: 1 };
    expect([
      refusal(answerTo(bench, B, begin(1, one))),
      refusal(answerTo(bench, B, recent)),
    ]).toEqual(["trimmed", "trimmed"]);
    bench.timeMs += 1_000;
    expect(refusal(answerTo(bench, C, collect(2)))).toBe("behind");
    expect(bench.state.votes.promised).toEqual(ballot(1)); // nobody is deposed for one that cannot lead
  });

  test("an entry after one that found no space carries the promise, so applying it keeps the promise", () => {
    const bench = replicaOn();
    answerTo(bench, B, lease(1));
    bench.request(B, begin(1, one));
    bench.request(B, begin(2, two));
    bench.refuseNext();
    expect(refusal(bench.answers.get(bench.request(B, lease(1))))).toBe("busy"); // not before the promise was read again
    bench.storeAll();
    answerTo(bench, B, begin(1, one));
    bench.fire("space");
    answerTo(bench, B, lease(1, 2, batchHash(two)));
    applyAll(bench);
    expect([bench.state.applying.applied, replicaOn(bench.disk).state.votes.promised]).toEqual([
      2,
      ballot(1),
    ]);
  });

  test("a batch that does not decode is refused, and nothing is written", () => {
    const bench = replicaOn();
    const count = bench.writeCount;
    expect(refusal(answerTo(bench, B, begin(1, one.slice(1))))).toBe("gap");
    expect(bench.writeCount).toBe(count);
  });

  test("a disk that the map does not name gets no accept, ack or promise", () => {
    const bench = replicaOn(newDisk(), { ...config, birth: birthOf("z") });
    expect([
      refusal(answerTo(bench, B, begin(1, one))),
      refusal(answerTo(bench, C, collect(2))),
    ]).toEqual(["stranger", "stranger"]);
  });

  test("a member that learns of its removal from a BEGIN does not accept that BEGIN", () => {
    const bench = replicaOn();
    const members = config.members.filter(({ id }) => id !== A);
    const removal = encodeBatch([putMap({ ...bench.state.map, version: 1, members })], null);
    expect(refusal(answerTo(bench, B, begin(1, removal)))).toBe("paxos.accept");
    const next = begin(2, batchOf("two", batchHash(removal)), 1, 1);
    expect(refusal(answerTo(bench, B, next))).toBe("stranger");
    expect([bench.state.last, bench.state.votes.accepted.size]).toEqual([1, 0]);
  });

  test("a disk without a vote keeps its lease too, since the leader may count it under a newer map", () => {
    const bench = replicaOn(newDisk(), { ...config, birth: birthOf("z") });
    expect(answerTo(bench, B, lease(1))?.kind).toBe("paxos.lease-ack");
    expect(bench.state.votes.lease).toMatchObject({ leader: B, untilMs: bench.timeMs + 1_000 });
  });

  test("a peer that was down at the start is asked what it remembers when it appears, until it answers", () => {
    const bench = replicaOn();
    bench.state.remindedMs.delete(B);
    const asked = (): unknown[] =>
      bench
        .takeSent()
        .flatMap(({ to, body }) => (body.kind === "paxos.return" ? [[to, body.isAnew]] : []));
    answerTo(bench, B, lease(1));
    answerTo(bench, B, lease(1));
    expect(asked()).toEqual([[B, false]]);
    bench.timeMs += config.timing.renewMs; // the answer was lost
    answerTo(bench, B, lease(1));
    expect(asked()).toEqual([[B, false]]);
    bench.message(B, bench.state.lastRequestId, {
      kind: "paxos.own",
      ...scopeOf(B),
      known: ballot(1),
      version: 0,
      entries: [],
    });
    bench.timeMs += config.timing.renewMs;
    answerTo(bench, B, lease(1));
    expect(asked()).toEqual([]);
  });

  test("a disk that has less than a peer remembers is an old copy, and stays one", () => {
    const bench = replicaOn();
    answerTo(bench, B, begin(1, one));
    const own = { kind: "paxos.own", ...scopeOf(B), entries: [] } as const;
    bench.message(B, 0, { ...own, known: ballot(1), version: 1 });
    expect(bench.state.isRegressed).toBe(false); // what this run acked is remembered too
    bench.message(B, 0, {
      ...own,
      known: ballot(1),
      version: 2,
      entries: [{ version: 2, ballot: ballot(9, 1), batch: two }],
    });
    bench.storeAll();
    expect([bench.state.isRegressed, refusal(answerTo(bench, B, begin(2, two)))]).toEqual([
      true,
      "stranger",
    ]);
    expect(bench.state.votes.accepted.has(2)).toBe(false);
    expect(replicaOn(bench.disk).state.isRegressed).toBe(true);
  });

  test("an ack from a disk that the map does not name does not count", () => {
    const bench = replicaOn();
    bench.fire("elect");
    bench.storeAll();
    for (const { to, requestId } of bench.takeSent())
      bench.message(to, requestId, { kind: "paxos.ack", ...scopeOf(to, 1), birth: birthOf("z") });
    expect([bench.state.electing?.acks.size, bench.marks.at(-1)]).toEqual([1, "paxos.old-birth"]);
  });

  test("an answer from a peer's earlier run does not count", () => {
    const bench = replicaOn();
    bench.fire("elect");
    bench.storeAll();
    const [asked] = bench.takeSent().filter(({ to }) => to === B);
    answerTo(bench, B, { kind: "paxos.return", ...scopeOf(B), isAnew: true });
    bench.message(B, asked!.requestId, { kind: "paxos.ack", ...scopeOf(B, 1) });
    expect([bench.state.phase, bench.marks.at(-1)]).toEqual(["electing", "paxos.earlier-run"]);
  });

  test("trimming and a forced clear go by the applied version, not the chosen one", () => {
    const bench = replicaOn();
    answerTo(bench, B, lease(1));
    answerTo(bench, B, begin(1, one));
    const early = bench.request(B, lease(1, 1, batchHash(one)));
    const probed = bench.request(C, { kind: "paxos.probe", ...scopeOf(C) });
    expect([bench.state.last, bench.state.applying.applied]).toEqual([1, 0]);
    expect([bench.answers.get(early), bench.answers.get(probed)]).toMatchObject([
      { last: 0 },
      { last: 0, hash: ZERO_HASH },
    ]);
    applyAll(bench);
    expect(answerTo(bench, B, lease(1, 1, batchHash(one)))).toMatchObject({
      kind: "paxos.lease-ack",
      last: 1,
    });
    expect(answerTo(bench, C, { kind: "paxos.probe", ...scopeOf(C) })).toMatchObject({
      last: 1,
      hash: batchHash(one),
    });
  });

  test("a message of another cluster is refused, in whatever state", () => {
    const bench = replicaOn();
    const id = bench.request(B, { ...begin(1, one), cluster: new Uint8Array(8) } as WireRequest);
    expect(bench.answers.get(id)).toMatchObject({ kind: "refused", code: "NOT_ALLOWED" });
  });
});

describe("undecided requests", () => {
  test("fail at their deadline as definitely not done, and so do reads", () => {
    const bench = replicaOn();
    const put = bench.request(A, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
    const read = bench.request(A, { kind: "kv.read", key: utf8("k"), local: false, minVersion: 0 });
    const later = bench.request(A, { kind: "kv.read", key: utf8("k"), local: true, minVersion: 9 });
    for (let i = 0; i < 24; i++) bench.fire("sweep");
    expect(
      [put, read, later].map((id) => (bench.answers.get(id) as AnswerOf<"refused">).code),
    ).toEqual(Array(3).fill("PAXOS_NO_QUORUM"));
    expect(bench.timers.has("sweep")).toBe(false);
  });

  test("are bounded: 16,384 commands, or 64 MiB of them, and as many reads", () => {
    const put = (bytes: number): WireRequest => ({
      kind: "kv.put",
      key: utf8("k"),
      value: new Uint8Array(bytes),
      ifMatch: null,
      ifNoneMatch: false,
    });
    const taken = (body: WireRequest): number => {
      const bench = replicaOn();
      bench.cloning = false;
      for (let count = 0; count <= 16_384; count++)
        if (bench.answers.has(bench.request(A, body))) return count;
      return Number.POSITIVE_INFINITY;
    };
    expect([
      taken(put(1)),
      taken(put(2 ** 20)),
      taken({ kind: "kv.read", key: utf8("k"), local: false, minVersion: 0 }),
    ]).toEqual([16_384, 63, 16_384]);
  });

  test("also fail at their deadline if a write that found no space cancelled the timer", () => {
    const bench = replicaOn();
    const put = bench.request(A, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
    bench.timers.delete("sweep");
    bench.request(B, begin(1, batchOf("one", null)));
    bench.refuseNext();
    for (let i = 0; i < 24; i++) bench.fire("sweep");
    expect((bench.answers.get(put) as AnswerOf<"refused">).code).toBe("PAXOS_NO_QUORUM");
  });

  test("a forwarded call is taken once, and calls of another run are distinct whatever its clock said", () => {
    const bench = replicaOn();
    const call = (run: number): WireRequest => ({
      kind: "paxos.call",
      ...scopeOf(B),
      ballot: ballot(1),
      run,
      number: 1,
      from: B,
      body: new Uint8Array(1),
    });
    const said = [9_000, 9_000, 4_000, 9_000, 4_000].map((run) =>
      refusal(answerTo(bench, B, call(run))),
    );
    expect(said).toEqual(["not-leader", "paxos.noted", "not-leader", "paxos.noted", "paxos.noted"]);
  });

  test("have an unknown outcome if they were forwarded and not answered", () => {
    const bench = replicaOn();
    answerTo(bench, B, lease(1));
    const put = bench.request(A, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
    expect(bench.takeSent().map(({ to, body }) => `${to} ${body.kind}`)).toEqual(["b paxos.call"]);
    for (let i = 0; i < 24; i++) bench.fire("sweep");
    expect((bench.answers.get(put) as AnswerOf<"refused">).code).toBe("PAXOS_OUTCOME_UNKNOWN");
  });

  test("do not depose a new leader if the old one refuses them late", () => {
    const bench = replicaOn();
    answerTo(bench, B, lease(1));
    bench.request(A, {
      kind: "kv.put",
      key: utf8("k"),
      value: utf8("v"),
      ifMatch: null,
      ifNoneMatch: false,
    });
    const [call] = bench.takeSent();
    bench.fire("elect");
    bench.storeAll();
    bench.message(B, 0, { kind: "paxos.ack", ...scopeOf(B, bench.state.votes.epoch) });
    bench.fire("elect");
    bench.storeAll();
    const promised = {
      ballot: bench.state.votes.promised,
      first: 1,
      last: 0,
      hash: ZERO_HASH,
      accepted: [],
    };
    bench.message(C, 0, { kind: "paxos.last", ...scopeOf(C), ...promised });
    bench.storeAll();
    const refusedBy = { promised: ballot(1), first: 1, last: 0, leader: "" };
    bench.message(B, call!.requestId, {
      kind: "paxos.refused",
      ...scopeOf(B),
      why: "not-leader",
      ...refusedBy,
    });
    expect([bench.state.phase, bench.state.leader, bench.state.clients.queue.length]).toEqual([
      "leading",
      A,
      1,
    ]);
  });
});

describe("facts for the synchronisation", () => {
  const clocks = { timeMs: 5_000, monotonicMs: 5_000 };

  test("a peer whose first version is out of reach is named, until the sync is over", () => {
    const replica = assembleReplica(config, []);
    const disk = newDisk();
    const bench = replicaOn(disk);
    replica.step({ kind: "start", ...clocks }, bench.snap);
    expect(replica.handles(lease(1))).toBe(true);
    expect(replica.handles({ kind: "copy.where", log: new Uint8Array(8), epoch: 1 })).toBe(false);
    replica.step(
      { kind: "request", id: 1, from: B, body: lease(1, 412, ZERO_HASH, 402), ...clocks },
      bench.snap,
    );
    expect(replica.facts(clocks.monotonicMs)).toMatchObject({
      phase: "following",
      mustSync: B,
      last: 0,
      isSettledLeader: false,
    });
    replica.beginSync(clocks, bench.snap);
    expect(replica.facts(clocks.monotonicMs).phase).toBe("syncing");
    const [refused] = replica
      .step(
        { kind: "request", id: 2, from: C, body: collect(9), ...clocks, monotonicMs: 99_000 },
        bench.snap,
      )
      .filter(({ kind }) => kind === "answer");
    expect(refused).toMatchObject({ body: { kind: "paxos.refused", why: "synchronizing" } });
    const asked = replica
      .endSync(clocks, bench.snap)
      .flatMap((effect) => (effect.kind === "send" ? [effect.body.kind] : []));
    expect(asked).toEqual(["paxos.probe", "paxos.probe", "paxos.return", "paxos.return"]);
    expect(replica.facts(clocks.monotonicMs)).toMatchObject({ phase: "looking", mustSync: null });
    replica.hold(7);
    expect(replica.state.applying.held).toBe(7);
  });

  test("a promise and votes that are being written while the store is replaced survive the replacement", () => {
    const bench = replicaOn();
    const one = batchOf("one", null);
    bench.request(C, collect(5));
    const accepted = bench.request(C, { ...begin(1, one), ballot: ballot(5, 3) } as WireRequest);
    beginSync(bench.state, services, clocks, bench.snap);
    endSync(bench.state, services, clocks, bench.snap);
    expect([
      bench.state.votes.promised,
      refusal(bench.answers.get(bench.request(B, begin(1, batchOf("other", null))))),
    ]).toEqual([ballot(5, 3), "busy"]);
    bench.storeAll();
    expect(bench.answers.get(accepted)).toMatchObject({ kind: "paxos.accept", version: 1 });
    expect([
      bench.state.isInDoubt,
      bench.state.votes.accepted.get(1)?.ballot,
      refusal(answerTo(bench, B, begin(1, batchOf("other", null)))),
    ]).toEqual([false, ballot(5, 3), "promised"]);
  });

  test("a peer's memory is not compared with votes that wait for a stalled disk, and the peer is asked again", () => {
    const bench = replicaOn();
    const own = {
      kind: "paxos.own",
      ...scopeOf(B),
      known: ballot(1),
      version: 1,
      entries: [],
    } as const;
    bench.request(B, begin(1, batchOf("one", null)));
    beginSync(bench.state, services, clocks, bench.snap);
    endSync(bench.state, services, clocks, bench.snap);
    const early = (): number => bench.marks.filter((name) => name === "paxos.own-early").length;
    bench.message(B, 0, own);
    expect([early(), bench.state.isRegressed]).toEqual([1, false]);
    bench.storeAll();
    bench.message(B, 0, own);
    expect([early(), bench.state.isRegressed]).toEqual([1, false]);
  });

  test("a peer's request is remembered across a sync, whether or not it was written", () => {
    const bench = replicaOn();
    bench.request(C, collect(5));
    beginSync(bench.state, services, clocks, bench.snap);
    endSync(bench.state, services, clocks, bench.snap);
    expect(answerTo(bench, C, { kind: "paxos.return", ...scopeOf(C), isAnew: true })).toMatchObject(
      { kind: "paxos.own", known: ballot(5, 3) },
    );
  });

  test("a node that starts with the sync flag set does not look for a leader", () => {
    const disk = newDisk();
    disk.image = applyFlush(disk.image, {
      change: "commit",
      db: "local",
      batch: [{ op: "put", key: localKeys.synchronizing(), value: new Uint8Array(1) }],
    });
    const bench = replicaOn(disk);
    expect([bench.state.phase, bench.timers.size]).toEqual(["syncing", 0]);
    const probe = answerTo(bench, B, { kind: "paxos.probe", ...scopeOf(B) });
    expect(probe).toMatchObject({ kind: "paxos.probe-reply", synchronizing: true });
  });
});

test("a leader from a restored directory does not stop when a late peer returns what it proposed under a higher ballot", () => {
  const bench = replicaOn();
  bench.fire("elect");
  bench.storeAll();
  for (const peer of [B, C]) bench.message(peer, 0, { kind: "paxos.ack", ...scopeOf(peer, 1) });
  bench.storeAll();
  const own = ballot(1, 1);
  const history = { first: 1, last: 0, hash: ZERO_HASH, accepted: [] };
  bench.message(B, 0, { kind: "paxos.last", ...scopeOf(B, 2), ballot: own, ...history });
  bench.storeAll();
  for (const { to, requestId, body } of bench.takeSent())
    if (to === B && body.kind === "paxos.lease")
      bench.message(B, requestId, {
        kind: "paxos.lease-ack",
        ...scopeOf(B, 2),
        ballot: own,
        first: 1,
        last: 0,
      });
  bench.message(B, 0, { kind: "paxos.accept", ...scopeOf(B, 2), ballot: own, version: 1 });

  const entries = [{ version: 2, ballot: ballot(7, 1), batch: batchOf("before", ZERO_HASH) }];
  bench.message(C, 0, {
    kind: "paxos.own",
    ...scopeOf(C, 2),
    known: ballot(0, 0),
    version: 0,
    entries,
  });
  expect([bench.state.phase, bench.state.votes.promised]).toEqual(["leading", ballot(7, 1)]);

  bench.request(CLIENT, {
    kind: "kv.put",
    key: utf8("k"),
    value: utf8("v"),
    ifMatch: null,
    ifNoneMatch: false,
  });
  expect(bench.state.votes.accepted.get(2)?.ballot).toEqual(own);
});
