/** The checks of a life fail when they should, and a failure becomes lines that repeat it. */

import { expect, test } from "bun:test";
import { prng } from "../../src/engine/base/prng.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { ACCESS_STEPS, checkAccess } from "../../src/engine/debugger/life/access.ts";
import { lifeArea } from "../../src/engine/debugger/life/area.ts";
import { SERVICE_WRITES } from "../../src/engine/debugger/life/clients.ts";
import { Life } from "../../src/engine/debugger/life/life.ts";
import {
  heal,
  isSurvived,
  readBack,
  settledHealth,
  suffer,
} from "../../src/engine/debugger/life/promises.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { shrinkSeed } from "../../src/engine/debugger/seeds/shrink.ts";
import type { Area } from "../../src/engine/debugger/verbs/area.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

/** A life in which each service has acknowledged one write. */
function lifeWithData(): Life {
  const life = new Life(prng(1), "world node failover=auto");
  life.type("auto on");
  for (const write of SERVICE_WRITES) expect(write(life)).toBe(true);
  return life;
}

test("a key, an object or a block that changes behind the life's back breaks the first promise", () => {
  const life = lifeWithData();
  const changes = { key: "kv put NAME other", object: "rm NAME", block: "zero v count=2 fua" };
  for (const [kind, line] of Object.entries(changes)) {
    const notes = [...life.notes].filter(([name]) => name.startsWith(kind));
    const readAll = () => notes.map(([name, note]) => readBack(life, name, note));
    expect(new Set(readAll())).toEqual(new Set([null]));
    life.type(line.replace("NAME", notes[0]![0].split(" ")[1]!));
    expect(readAll).toThrow(`Life-kept ${kind}`);
  }
});

test("a policy that opens the bucket behind the life's back breaks the promise of access", () => {
  const life = lifeWithData();
  ACCESS_STEPS[0]!(life);
  checkAccess(life, life.running);
  life.type("policy allow anyone");
  expect(() => checkAccess(life, ["c"])).toThrow("Life-access `put guarded/x 1 as=anyone via=c`");
});

test("three nodes are said to survive one loss, and a second one would break that promise", () => {
  const life = lifeWithData();
  const health = settledHealth(life)!;
  expect([isSurvived(health, ["a"]), isSurvived(health, ["b", "c"])]).toEqual([true, false]);
  suffer(life, ["lose-disk a"]);
  expect(isSurvived(settledHealth(life)!, ["b"])).toBe(false);
  expect(() => suffer(life, ["lose-disk b"])).toThrow("Life-health `lose-disk b`");
});

test("a life ends with the lines that doctor names, and fails if none of them helps", () => {
  const life = lifeWithData();
  for (const line of ["data-disk c /mnt/0 list", "sleep 3s", "data-disk c /mnt/0 replace"])
    life.type(line);
  heal(life);
  expect(life.lines).toContain("node use-disk c /mnt/0");
  life.type("partition c");
  expect(() => heal(life)).toThrow("Life-heals");
});

test("a failure shrinks, and its lines repeat the run in the REPL", async () => {
  const failingAtWrites: Area = {
    ...lifeArea,
    runSeed: (seed, how) =>
      lifeArea.runSeed!(seed, {
        ...how,
        onWorld(world) {
          world.check = () => (world.trace.marks.has("volume.admitted") ? "Planted write" : null);
        },
      }),
  };
  const wanted = { seed: 1, nodeCount: 3 };
  const shrunk = await shrinkSeed(failingAtWrites, wanted, async () => {});
  expect(shrunk!.actions.length).toBeLessThan(shrunk!.actionCount);
  expect(shrunk!.lines!.at(-1)).toStartWith("write v ");

  const whole = lifeArea.runSeed!(1, { nodeCount: 3, eventsMax: 3_000 });
  const scenario = new Scenario(areas, {});
  for (const line of whole.lines!) scenario.answer(parseCalls(line));
  expect(scenario.open!.world.trace.hash).toBe(whole.traceHash);
});
