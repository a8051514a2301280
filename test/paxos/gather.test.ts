/**
 * How what clients ask becomes versions at a leader: together where it comes together, and while a
 * version is in flight, for a moment.
 */
import { describe, expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { CLIENT, type NodeId } from "../../src/engine/base/ids.ts";
import { revisionedKvService } from "../../src/engine/kv/service.ts";
import {
  APPLY_APPENDED_COUNT,
  APPLY_PAUSE_FACTOR,
  APPLY_TIMER,
  COMMIT_OPS_MAX,
} from "../../src/engine/paxos/history.ts";
import { viewAt } from "../../src/engine/paxos/services/view.ts";
import { decodeBatch, encodeBatch } from "../../src/engine/store/batch.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { batchHash } from "../../src/engine/store/versions.ts";
import type { Answer, AnswerOf, RequestOf, WireRequest } from "../../src/engine/wire/messages.ts";
import { newDisk } from "../log/merge/core-bench.ts";
import { accepted, ballot, leader } from "./leader-bench.ts";
import {
  A,
  B,
  batchOf,
  C,
  config,
  type ReplicaBench,
  replicaOn,
  scopeOf,
} from "./replica-bench.ts";

const put = (
  key: string,
  fields: Partial<Extract<WireRequest, { kind: "kv.put" }>> = {},
): WireRequest => ({
  kind: "kv.put",
  key: utf8(key),
  value: utf8("x"),
  ifMatch: null,
  ifNoneMatch: false,
  ...fields,
});
const read = (key: string): WireRequest => ({
  kind: "kv.read",
  key: utf8(key),
  local: false,
  minVersion: 0,
});
const isBegin = ({ to, body }: { to: NodeId; body: WireRequest }): boolean =>
  to === C && body.kind === "paxos.begin";
/** Of the BEGINs sent since it was last asked: how many keys of clients each writes. */
function begun(bench: ReplicaBench): string[] {
  return bench.takeSent().flatMap(({ to, body }) => {
    if (to !== C || body.kind !== "paxos.begin") return [];
    const keys = decodeBatch(body.batch).batch.filter(({ key }) =>
      Buffer.from(key).toString("latin1").startsWith("kv/key/"),
    );
    return [`${body.version}: ${keys.length}`];
  });
}
const versionOf = (answer: Answer | undefined): number =>
  (answer as AnswerOf<"kv.written">).version;

describe("requests that come together", () => {
  test("form one version, and are answered with that version", () => {
    const bench = leader();
    const ids = ["k", "l", "m"].map((key, at) => bench.request(CLIENT, put(key), at < 2));
    expect(begun(bench)).toEqual(["2: 3"]);
    bench.storeAll();
    accepted(bench, 2);
    expect(ids.map((id) => versionOf(bench.answers.get(id)))).toEqual([2, 2, 2]);
  });

  test("are read from one state, and a read sees none of the writes that came with it", () => {
    const bench = leader();
    const ids = [put("k"), read("k"), put("l"), read("l")].map((body, at) =>
      bench.request(CLIENT, body, at < 3),
    );
    const reads = [ids[1], ids[3]].map((id) => bench.answers.get(id as number));
    expect(reads).toEqual(
      [1, 1].map((readVersion) => ({ kind: "kv.value", value: null, version: 0, readVersion })),
    );
    expect(begun(bench)).toEqual(["2: 2"]);
  });

  test("and write one row twice form two versions, the second built on the first", () => {
    const bench = leader();
    const ids = [put("k"), put("k", { ifMatch: 2 }), put("k", { ifMatch: 2 })].map((body, at) =>
      bench.request(CLIENT, body, at < 2),
    );
    expect(begun(bench)).toEqual(["2: 1"]);
    bench.storeAll();
    bench.fire("gather");
    expect(begun(bench)).toEqual(["3: 1"]);
    bench.storeAll();
    accepted(bench, 2);
    accepted(bench, 3);
    bench.fire("gather");
    expect(ids.slice(0, 2).map((id) => versionOf(bench.answers.get(id)))).toEqual([2, 3]);
    expect(bench.answers.get(ids[2] as number)?.kind).toBe("kv.conflict");
  });
});

describe("a read that asks for a version that does not exist", () => {
  test("is refused by its deadline, with both versions", () => {
    const bench = leader();
    const ids = [true, false].map((local) =>
      bench.request(CLIENT, { kind: "kv.read", key: utf8("k"), local, minVersion: 9 }),
    );
    for (let i = 0; i < 24; i++) bench.fire("sweep");
    const refusal = {
      kind: "refused",
      code: "TIMEOUT",
      text: "a has version 1, but version 9 was requested",
      retry: true,
    };
    for (const id of ids) expect(bench.answers.get(id)).toMatchObject(refusal);
  });
});

test("a condition that fails against a version in flight is definitely unmet, whatever happens to that version", () => {
  const bench = leader();
  bench.request(CLIENT, put("k"));
  bench.fire("gather");
  const id = bench.request(CLIENT, put("k", { ifNoneMatch: true }));
  bench.fire("gather");
  for (let i = 0; i < 24; i++) bench.fire("sweep");
  expect(bench.answers.get(id)).toMatchObject({ kind: "refused", code: "PAXOS_NO_QUORUM" });
});

describe("while a version is in flight", () => {
  test("new requests wait for it, and then form one version", () => {
    const bench = leader();
    for (const key of ["k", "l", "m"]) bench.request(CLIENT, put(key));
    expect(begun(bench)).toEqual(["2: 1"]);
    bench.storeAll();
    accepted(bench, 2);
    expect(begun(bench)).toEqual(["3: 2"]);
  });

  test("requests after a change of members wait for it without a limit", () => {
    const bench = leader();
    bench.request(CLIENT, {
      kind: "cluster.change",
      what: "remove",
      id: B,
      rank: 0,
      birth: new Uint8Array(8),
    });
    bench.request(CLIENT, put("k"));
    bench.fire("gather");
    bench.timeMs += 100;
    bench.request(CLIENT, put("l"));
    expect(begun(bench)).toEqual(["2: 0"]);
    bench.storeAll();
    accepted(bench, 2, C);
    expect(begun(bench)).toEqual(["3: 2"]);
  });

  test("they wait only briefly, so a slow link keeps its window full", () => {
    const bench = leader();
    for (const key of ["k", "l", "m", "n", "o", "p"]) {
      bench.request(CLIENT, put(key));
      bench.fire("gather");
    }
    expect(begun(bench)).toEqual(["2: 1", "3: 1", "4: 1", "5: 1"]);
  });

  test.each([
    ["steady and long", [40, 40, 40], 2],
    ["longer than before", [1, 1, 6], 12],
    ["much longer than before", [1, 1, 200], 32],
  ])("their wait follows the time in flight: %s", (_, times, waitMs) => {
    const bench = leader();
    bench.state.leading!.pacing.shortestMs = null;
    for (const [at, tookMs] of times.entries()) {
      bench.request(CLIENT, put("k"));
      bench.storeAll();
      bench.timeMs += tookMs;
      accepted(bench, at + 2);
    }
    for (const key of ["l", "m"]) bench.request(CLIENT, put(key));
    expect(bench.timers.get("gather")).toBe(waitMs);
  });

  test("a large batch does not wait", () => {
    const bench = leader();
    const value = new Uint8Array(40_000);
    for (const key of ["k", "l", "m"]) bench.request(CLIENT, put(key, { value }));
    expect(begun(bench)).toEqual(["2: 1", "3: 2"]);
  });
});

test("a leader that accepts a newer ballot steps down, since its next proposal would be below its promise", () => {
  const bench = leader();
  const batch = batchOf("other", bench.state.lastHash);
  bench.request(B, {
    kind: "paxos.begin",
    ...scopeOf(B, 4),
    ballot: { round: 2, member: 2 },
    version: 2,
    batch,
    reached: 1,
  });
  expect([bench.state.phase, bench.state.votes.accepted.get(2)?.ballot]).toEqual([
    "looking",
    { round: 2, member: 2 },
  ]);
});

test("an ACCEPT from another disk, another ballot or a non-member does not count", () => {
  const bench = leader();
  const id = bench.request(CLIENT, put("k"));
  bench.storeAll();
  const accept = { kind: "paxos.accept", ...scopeOf(B, 2), ballot, version: 2 } as const;
  bench.message(B, 0, { ...accept, birth: new Uint8Array(8).fill(7) });
  bench.message(B, 0, { ...accept, ballot: { round: 0, member: 1 } });
  bench.message("d" as NodeId, 0, accept);
  expect(bench.answers.get(id)).toBeUndefined();
  accepted(bench, 2, C);
  expect(versionOf(bench.answers.get(id))).toBe(2);
});

test("a lease from a former member does not count, and one from a newer leader deposes this one", () => {
  const bench = leader();
  bench.fire("renew");
  const [lease] = bench.takeSent().filter(({ body }) => body.kind === "paxos.lease");
  bench.message("d" as NodeId, lease!.requestId, {
    kind: "paxos.lease-ack",
    ...scopeOf("d", 2),
    ballot,
    first: 1,
    last: 0,
  });
  expect(bench.marks.at(-1)).toBe("paxos.late-lease-ack");
  bench.timeMs += 1_000;
  bench.request(B, {
    ...(lease!.body as RequestOf<"paxos.lease">),
    ...scopeOf(B, 4),
    ballot: { round: 2, member: 2 },
  });
  expect([bench.state.phase, bench.state.leader, bench.state.leading]).toEqual([
    "following",
    B,
    null,
  ]);
});

test("a disk that is just being added does not count as present, or it would be missing when another member is down", () => {
  const bench = leader();
  bench.timeMs += 600;
  bench.fire("renew");
  for (const { to, requestId, body } of bench.takeSent())
    if (to === C && body.kind === "paxos.lease")
      bench.message(C, requestId, {
        kind: "paxos.lease-ack",
        ...scopeOf(C, 2),
        ballot,
        first: 1,
        last: 0,
      });
  bench.timeMs += 400;
  const key = new Uint8Array(32);
  const replace = (id: NodeId): WireRequest => {
    const was = config.members.find((member) => member.id === id)?.birth ?? null;
    return {
      kind: "cluster.renew",
      id,
      rank: 0,
      was,
      birth: new Uint8Array(8).fill(7),
      key,
      cosignerKey: key,
      receiptKey: key,
    };
  };
  const text = "a majority would then be 2 of 3 members, and b, c would be unavailable";
  expect(bench.answers.get(bench.request(CLIENT, replace(C)))).toMatchObject({
    code: "PAXOS_NO_QUORUM",
    text,
  });
  const alone = replicaOn(newDisk(), { ...config, members: config.members.slice(0, 1) });
  while (alone.state.phase !== "leading" && alone.fire("elect")) alone.storeAll();
  expect(alone.answers.get(alone.request(CLIENT, replace(A)))).toMatchObject({
    code: "PAXOS_NO_QUORUM",
  });
});

test("all versions that one step proposes are sent before any of its writes", () => {
  const bench = leader();
  const large = new Uint8Array(900_000);
  for (const [at, key] of ["k", "l"].entries())
    bench.request(CLIENT, put(key, { value: large }), at < 1);
  expect(bench.sent.filter(isBegin)).toHaveLength(2); // the bench holds back what waits for a write
});

test("a write whose version is proposed again has an unknown outcome, since a silent member may have accepted it", () => {
  const bench = leader();
  const id = bench.request(CLIENT, put("k"));
  bench.refuseNext(); // its own copy is not on disk: this member's COLLECT will not find it
  for (let round = 0; round < 5 && bench.state.phase !== "collecting"; round++) {
    bench.takeSent();
    bench.fire("elect");
    bench.storeAll();
    for (const { to, requestId, body } of bench.takeSent())
      if (body.kind === "paxos.elect")
        bench.message(to, requestId, { kind: "paxos.ack", ...scopeOf(to, body.epoch) });
    bench.storeAll();
  }
  expect(bench.answers.get(id)).toBeUndefined();
  const { last, lastHash } = bench.state;
  const { promised } = bench.state.votes;
  bench.message(C, 0, {
    kind: "paxos.last",
    ...scopeOf(C, bench.state.votes.epoch),
    ballot: promised,
    first: 1,
    last,
    hash: lastHash,
    accepted: [],
  });
  expect([bench.state.phase, bench.state.leading?.newest]).toEqual(["leading", 2]);
  expect(bench.answers.get(id)).toMatchObject({ kind: "refused", code: "PAXOS_OUTCOME_UNKNOWN" });
});

test("concurrent reads of large values take a few megabytes per step, even as more arrive", () => {
  const bench = leader();
  bench.request(CLIENT, put("k", { value: new Uint8Array(1_024 * 1_024) }));
  bench.storeAll();
  accepted(bench, 2);
  const ids = Array.from({ length: 10 }, (_, at) => bench.request(CLIENT, read("k"), at < 8));
  const answeredCounts: number[] = [];
  do answeredCounts.push(ids.filter((id) => bench.answers.get(id)?.kind === "kv.value").length);
  while (bench.fire("read"));
  expect(answeredCounts).toEqual([4, 8, 10]);
});

test("they delay no local read, and continue after a vote that finds no space", () => {
  const bench = leader();
  bench.request(CLIENT, put("k", { value: new Uint8Array(1_024 * 1_024) }));
  bench.storeAll();
  accepted(bench, 2);
  for (let at = 0; at < 12; at++) bench.request(CLIENT, read("k"), true);
  const local = bench.request(CLIENT, {
    kind: "kv.read",
    key: utf8("l"),
    local: true,
    minVersion: 0,
  });
  expect(bench.answers.get(local)?.kind).toBe("kv.value");

  const member = replicaOn();
  const scope = { ...scopeOf(B, 2), ballot: { round: 1, member: 2 } };
  const large = encodeBatch(
    [{ op: "put", key: replicatedKeys.kv(utf8("k")), value: new Uint8Array(1_024 * 1_024) }],
    null,
  );
  member.request(B, { kind: "paxos.begin", ...scope, version: 1, batch: large, reached: 0 });
  member.storeAll();
  const ids = Array.from({ length: 5 }, () =>
    member.request(CLIENT, { kind: "kv.read", key: utf8("k"), local: true, minVersion: 1 }),
  );
  member.request(B, {
    kind: "paxos.begin",
    ...scope,
    version: 2,
    batch: batchOf("next", batchHash(large)),
    reached: 1,
  });
  expect([member.answers.get(ids[0] as number)?.kind, member.timers.has("apply")]).toEqual([
    "kv.value",
    true,
  ]); // while the vote is on no disk
  member.refuseNext();
  expect(member.fire("read")).toBe(true);
  expect(member.answers.get(ids[4] as number)?.kind).toBe("kv.value");
});

test("appended rows reach the store in small commits, while other rows wait to be rewritten", () => {
  /** The version that the store has after each of these, while no timer fires. */
  const appliedAfter = (prefix: string, rowCounts: readonly number[]): number[] => {
    const member = replicaOn(newDisk(), config, [revisionedKvService]);
    const scope = { ...scopeOf(B, 2), ballot: { round: 1, member: 2 } };
    let batch: Uint8Array | null = null;
    return rowCounts.map((length, at) => {
      const keys = Array.from({ length }, (_, row) => utf8(`${prefix}${at}/${row}`));
      const ops = keys.map((key) => ({ op: "put", key, value: key }) as const);
      batch = encodeBatch(ops, batch && batchHash(batch));
      member.request(B, { kind: "paxos.begin", ...scope, version: at + 1, batch, reached: at });
      member.storeAll();
      member.request(B, { kind: "paxos.commit", ...scope, reached: at + 1 });
      member.storeAll();
      return member.state.applying.applied;
    });
  };
  const rowCounts = [APPLY_APPENDED_COUNT, 1, 2, 2];
  expect(appliedAfter("kv/value/", rowCounts)).toEqual([0, 0, 3, 3]);
  expect(appliedAfter("kv/key/", rowCounts)).toEqual([0, 0, 0, 0]);
});

test("a backlog of many deletes reaches the store in several commits, and reads see all of it meanwhile", () => {
  const member = replicaOn(newDisk(), config, [revisionedKvService]);
  const scope = { ...scopeOf(B, 2), ballot: { round: 1, member: 2 } };
  const kept = utf8("kv/key/kept");
  let batch: Uint8Array | null = null;
  for (let version = 1; version <= 5; version++) {
    const keys = Array.from({ length: COMMIT_OPS_MAX / 2 }, (_, row) => utf8(`k${version}/${row}`));
    const ops = keys.map((key) => ({ op: "del", key }) as const);
    const own = { op: "put", key: kept, value: Uint8Array.of(version) } as const;
    batch = encodeBatch([...ops, own], batch && batchHash(batch));
    member.request(B, { kind: "paxos.begin", ...scope, version, batch, reached: 0 });
    member.storeAll();
  }
  member.request(B, { kind: "paxos.commit", ...scope, reached: 5 });
  const seen: unknown[] = [];
  while (member.storeNext()) {
    const { state, snap } = member;
    seen.push([
      state.applying.applied,
      snap.get("replicated", kept)?.[0],
      viewAt({ state, snap }, 5).get(kept)?.value[0],
    ]);
  }
  expect(seen).toEqual([
    [2, 2, 5],
    [4, 4, 5],
    [5, 5, 5],
  ]);
});

test("slow writes share a commit if the last one was slow, and reach a fast store at once", () => {
  /** The version that the store has after four, 20 ms apart, and after a pause. */
  const appliedAfter = (commitMs: number): number[] => {
    const member = replicaOn(newDisk(), { ...config, restFactor: APPLY_PAUSE_FACTOR });
    const scope = { ...scopeOf(B, 2), ballot: { round: 1, member: 2 } };
    const wait = (storeMs = 0): number => {
      member.fire(APPLY_TIMER);
      member.timeMs += storeMs;
      member.storeAll();
      return member.state.applying.applied;
    };
    let batch: Uint8Array | null = null;
    for (let version = 1; version <= 4; version++) {
      batch = encodeBatch(
        [{ op: "put", key: utf8("k"), value: utf8("v") }],
        batch && batchHash(batch),
      );
      member.request(B, { kind: "paxos.begin", ...scope, version, batch, reached: version - 1 });
      member.storeAll();
      member.request(B, { kind: "paxos.commit", ...scope, reached: version });
      wait(version === 1 ? commitMs : 0);
    }
    const { applied } = member.state.applying;
    wait();
    return [applied, wait()];
  };
  expect(appliedAfter(0)).toEqual([4, 4]);
  expect(appliedAfter(30)).toEqual([1, 4]);
});

test("a forwarded call counts as repeated even after its number is forgotten", () => {
  const member = replicaOn();
  const numbers = new Set(Array.from({ length: 36_863 }, (_, at) => 2 * at));
  member.state.clients.calls.set(B, [{ run: 1, numbers, forgottenUpTo: -1 }]);
  const isRepeated = (number: number): boolean => {
    const call = { ballot: { round: 1, member: 1 }, run: 1, number, from: B, body: utf8("") };
    member.marks.length = 0;
    member.request(B, { kind: "paxos.call", ...scopeOf(B, 2), ...call });
    return member.marks.includes("paxos.repeated-call");
  };
  expect([99_999, 2, 8_190, 8_191, 8_191].map(isRepeated)).toEqual([
    false,
    true,
    true,
    false,
    true,
  ]);
  expect(member.state.clients.calls.get(B)?.[0]?.numbers.size).toBe(32_769);
});
