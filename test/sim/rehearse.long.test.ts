/** `rehearse` on simulated whole nodes: what it finds, and that it leaves its session alone. */
import { expect, test } from "bun:test";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { areas } from "../../src/repl/areas.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const NEVER = () => false;

function session(line: string, keepsCheckpoints = true) {
  const scenario = new Scenario(areas, { keepsCheckpoints });
  const type = (text: string) => scenario.answer(parseCalls(text));
  expect(type(line).filter((said) => said.startsWith("error["))).toEqual([]);
  const rehearse = (plan: string, runCount = 1, hasFault = false) =>
    scenario.directorOfWorld().rehearse(plan, { runCount, hasFault }, NEVER);
  return { scenario, type, rehearse };
}

const downIn = ({ services }) =>
  services.filter(({ downRuns }) => downRuns > 0).map(({ service }) => service);
const lostIn = ({ losses }) => losses.map(({ text }) => text).join("\n");

test("a rolling restart passes, and the log pauses while its primary is down", () => {
  const plan = ["a", "b", "c"].map((id) => `node drain ${id}; crash ${id}; run 1s; start ${id}`);
  const report = session("world node").rehearse(plan.join("\n"));
  expect(report).toMatchObject({ outcome: "ok", runs: 1, refusals: [], losses: [], unchecked: [] });
  const outageOf = (name: string) =>
    report.services.find(({ service }) => service === name).longestOutageMs;
  expect(outageOf("log signing")).toBeGreaterThan(1_000);
  expect(outageOf("kv")).toBeLessThan(1_000);
});

test("two crashes are an outage of every service, and no loss", () => {
  const report = session("world node").rehearse("crash b; crash c");
  expect([report.outcome, report.losses, report.unchecked]).toEqual(["outage", [], []]);
  expect(downIn(report)).toEqual(["kv", "log receipts", "log signing", "s3", "volume v"]);
  expect(report.services.map(({ withoutPlan }) => withoutPlan.staysDown)).not.toContain(true);
});

test("a plan stops at its refusal", () => {
  const report = session("world node").rehearse("crash c; node drain b --timeout 2s; crash b");
  expect(report).toMatchObject({ outcome: "refused", refusals: [{ firstRun: 1, runs: 1 }] });
  expect(report.refusals[0].step).toStartWith("node drain b");
});

test("a volume whose only mirror is stopped is unavailable, and lost once that mirror goes", () => {
  const { rehearse } = session("world node; volume create solo --on c");
  const stopped = rehearse("crash c");
  expect([stopped.outcome, downIn(stopped), stopped.unchecked]).toEqual([
    "outage",
    ["volume solo"],
    [],
  ]);
  const wiped = rehearse("crash c; mirror c wipe; start c");
  expect(wiped.outcome).toBe("loss");
  expect(lostIn(wiped)).toMatch(/^volume solo lost 1 clean mirror[^\n]*$/);
});

test("a recovery from a stale mirror is a loss, although no client could write before it", () => {
  const stale = "volume create db --on c,b; crash b; run 5s; write db fill=22 fua";
  const report = session(`world node; ${stale}; crash c; start b; run 8s`).rehearse(
    "volume recover db --accept-loss",
  );
  expect(report).toMatchObject({ outcome: "loss", refusals: [], earlierLosses: [] });
  expect(lostIn(report)).toMatch(/^volume db lost 1 clean mirror.*stale/);
});

test("S3 stays down while no disk takes chunks, although the stores take small objects", () => {
  const on = (step: string) => ["a", "b", "c"].map((id) => `data-disk ${id} ${step}`).join("; ");
  const { rehearse } = session(`world node; ${on("/one list")}; ${on("/ unlist")}; run 20s`);
  expect(downIn(rehearse(on("/one fail")))).toContain("s3");
});

test("the disks of a majority take keys, versions, entries, checkpoints and objects with them", () => {
  // c is down in this capture, so only a and b get the clients' writes.
  const report = session("world real @broken").rehearse("lose-disk a; lose-disk b");
  expect(report.outcome).toBe("loss");
  expect(report.unchecked[0]).toContain("recorded no faults of links");
  for (const noun of ["key", "version", "receipt", "object", "clean mirror"])
    expect(lostIn(report)).toMatch(new RegExp(`lost \\d+ (acknowledged )?${noun}`));
  const signed = session("world real @broken").rehearse("lose-disk a; lose-disk b; lose-disk c");
  expect(lostIn(signed)).toContain("lost 1 signed checkpoint");
});

test("flushed writes that read as older data are a loss", () => {
  const losing = "crash c; run 3s; crash a b; mirror a wipe; mirror b wipe";
  const recovering = "start a; start b; start c; run 5s; volume recover v";
  const report = session("world node").rehearse(`${losing}; ${recovering}`);
  expect(lostIn(report)).toMatch(/volume v lost \d+ flushed write/);
});

