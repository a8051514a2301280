/**
 * A rehearsal goes by the captured facts of each machine, and is `unknown` without one that it needs.
 * The capture is of three nodes that start from settings, with a witness and the disks /mnt/NODE1 and
 * /mnt/NODE2. The volume `solo` has its only mirror on /mnt/c2.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { readCapture } from "../../src/engine/capture/read.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { realArea } from "../../src/engine/debugger/real/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const IMAGE = readCapture(
  join(import.meta.dir, "../../fixtures/formats/capture-v2-facts/settings.capture"),
);

/** The captured volume has no number of mirrors, so the cluster is degraded until it gets one. */
const KEEP_SOLO = "node finalize; volume set solo mirrors=1";

/** `changes` replaces fields of the nodes by their names, and null leaves a node out. */
function worldWith(changes = {}, image = {}, words = "") {
  const nodes = IMAGE.nodes
    .filter(({ id }) => changes[id] !== null)
    .map((node) => ({
      ...node,
      ...changes[node.id],
      setup: { ...node.setup, ...changes[node.id]?.setup },
    }));
  // Without findings, no second world is run to reproduce them.
  const scenario = new Scenario([realArea(() => ({ ...IMAGE, findings: [], nodes, ...image }))], {
    keepsCheckpoints: true,
  });
  scenario.mustPerform(parseCalls(`world real capture ${words}`)[0]);
  return {
    rehearse: (plan, outageMsMax = undefined) =>
      scenario
        .directorOfWorld()
        .rehearse(plan, { runCount: 1, hasFault: false, outageMsMax }, () => false),
    /** The statuses and assumptions of some steps, without the cost of clients. */
    play(plan) {
      const text = scenario.answer(parseCalls(`auto on; sleep 3s; ${plan}`)).join("\n");
      const assumed = scenario.open.memory.trial.assumptions.map((each) => each.text).join("\n");
      return { text, assumed, codes: scenario.failures.map(({ code }) => code) };
    },
  };
}

test("the manual's procedures are ok, and a node that has rejoined can take over the log", () => {
  const plan = `${KEEP_SOLO}; node drain b; restart b; wait healthy
    data-disk c /mnt/c1 replace; node use-disk c /mnt/c1; wait until healthy
    lose-disk b; start b; wait healthy; log promote b; data-disk b /mnt/b1 unlist
    data-disk c /mnt/c2 unlist; wait emptied; data-disk c /mnt/c2 unmount`;
  const report = worldWith({}, { findings: IMAGE.findings }).rehearse(plan);
  expect(report).toMatchObject({ outcome: "ok", refusals: [], unknowns: [] });
  expect(report.unchecked.join()).toContain("3 findings that only");
});

test("a pause that is near the limit is unknown if the real cluster has a slow part", () => {
  const outcomeWith = (hasSlowPart) =>
    worldWith({}, { hasSlowPart }).rehearse("pause a; sleep 2s; resume a", 10_000).outcome;
  expect([outcomeWith(false), outcomeWith(true)]).toEqual(["ok", "unknown"]);
});

test("a mirror is lost with the disk that really has it", () => {
  const { outcome, losses } = worldWith().rehearse("data-disk c /mnt/c2 replace");
  expect([outcome, losses.map(({ service }) => service)]).toEqual(["loss", ["volume solo"]]);
});

test("chunks on unmounted disks are an outage, although other disks take writes", () => {
  const plan = ["a", "b", "c"].map((id) => `data-disk ${id} /mnt/${id}1 unmount`).join("; ");
  const { services, losses } = worldWith().rehearse(`crash a b c; ${plan}; start all`);
  const isS3 = ({ service }) => service === "s3";
  expect([services.find(isS3).downRuns, losses.filter(isS3)]).toEqual([1, []]);
});

test("a disk has only the room of the real one", () => {
  const withoutRoom = ({ id, freeBytes }) => [
    id,
    { freeBytes: new Map(freeBytes.keys().map((key) => [key, 0])) },
  ];
  const world = worldWith(Object.fromEntries(IMAGE.nodes.map(withoutRoom)));
  expect(world.play("s3 bucket create new; s3 put 300000 new/x").codes).toEqual(["CHUNK_FULL"]);
});

