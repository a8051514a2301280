/** The cluster secret on simulated whole nodes: its first agreement and its rotations, through crashes and cuts. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { nextBelow, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import { secretIdOf } from "../../src/engine/s3/policy/keys.ts";
import { adminNodeOf } from "../../src/engine/sim/operations/admin-transport.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { areas } from "../../src/repl/areas.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const IDS = ["a", "b", "c"].map(nodeId);

function cluster(opening = "") {
  const scenario = new Scenario(areas, {});
  const type = (text: string): string => scenario.answer(parseCalls(text)).join("\n");
  expect(type(`world node; volume delete v; node finalize${opening}`)).not.toContain("error[");
  const sim = scenario.open?.memory as NodeSim;
  const { world, operations, s3 } = sim;
  const files = s3.cluster.secretFiles;
  const rotation = (id: string, acceptsLoss = false) =>
    operations.start("rotate", (deps) =>
      attempt(
        deps.admin(adminNodeOf(nodeId(id)), "POST /s3/rotate-secret", 10_000, {
          body: { acceptsLoss },
        }),
      ),
    );
  return {
    world,
    operations,
    files,
    type,
    rotation,
    rotate: (id: string, acceptsLoss = false) => operations.finish(rotation(id, acceptsLoss)),
    stored: () => IDS.map((id) => (files.has(id) ? secretIdOf(files.get(id) as Uint8Array) : null)),
    keyringOf: (id: string) => operations.nodeAt(nodeId(id))?.secret.keyring() ?? null,
  };
}

function agreedCluster() {
  const made = cluster();
  made.operations.followSecrets();
  runFor(made.world, 3_000);
  const [first = null] = made.stored();
  expect(first).toBeString();
  expect(made.stored()).toEqual([first, first, first]);
  return { ...made, first };
}

test("no first secret is made while a silent member may have one", () => {
  const { world, operations, files, type, stored } = cluster("; crash c");
  const own = new Uint8Array(32).fill(7);
  files.set(nodeId("c"), own);
  operations.followSecrets();
  runFor(world, 15_000);
  expect(stored()).toEqual([null, null, secretIdOf(own)]);
  type("start c; run 15s");
  expect(stored()).toEqual(IDS.map(() => secretIdOf(own)));
});

test("a member that was down for two rotations returns with the newest secret, and the older ones", () => {
  const { type, rotate, stored, keyringOf, first } = agreedCluster();
  type("crash c; run 3s");
  const [second, third] = [rotate("a"), rotate("b")].map((result) => result.secretId);
  type("run 2s; crash a; start c; run 8s");
  expect(stored()).toEqual([third, third, third]);
  expect(keyringOf("c")?.older.map(secretIdOf)).toEqual([second, first]);
});

test("a lost secret is given up only on request, and only once every member has answered", () => {
  const { type, files, rotate, stored, first } = agreedCluster();
  type("run 2s; crash a; crash b; crash c");
  files.delete(nodeId("a"));
  files.delete(nodeId("b"));
  type("start a; start b; run 5s");
  expect(rotate("a").message).toContain("does not have the cluster's secret");
  expect(rotate("a", true).message).toContain("c may have the secret");
  type("start c; run 15s");
  expect(stored()).toEqual([first, first, first]);
});

test.each(Array.from({ length: 24 }, (_, at) => at + 1))(
  "seed %d: no file goes back, and the last secret opens what every acknowledged one has sealed",
  (seed) => {
    const { world, type, rotation, stored, keyringOf, first } = agreedCluster();
    const rng = prng(seed);
    const histories = IDS.map(() => [first]);
    world.afterEvent.push(() => {
      for (const [at, id] of stored().entries())
        if (histories[at]?.at(-1) !== id) histories[at]?.push(id);
    });
    const commands = [];
    for (let step = 0; step < 16; step++) {
      const [id, other] = [pickRandom(rng, IDS), pickRandom(rng, IDS)];
      const roll = nextBelow(rng, 8);
      if (roll < 3) commands.push(rotation(id), rotation(other));
      else
        type([`crash ${id}`, `isolate ${id}`, "heal", `start ${id}`, `start ${other}`][roll - 3]);
      runFor(world, pickRandom(rng, [3, 30, 600, 2_500]));
    }
    type("heal");
    for (const id of IDS) type(`start ${id}`);
    runFor(world, 12_000);
    commands.push(rotation("a"), rotation("b"));
    runFor(world, 3_000);

    const last = keyringOf("a");
    expect(stored()).toEqual(IDS.map(() => last?.id));
    const chain = [last.secret, ...last.older].map(secretIdOf).reverse();
    const results = commands.map(({ ended }) => ended.result());
    const acknowledged = results.flatMap((end) => (end instanceof EngineError ? [] : end.secretId));
    expect(acknowledged.length).toBeGreaterThan(0);
    expect(chain).toEqual(expect.arrayContaining([first, ...acknowledged]));
    for (const history of histories)
      expect(history).toEqual(chain.filter((id) => history.includes(id)));
  },
);
