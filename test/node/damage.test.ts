/** The list of damage that a node reports in its output, health, status and metrics. */
import { expect, test } from "bun:test";
import { DamageRegistry } from "../../src/engine/node/damage.ts";

test("damage is printed once for each next step, and counted once until it is repaired", () => {
  const lines: string[] = [];
  const damage = new DamageRegistry((text) => lines.push(text));
  const values = () => damage.metrics().map(({ samples }) => samples.map(({ value }) => value));
  const report = { part: "log", repair: "cairn log scrub --repair", isRepairing: true } as const;
  damage.report({ ...report, detail: "entry 1" });
  damage.report({ ...report, detail: "entry 2" });
  damage.report({ ...report, detail: "entry 3", isRepairing: false });
  expect(damage.list()).toMatchObject([{ part: "log", detail: "entry 3", isRepairing: false }]);
  expect(values()).toEqual([
    [0, 0, 1],
    [0, 0, 1],
  ]);
  damage.clear("log");
  damage.clear("store");
  expect(damage.list()).toEqual([]);
  expect(values()).toEqual([
    [0, 0, 0],
    [0, 0, 1],
  ]);
  expect(lines).toEqual([
    "the log is damaged: entry 1; repairing it from the other nodes",
    "the log is damaged: entry 3; run `cairn log scrub --repair`",
    "the log is repaired",
  ]);
});
