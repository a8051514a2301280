/** A replica on a bench that has become the leader. */
import { expect } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { ZERO_HASH } from "../../src/engine/store/versions.ts";
import { B, type ReplicaBench, replicaOn, scopeOf } from "./replica-bench.ts";

export const ballot = { round: 1, member: 1 };

/** Member a, which leads, settled, with the leases of both others. Its own writes are stored by the test. */
export function leader(): ReplicaBench {
  const bench = replicaOn();
  bench.fire("elect");
  bench.storeAll();
  for (const { to, requestId } of bench.takeSent())
    bench.message(to, requestId, { kind: "paxos.ack", ...scopeOf(to, 1) });
  bench.storeAll();
  bench.message(B, 0, {
    kind: "paxos.last",
    ...scopeOf(B, 2),
    ballot,
    first: 1,
    last: 0,
    hash: ZERO_HASH,
    accepted: [],
  });
  bench.storeAll();
  accepted(bench, 1);
  bench.fire("renew");
  const leases = bench.takeSent().filter(({ body }) => body.kind === "paxos.lease");
  for (const { to, requestId } of leases)
    bench.message(to, requestId, {
      kind: "paxos.lease-ack",
      ...scopeOf(to, 2),
      ballot,
      first: 1,
      last: 0,
    });
  bench.takeSent();
  expect([bench.state.phase, bench.state.last]).toEqual(["leading", 1]);
  return bench;
}

export const accepted = (bench: ReplicaBench, version: number, by: NodeId = B): void =>
  bench.message(by, 0, { kind: "paxos.accept", ...scopeOf(by, 2), ballot, version });
