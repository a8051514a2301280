/** A mirror that serves changes its files on the event loop only by the quick writes of its journal. */
import { expect, spyOn, test } from "bun:test";
import { Future, spawn } from "../../src/engine/host/task.ts";
import { readMirror } from "../../src/engine/sim/volume/audit.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { BLOCK, c, served } from "./served-volume.ts";

test("writes, trims, checkpoints and an idle time change a mirror's files only in the background", () => {
  const { disk, world } = served();
  disk.write(0, 1, 0xaa);
  const files = world.filesOf(c);
  const { process } = files;
  const inBackground = new Set<string>();
  const blocking = new Set<string>();
  let isInBackground = false;
  files.process = {
    ...process,
    later: (name, rangeMs, work) =>
      process.later(name, rangeMs, () => {
        isInBackground = true;
        work();
        isInBackground = false;
      }),
  };
  for (const name of ["writeNow", "allocateNow", "renameNow", "remove"] as const) {
    const real = files[name].bind(files) as (...words: unknown[]) => never;
    spyOn(files, name).mockImplementation((...words: unknown[]) => {
      (isInBackground ? inBackground : blocking).add(name);
      const result = real(...words);
      // What follows the call in the same step runs on the event loop.
      isInBackground = false;
      return result;
    });
  }
  for (let round = 0; round < 400; round++) disk.write((7 * round) % 1_000, 7, round % 256);
  disk.trim(0, 500);
  runFor(world, 70_000);
  expect([...blocking]).toEqual([]);
  expect([...inBackground].sort()).toEqual(["allocateNow", "remove", "renameNow", "writeNow"]);
}, 60_000);

test("no write or checkpoint puts data into spare places that are being punched", () => {
  const { disk, world, cluster, map } = served();
  runFor(world, 2_000);
  disk.write(0, 16, 0xaa);
  runFor(world, 2_000);
  // This splits the page between the slots. A checkpoint joins it again, in spare places.
  disk.write(0, 8, 0xbb);
  const files = world.filesOf(c);
  const punch = files.punch.bind(files);
  const gate = new Future<void>();
  const slowPunch = spyOn(files, "punch").mockImplementation((...words) =>
    spawn(
      (function* () {
        yield* gate;
        return yield* punch(...words);
      })(),
    ),
  );
  runFor(world, 60_000, () => slowPunch.mock.calls.length > 0);
  expect(slowPunch).toHaveBeenCalled();
  disk.write(0, 16, 0xcc);
  runFor(world, 100);
  const { checkpoints: upkeep, tasks } = cluster.nodeOf(c)!.localMirror("v")!.open!;
  cluster.act(c, () => tasks.run(upkeep.checkpoint()));
  runFor(world, 1_000);
  cluster.act(c, () => gate.resolve());
  runFor(world, 1_000);
  const held = readMirror(cluster, map(), c, { first: 0, count: 16 });
  expect([held?.[0], held?.[15 * BLOCK]]).toEqual([0xcc, 0xcc]);
}, 60_000);