test("a node that could not start is not drained, and stays down", () => {
  const { codes, text } = worldWith({ b: { setup: { startRefusal: "BAD_CONFIG" } } }).play(
    "node drain b --timeout 1s; restart b; status",
  );
  expect(codes).toEqual(["TIMEOUT", "BAD_CONFIG", "DIFFERENCES"]);
  expect(text).toContain("node b is down");
});

test("use-disk takes a disk whose swap the node has not noticed yet", () => {
  const { codes, text } = worldWith().play(
    `${KEEP_SOLO}; data-disk c /mnt/c1 replace; node use-disk c /mnt/c1; wait healthy`,
  );
  expect([codes, text]).toEqual([[], expect.stringContaining("c uses /disk-1")]);
});

const NO_POLICY = { setup: { hasWitnessPolicy: false } };

test.each([
  ["log promote b", { b: NO_POLICY }, "BAD_CONFIG"],
  [
    "log promote b --timeout 5s",
    { b: { setup: { takeoverRefusal: "IDENTITY_MODE" } } },
    "IDENTITY_MODE",
  ],
  [
    `${KEEP_SOLO}; lose-disk b; start b; wait healthy; log promote b`,
    { b: { setup: { policySource: "none" } } },
    "BAD_CONFIG",
  ],
  ["lose-disk b; start b", { b: { setup: { startedFrom: "directory" } } }, "NOT_FOUND"],
  [`${KEEP_SOLO}; lose-disk b; start b; crash b; wait healthy timeout=8s`, {}, "TIMEOUT"],
  ["stop b; node replace b", {}, "NODE_EXISTS"],
  ["data-disk b /mnt/b1 unlist; data-disk b /mnt/b2 unlist", {}, "BAD_CONFIG"],
  ["data-disk b /mnt/other unlist", {}, "NOT_FOUND"],
])("a step fails as on the real machine: %s", (plan, changes, code) => {
  expect(worldWith(changes).play(plan).codes).toEqual([code]);
});

test.each([
  ["restart b", { b: { setup: { startRefusal: undefined } } }, "whether node b could start"],
  [
    "log promote b",
    { b: { setup: { takeoverRefusal: undefined } } },
    "whether node b could take over",
  ],
  ["lose-disk b; start b", { b: { setup: { startedFrom: undefined } } }, "starts from settings"],
  ["node finalize", { b: { setup: { startedFrom: undefined } } }, "the release of node b"],
  ["start b", { b: null }, "the disk of node b"],
  ["data-disk b /disk-1 fail", { b: { freeBytes: new Map() } }, "what is on the disk /disk-1"],
  ["node remove b", { c: { freeBytes: new Map() } }, "room"],
  ["lose-disk b; start b; sleep 2s; crash a", {}, "how soon node b has caught up"],
  ["start b; sleep 2s; crash a", { b: { wasRunning: false } }, "how soon node b has caught up"],
  ["data-disk a /mnt/a1 fail; data-disk b /mnt/b1 fail", {}, "how soon the disk /mnt/a1 of a"],
  ["data-disk a /mnt/a1 unlist; data-disk a /mnt/a1 unmount", {}, "has been emptied"],
])("a missing fact counts once a step needs it: %s", (plan, changes, fact) => {
  const { play } = worldWith(changes);
  expect(play("status").assumed).toBe("");
  expect(play(plan).assumed).toContain(fact);
});

test("every plan depends on a problem or a part that the world lacks", () => {
  const world = worldWith(
    { b: { gaps: ["its log is left out"] } },
    { findings: ["node a is low on inodes"] },
  );
  expect(world.rehearse("sleep 1")).toMatchObject({
    outcome: "unknown",
    unknowns: [expect.stringContaining("inodes"), expect.stringContaining("its log")],
  });
});

test("a plan that outgrows its world is unknown", () => {
  expect(
    worldWith({}, {}, "memory=4M").rehearse("lose-disk b; start b; wait healthy"),
  ).toMatchObject({
    outcome: "unknown",
    unknowns: [expect.stringContaining("more than a world can simulate")],
  });
});
