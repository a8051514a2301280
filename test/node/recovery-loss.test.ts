/** What `node recover` calls kept, returning and lost, on rows in memory. */
import { expect, test } from "bun:test";
import { findRecoveryLoss } from "../../src/engine/assembly/recovery-loss.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import { lossLines, lossRefusal } from "../../src/engine/operations/recover-loss.ts";
import { addToOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { overlaid, storedView } from "../../src/engine/paxos/services/view.ts";
import { chunkRow, rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { Master } from "../s3/master.ts";

const ids = (letters: string) => [...letters] as NodeId[];
const disksOf = (letters: string, isBackup = false) => {
  const [id, ...others] = ids(letters);
  return { id, others, isBackup };
};

/** Objects whose key says where they are: `copies-bcd`, or `shards-abcde` for 3+2. */
function lossOfObjects(survivors: string, ...keys: string[]) {
  const master = new Master();
  master.upgrade();
  master.setVersioning("Enabled");
  for (const key of keys) {
    const [form, nodes] = key.split("-");
    const chunk = master.newChunk(1_024);
    master.put(key, { chunk });
    const row = {
      size: chunk.size,
      holders: form === "copies" ? ids(nodes) : [],
      shards: ids(form === "copies" ? "" : nodes).map((node, position) => {
        return { dataCount: 3, position, node };
      }),
    };
    const value = chunkRow.encode({ ...row, isReduced: false, isUnconverted: false });
    addToOverlay(master.layer, 0, [{ op: "put", key: rowKeys.chunk(chunk.id), value }]);
  }
  const view = overlaid({ get: () => null, range: () => [] }, master.layer);
  return findRecoveryLoss(view, 0, disksOf(survivors));
}

test("objects are named by the disks that have them, old versions too", () => {
  const keys = ["copies-acd", "copies-bcd", "copies-cde", "copies-cde", "shards-abcde"];
  const loss = lossOfObjects("ab", ...keys, "shards-acdef", "shards-cd");
  expect(lossLines(loss, "a")).toEqual([
    "Back with the rejoin of b: 1 object of 1 KiB (docs/copies-bcd).",
    "LOST, unless more disks are found: 4 objects of 4 KiB (docs/copies-cde, docs/shards-abcde, docs/shards-acdef, and others).",
    ...ids("cde").map(
      (id) => `  The disks of ${id} have all that is missing of 3 objects; a part of 1 object.`,
    ),
    "  The disks of f have a part of 1 object.",
  ]);
  expect(lossRefusal(loss)?.message).toContain("this loses 4 objects");
  expect(lossRefusal(lossOfObjects("abc", ...keys))).toBeNull();
  expect(lossLines(lossOfObjects("a", "copies-acd"), "a")).toEqual([]);
});

test("a volume returns if enough clean mirrors survive, and is lost without any", () => {
  const scenario = new ScriptedVolumes({
    seed: 1,
    nodeCount: 5,
    recording: false,
    limits: SCENARIO_LIMITS,
  });
  scenario.create({ name: "v", sizeBytes: 2 ** 20, on: ids("bcd") });
  runFor(scenario.cluster.world, 5_000);
  const view = storedView(scenario.cluster.paxos.snapOf("b" as NodeId));
  const lossWith = (survivors: string, isBackup = false) =>
    findRecoveryLoss(view, 0, disksOf(survivors, isBackup));
  const losses = [lossWith("abc"), lossWith("ab"), lossWith("ae"), lossWith("bc", true)];
  expect(losses.map(({ volumes }) => volumes?.[0]?.fate)).toEqual([
    "returning",
    "doubtful",
    "lost",
    "lost",
  ]);
  expect(losses.map((loss) => lossRefusal(loss)?.code ?? null)).toEqual([
    null,
    null,
    "NODE_HAS_DATA",
    "NODE_HAS_DATA",
  ]);
});
