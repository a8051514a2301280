/** A secondary whose copy has the size of the signed head but another root, as after a restore. */
import { expect, test } from "bun:test";
import { assembleStep } from "../../../src/engine/assembly/assemble.ts";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import { nodeId } from "../../../src/engine/base/ids.ts";
import { planFollow } from "../../../src/engine/log/merge/promotion/follow.ts";
import { mergeRows } from "../../../src/engine/log/merge/records.ts";
import { MergeRun } from "../../../src/engine/sim/log/run.ts";
import { DiskSnapshot } from "../../../src/engine/sim/world/disk.ts";
import { runFor } from "../../../src/engine/sim/world/steer.ts";

const [a, b] = [nodeId("a"), nodeId("b")];
const OTHER_ROOT = new Uint8Array(32).fill(7);

/** Node b has verified three entries, and has seen only the empty head. */
function secondary() {
  const roles = { primary: a, secondaries: [b], storages: [a], frontends: [a] };
  const shape = { ...roles, backupquorum: 1, storagequorum: 1, cosign: "prefer" } as const;
  const run = new MergeRun({ seed: 1, recording: false, shape });
  const { cluster } = run;
  run.add(a, ["x", "y", "z"].map(utf8));
  runFor(cluster.world, 100);
  for (const steps of cluster.roundSteps.slice(0, -1)) cluster.runSteps(steps);
  const [snap, config] = [new DiskSnapshot(cluster.world.diskOf(b), b), cluster.config(b)];
  return { snap, config, ownRoot: mergeRows.copy(snap, config.log).verifiedRoot };
}

test("a secondary whose root differs from the signed head does not ask to be promoted", () => {
  const { snap, config, ownRoot } = secondary();
  const effectsAfter = (root: Uint8Array) => {
    const step = assembleStep(config, { step: "promote", node: b, backupquorum: 1 });
    const clocks = { timeMs: 0, monotonicMs: 0 };
    const read = step.step({ kind: "start", ...clocks }, snap).find((each) => each.kind === "send");
    const head = { epoch: 1, size: 3, root, note: new Uint8Array(0), timeMs: 0 };
    const body = { kind: "register.is", epoch: 1, primary: a, head } as const;
    const [from, requestId] = [read?.to ?? a, read?.requestId ?? 0];
    return step
      .step({ kind: "message", from, requestId, body, ...clocks }, snap)
      .flatMap((each) => (each.kind === "send" || each.kind === "done" ? [each.body] : []));
  };
  expect(effectsAfter(ownRoot)).toMatchObject([{ kind: "register.promote" }]);
  expect(effectsAfter(OTHER_ROOT)).toMatchObject([{ error: { code: "LOG_ORDER_FORK" } }]);
});

test("a node drops its unsigned entries if the new term began with another root", () => {
  const { snap, config, ownRoot } = secondary();
  const keptUnder = (root: Uint8Array): number => {
    const term = { epoch: 2, primary: "c", backupquorum: 1, size: 3, root };
    return planFollow(snap, config, { first: term, last: term }).keptCount;
  };
  expect(keptUnder(ownRoot)).toBe(3);
  expect(keptUnder(OTHER_ROOT)).toBe(0);
});
