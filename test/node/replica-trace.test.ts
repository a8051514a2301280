/** What a follower of a live node is told, with and without a wish for everything. */
import { expect, test } from "bun:test";
import type { MemberCore } from "../../src/engine/assembly/member.ts";
import { ReplicaTrace } from "../../src/engine/node/replica/trace.ts";

/** The first that is told of these messages, which a node hears and does nothing about. */
async function firstTold(kinds: readonly string[], isAll: boolean): Promise<unknown> {
  const trace = new ReplicaTrace();
  const idle = {
    state: { phase: "following" },
    sync: { requester: { phase: "joined" }, transfers: new Map(), holds: new Map() },
    step: () => [],
  };
  const core = trace.watch(idle as unknown as MemberCore);
  const lines = trace.follow(
    { what: [], kind: null, peer: null, isAll },
    new AbortController().signal,
  );
  await lines.next(); // from here on it follows
  for (const kind of kinds)
    core.step(
      { kind: "message", from: "a", requestId: 1, timeMs: 0, body: { kind } } as never,
      null as never,
    );
  return (await lines.next()).value.kind;
}

test("versions that a member learns under load are traced only as Paxos events", async () => {
  const kinds = ["paxos.recent-req", "paxos.recent", "sync.recent"];
  expect([await firstTold(kinds, false), await firstTold(kinds, true)]).toEqual([
    "sync.recent",
    "paxos.recent-req",
  ]);
});
