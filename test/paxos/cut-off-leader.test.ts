/**
 * Of five nodes, the leader and one follower are cut off. For a moment that leader does not know that
 * the others have elected a new one, and only its missing leases keep it from answering with old data.
 */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { kvRequestOf, kvResultCodec } from "../../src/engine/kv/commands.ts";
import { kvPutRequest, kvReadRequest } from "../../src/engine/sim/paxos/clients.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { Answer, WireRequest } from "../../src/engine/wire/messages.ts";

const [A, B, C, D, E] = [..."abcde"].map(nodeId) as [NodeId, NodeId, NodeId, NodeId, NodeId];
const NO_QUORUM = { kind: "refused", code: "PAXOS_NO_QUORUM" };

function cluster(): ScriptedPaxos {
  const paxos = new ScriptedPaxos({ seed: 1, nodeCount: 5 });
  paxos.begin(1);
  return paxos;
}

const answerOf = (paxos: ScriptedPaxos, via: NodeId, body: WireRequest): Answer =>
  paxos.wait(paxos.request(via, body)).body!;

/** Cuts a and b off, and has the others acknowledge a write while b still follows a. */
function writeBehindTheirBacks(paxos: ScriptedPaxos, write: WireRequest): void {
  for (const id of [A, B]) paxos.world.network.isolate(id, [C, D, E]);
  expect(runFor(paxos.world, 5_000, () => paxos.isSettledAt(C))).toBe("met");
  expect(answerOf(paxos, C, write).kind).not.toBe("refused");
  expect([paxos.stateOf(A)?.phase, paxos.stateOf(B)?.leader]).toEqual(["leading", A]);
}

test("a follower of a cut-off leader does not read the old value", () => {
  const paxos = cluster();
  answerOf(paxos, A, kvPutRequest("k", utf8("old")));
  expect(answerOf(paxos, B, kvReadRequest("k"))).toMatchObject({ value: utf8("old") });

  writeBehindTheirBacks(paxos, kvPutRequest("k", utf8("new")));
  expect(answerOf(paxos, B, kvReadRequest("k"))).toMatchObject(NO_QUORUM);
  expect(paxos.world.violations).toEqual([]);
});

test("a cut-off leader does not keep a revoked lease alive", () => {
  const paxos = cluster();
  const keepAlive = kvRequestOf({ kind: "renew", ids: [1n] });
  answerOf(paxos, A, { kind: "kv.upgrade", readers: paxos.nodeIds, format: null });
  answerOf(paxos, A, kvRequestOf({ kind: "grant", id: 1n, ttlSeconds: 60 }));
  expect(kvResultCodec.decode(answerOf(paxos, B, keepAlive).body).ttlsSeconds).toEqual([60]);

  writeBehindTheirBacks(paxos, kvRequestOf({ kind: "revoke", id: 1n }));
  const calls = [A, B].map((via) => paxos.request(via, keepAlive));
  expect(calls.map((call) => paxos.wait(call).body)).toMatchObject([NO_QUORUM, NO_QUORUM]);
  expect(paxos.world.violations).toEqual([]);
});
