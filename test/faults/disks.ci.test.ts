/** A real node gains, loses, replaces and empties disks under the load of all four services. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readdirSync } from "node:fs";
import { eventually } from "../cluster/eventually.ts";
import { canFreeze } from "./own-disk.ts";
import {
  becomes,
  byMirror,
  chunksIn,
  closeCluster,
  disk,
  hasMirror,
  LONG_MS,
  list,
  live,
  newDisk,
  openCluster,
  release,
  underLoad,
} from "./several-disks.ts";

setDefaultTimeout(5 * LONG_MS);
const drill = test.skipIf(!canFreeze);

beforeAll(() => openCluster());
afterAll(closeCluster);

drill("two disks are added, and the node's own directory is emptied (root)", async () => {
  await underLoad(
    async () => {
      list("one", "two");
      await eventually(
        () => [...chunksIn(live.path("c")), ...readdirSync(live.path("c", "volumes"))],
        (left) => left.length === 0,
        LONG_MS,
      );
    },
    "one",
    "two",
  );
  expect(Math.min(chunksIn(disk("one")).length, chunksIn(disk("two")).length)).toBeGreaterThan(0);
  const status = await eventually(
    () => live.run("status"),
    ({ status }) => status === 0,
    LONG_MS,
  );
  expect(status.stdout).toMatch(/^c +\S+\/two +ok /m);
});

drill(
  "a disk is pulled, nothing fills its mount point, and a new one takes its place (root)",
  async () => {
    const [pulled, other] = byMirror();
    await underLoad(() => release(disk(pulled)).then(() => becomes(pulled, "missing")), other);
    expect(readdirSync(disk(pulled))).toEqual([]);
    await newDisk(disk(pulled));
    expect(await live.run("node", "use-disk", "c", disk(pulled))).toMatchObject({ status: 0 });
    await underLoad(async () => {
      list(pulled);
      await becomes(other, undefined);
    }, pulled);
    expect([chunksIn(disk(other)), hasMirror(other)]).toEqual([[], false]);
    await eventually(
      () => live.run("status"),
      ({ status }) => status === 0,
      LONG_MS,
    );
    expect(await live.run("s3", "scrub")).toMatchObject({ status: 0 });
    await live.stop(...live.ids);
  },
);
