/** When a node's log takes format 2, and that it keeps it. */
import { expect, test } from "bun:test";
import type { Snapshot } from "../../src/engine/base/effects.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { immediateTask, spawn } from "../../src/engine/host/task.ts";
import { hasBundleFormat, isLogUpgradeDue } from "../../src/engine/log/merge/log-format.ts";
import type { NodeParts } from "../../src/engine/operations/deps.ts";
import { Finalizer } from "../../src/engine/operations/finalize.ts";
import {
  FINALIZE_OPS,
  FLOOR_FORMAT,
  PUT_FINALIZED,
} from "../../src/engine/paxos/cluster/finalized.ts";
import { addToOverlay, emptyOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { overlaid } from "../../src/engine/paxos/services/view.ts";
import { applyFlush, DiskSnapshot, emptyDisk, flipBit } from "../../src/engine/sim/world/disk.ts";
import { LOG_FORMAT_KEY } from "../../src/engine/store/keys.ts";
import { areas } from "../../src/repl/areas.ts";

const NODES = "world node; volume delete v; auto on; log add text=one; run 1s";
const BY_EARLIER = FINALIZE_OPS.map((op) => ({ ...op, value: Uint8Array.of(4) }));

function session(line: string) {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type(line);
  const sim = scenario.open!.memory as NodeSim;
  const snapOf = (id: string): Snapshot => new DiskSnapshot(sim.world.diskOf(nodeId(id)), id);
  const raised = (): string => [..."abc"].filter((id) => hasBundleFormat(snapOf(id))).join("");
  return { type, sim, snapOf, raised };
}

test("every log takes format 2 after `node finalize`, and so does a replaced node's", () => {
  const { type, raised } = session(NODES);
  expect(raised()).toBe("");
  type("node finalize; run 600ms");
  expect(raised()).toBe("abc");
  type("crash c; node replace c; run 3s");
  expect(raised()).toBe("abc");
});

test("the format waits for a store that stops 0.5.0", () => {
  const due = [BY_EARLIER, [PUT_FINALIZED], FINALIZE_OPS].map((batch) => {
    const disk = applyFlush(emptyDisk, { change: "commit", db: "replicated", batch });
    return isLogUpgradeDue(new DiskSnapshot(disk, "a"));
  });
  expect(due).toEqual([false, false, true]);
});

test("a damaged row of the format still counts, and is mended in place", () => {
  const { type, sim, snapOf, raised } = session(`${NODES}; node finalize; run 1s; auto off`);
  sim.world.changeDisk(nodeId("c"), (disk) => flipBit(disk, "log", LOG_FORMAT_KEY, 20));
  expect(() => snapOf("c").get("log", LOG_FORMAT_KEY)).toThrow("checksum");
  expect(raised()).toBe("abc");
  type("log scrub c repair=yes");
  expect(snapOf("c").get("log", LOG_FORMAT_KEY)).toEqual(Uint8Array.of(2));
  expect(sim.operations.services.log.setAsideLogs.size).toBe(0);
});

test("a failed read of an absent row raises no format", () => {
  const snap = new DiskSnapshot(emptyDisk, "a");
  snap.peek = () => {
    throw new EngineError("STORE_CORRUPT", "the next row is damaged");
  };
  expect(hasBundleFormat(snap)).toBe(false);
});

test("a rebuild keeps either format", () => {
  const { type, raised } = session(`${NODES}; log scrub c rebuild=yes`);
  expect(raised()).toBe("");
  type("node finalize; run 1s; auto off; log scrub c rebuild=yes");
  expect(raised()).toBe("abc");
});

test("a leader raises the floor's format, and never finalizes by itself", () => {
  const { type, sim } = session(NODES);
  const proposals = (rows: typeof FINALIZE_OPS): string[] => {
    const node = sim.operations.nodeAt(nodeId("a"))!;
    const layer = emptyOverlay();
    addToOverlay(layer, 1, rows);
    const view = overlaid({ get: () => null, range: () => [] }, layer);
    const replica: NodeParts["replica"] = { ...node.replica, chosen: (read) => read(view) };
    const asked: string[] = [];
    const ask: NodeParts["ask"] = (body) => {
      asked.push(body.kind === "cluster.finalize" ? body.readers.join("") || "floor" : body.kind);
      return immediateTask(() => ({ kind: "cluster.is", version: 1, members: [] }));
    };
    const ending = spawn(new Finalizer({ replica, ask, inS3: node.inS3 }).follow());
    if (!ending.isDone) type("run 3s");
    ending.result();
    return asked;
  };
  expect([[], BY_EARLIER, FINALIZE_OPS].map(proposals)).toEqual([["floor"], ["floor"], []]);
  const byPrevious = FINALIZE_OPS.map((op) => ({ ...op, value: Uint8Array.of(FLOOR_FORMAT) }));
  expect(proposals(byPrevious)).toEqual([]);
});

test("`large` starts a world of the merge in format 2", () => {
  expect([
    session("world promotion").raised(),
    session("world promotion large=2").raised(),
  ]).toEqual(["", "abc"]);
});