test("S3 stays down while a chunk is only on a stopped node, and has lost it without that copy", () => {
  const { type, rehearse } = session(
    "world node; s3 put 2500 docs/x; run 3s; damage x a lose; damage x b lose",
  );
  expect(downIn(rehearse("crash c"))).toEqual(["s3"]);
  type("crash c");
  expect(lostIn(rehearse("damage x c lose"))).toContain("s3 lost 1 chunk");
});

test("what a step leaves out of its real command is listed as not checked, or refuses it", () => {
  const { type, rehearse } = session("world real @broken; run 3s");
  expect(type("s3 scrub").at(-1)).toContain("stand-ins for the objects");
  const { unchecked, refusals } = rehearse("scrub a; log scrub a; log promote b --backupquorum 1");
  expect(unchecked.slice(1)).toEqual([
    expect.stringContaining("stand-ins for the objects"),
    expect.stringContaining("stand-ins for the log"),
  ]);
  expect(refusals).toMatchObject([
    {
      step: "log promote b --backupquorum 1",
      code: "NOT_FOUND",
      message: expect.stringContaining("log.key"),
    },
  ]);
});

test("what was lost before is not the plan's doing", () => {
  const { rehearse } = session(
    "world node; volume create solo --on c; write solo fua; crash c; mirror c wipe; start c",
  );
  expect(rehearse("run 1s")).toMatchObject({
    outcome: "outage",
    losses: [],
    earlierLosses: [expect.stringContaining("volume solo")],
  });
});

test("a session is the same afterwards, and an opened run ends as it did, with checkpoints or without", () => {
  const [withCheckpoints, without] = [true, false].map((keeps) => {
    const { scenario, type } = session("world node; kv put k v; run 1s; undo", keeps);
    const stateOf = () => [scenario.open.world.trace.hash, type("commands; status; queue all")];
    const before = stateOf();
    const report = type('rehearse "crash b; run 1s; start b" runs=1 faults=1');
    expect(stateOf()).toEqual(before);
    const opened = type("rehearse open 1");
    const foretold = opened.slice(3).map((line) => line.trim());
    expect(type("verdict")).toEqual(foretold);
    return [report, opened, scenario.open.world.trace.hash];
  });
  expect(withCheckpoints).toEqual(without);
});

test("schedules differ", () => {
  const { scenario, type } = session("world node");
  const hashes = [1, 2].map((number) => {
    type(`goto 1; schedule ${number}; kv put k v; run 1s`);
    return scenario.open.world.trace.hash;
  });
  expect(hashes[0]).not.toBe(hashes[1]);
});

test("the end of a fault does not start a node that a verb has crashed meanwhile", () => {
  const { scenario, type } = session("world node");
  const isUp = () => scenario.open.world.runningOn("c").length > 0;
  type("fault crash c for=1s; run 500ms");
  expect(isUp()).toBe(false);
  type("run 1s");
  expect(isUp()).toBe(true);
  type("fault crash c for=1s; run 500ms; crash c; run 1s");
  expect(isUp()).toBe(false);
});

test("an interrupted rehearsal reports the runs that have ended", () => {
  const { scenario } = session("world node");
  const stops = (progress) => progress().startsWith("run 2 of");
  const report = scenario
    .directorOfWorld()
    .rehearse("run 1s", { runCount: 5, hasFault: false }, stops);
  expect(report).toMatchObject({ outcome: "ok", runs: 1 });
});

test.each([
  ['rehearse "crash c; node drain b; crsh b"', /PARSE.*did you mean `crash`/],
  ['rehearse "crash x"', /UNKNOWN_NODE/],
  ["rehearse crash a", /PARSE.*goes in quotes/],
  ['rehearse ""', /PARSE.*empty/],
  ['rehearse "undo"', /PARSE.*cannot be a step/],
  ['rehearse "verdict"', /PARSE.*cannot be a step/],
  ['rehearse "crash a" --runs 0', /BAD_OPTION.*1 to 1000/],
  ["rehearse open 1", /NOT_FOUND/],
  ['world off; world sync; rehearse "crash a"', /USAGE.*whole nodes/],
])("%s is refused", (line, error) => {
  expect(session("world node").type(line).at(-1)).toMatch(error);
});

test("a cancelled removal keeps its member in the world of a capture", () => {
  const said = session("world real @broken; run 5s").type("node remove b --cancel").join("\n");
  expect(said).toContain("b stays a member");
  expect(said).not.toContain("room");
});

test("a step that was only started is refused by its late answer", () => {
  expect(session("world node").rehearse("get absent start; sleep 1")).toMatchObject({
    outcome: "refused",
    refusals: [{ step: "get absent start", code: "NOT_FOUND" }],
  });
});

test("a simulated node rejoins after the loss of its disk, or is replaced", () => {
  const plan = "lose-disk a; start a; wait healthy; lose-disk c; node replace c; wait healthy";
  expect(session("world node").rehearse(plan)).toMatchObject({
    outcome: "ok",
    refusals: [],
    losses: [],
  });
});
