/** A real node loses, replaces and empties a disk. `disks.campaign.test.ts` does the same under load. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readdirSync } from "node:fs";
import { canFreeze } from "./own-disk.ts";
import {
  becomes,
  byMirror,
  chunksIn,
  closeCluster,
  disk,
  expectOneCopyOn,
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

beforeAll(() => openCluster("one", "two"));
afterAll(closeCluster);

drill(
  "a disk is pulled and replaced, the other is emptied, and nothing is lost (root)",
  async () => {
    await underLoad(() => becomes("two", "ok"), "one", "two");
    const [pulled, other] = byMirror();
    await release(disk(pulled));
    await becomes(pulled, "missing");
    await expectOneCopyOn(other);
    expect(readdirSync(disk(pulled))).toEqual([]);
    await newDisk(disk(pulled));
    expect(await live.run("node", "use-disk", "c", disk(pulled))).toMatchObject({ status: 0 });
    list(pulled);
    await becomes(other, undefined);
    expect([chunksIn(disk(other)), hasMirror(other)]).toEqual([[], false]);
    await expectOneCopyOn(pulled);
    await live.stop(...live.ids);
  },
);
