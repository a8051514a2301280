/** When a leader that steps aside may stop. */
import { expect, test } from "bun:test";
import { CLIENT } from "../../src/engine/base/ids.ts";
import { HANDOVER_TIMER } from "../../src/engine/paxos/handover.ts";
import { leader } from "./leader-bench.ts";
import { B, C, type ReplicaBench, scopeOf } from "./replica-bench.ts";

const NOTED = { kind: "paxos.noted" } as const;

test.each<[string, (bench: ReplicaBench, releaseId: number) => unknown]>([
  ["it answers the release", (bench, releaseId) => bench.message(C, releaseId, NOTED)],
  ["its link is lost", (bench) => bench.lost(C)],
  ["the handover times out", (bench) => bench.fire(HANDOVER_TIMER)],
])("after its successor leads, a leader waits for a slow follower until %s", (_, end) => {
  const bench = leader();
  const id = bench.request(CLIENT, { kind: "paxos.step-aside", forMs: 1_000 });
  const sent = bench.takeSent().filter(({ body }) => body.kind === "paxos.lease");
  const releaseTo = (to: string): number => sent.find((each) => each.to === to)!.requestId;
  bench.message(B, releaseTo(B), NOTED);
  bench.request(B, {
    kind: "paxos.lease",
    ...scopeOf(B, 4),
    ballot: { round: 2, member: 2 },
    leaseMs: 1_000,
    reached: 1,
    hash: bench.state.lastHash,
    first: 1,
    commitP99Us: 0,
  });
  bench.storeAll();
  bench.message(C, 0, NOTED); // This answers an earlier request.
  expect([bench.state.leader, bench.answers.get(id)]).toEqual([B, undefined]);
  end(bench, releaseTo(C));
  expect(bench.answers.get(id)).toEqual(NOTED);
});
