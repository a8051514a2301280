/** Which secondaries a stopping primary asks to take the log, against made-up nodes. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { immediateTask, spawn } from "../../src/engine/host/task.ts";
import { type TermDeps, TermWatch } from "../../src/engine/operations/log/term-watch.ts";

const FIT = { policyHashes: { quorum: "ours" }, reachesWitnesses: true, refusal: null };

/** Returns the nodes that a asks to take over, if b gives this report and c is fit. */
function askedWith(ofB: object, areReachable = true): string[] {
  const asked: string[] = [];
  const config = { self: "a", primary: "a", epoch: 1, backupquorum: 1, failover: "auto" };
  const deps = {
    config: () => ({ ...config, secondaries: ["b", "c"] }),
    replica: { hasQuorum: () => true, isStillSilent: () => false },
    members: () => [..."abc"].map((id) => ({ id })),
    events: { info() {} },
    monotonicMs: () => 0,
    witnesses: () => immediateTask(() => ({ quorumHash: "ours", areReachable })),
    admin: ({ id }: { id: string }, route: string) =>
      immediateTask(() => {
        if (route === "POST /log/promote") asked.push(id);
        else if (id === "b" && ofB instanceof EngineError) throw ofB;
        return { takeover: { ...FIT, ...(id === "b" && ofB) } };
      }),
  };
  spawn(new TermWatch(deps as unknown as TermDeps).handOver());
  return asked;
}

test("the log goes to no secondary with other witnesses, without access to them, or without a report", () => {
  expect(askedWith({})).toEqual(["b"]);
  expect(askedWith({ policyHashes: { quorum: "other" } })).toEqual(["c"]);
  expect(askedWith({ reachesWitnesses: false })).toEqual(["c"]);
  expect(askedWith(new EngineError("TIMEOUT", "no answer"))).toEqual(["c"]);
});

test("witnesses that the primary cannot reach either hold up no handover", () => {
  expect(askedWith({ reachesWitnesses: false }, false)).toEqual(["b"]);
});
