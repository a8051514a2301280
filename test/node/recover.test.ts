/** `cairn node recover` beside another survivor's disk that says more, or other things, than the one that is to go on. */
import { expect, test } from "bun:test";
import { rmSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { createCluster } from "../../src/engine/node/cluster-folder.ts";
import { loadNode, votersOf } from "../../src/engine/node/config.ts";
import { openDisk } from "../../src/engine/node/disk.ts";
import { configMap, putMap } from "../../src/engine/paxos/cluster-map.ts";
import { entryOf, putAccepted } from "../../src/engine/paxos/records.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { hashOf, lastOp, versionOps } from "../../src/engine/store/versions.ts";
import { UpBench } from "./up-bench.ts";

type Survivor = { readonly accepts: string; readonly round: number; readonly chose?: boolean; readonly isTorn?: boolean; readonly alsoAccepts?: number };

/** The survivor as a command names it. */
const byName = (data: string): string[] => ["a", "--cluster", data];

/** Of five members b, c and d lost their disks; a accepted a version 2 that was never chosen. What does recovering a say? */
async function recovered(e: Survivor, wordsFor = byName): Promise<{ status: number; stderr: string }> {
  await using bench = await UpBench.open();
  const { nodes } = await createCluster(bench.data, { nodeCount: 5, knobs: {} });
  const dirOf = (id: string): string => join(bench.data, id);
  const first: Op[] = [putMap({ ...configMap(votersOf(await loadNode(dirOf("a")))), version: 1 })];
  const firstBatch = encodeBatch(first, null);
  const second = (text: string): Op[] => [{ op: "put", key: replicatedKeys.kv(utf8("balance")), value: utf8(text) }];
  for (const { id } of nodes) {
    if (id !== "a" && id !== "e") {
      for (const lost of ["store", "accepts.0", "accepts.1", "log"]) rmSync(join(dirOf(id), lost), { recursive: true, force: true });
      continue;
    }
    const { accepts, round, chose = false, isTorn = false, alsoAccepts }: Survivor = id === "a" ? { accepts: "of a", round: 1 } : e;
    const ops = second(accepts);
    const batch = encodeBatch(ops, hashOf(firstBatch));
    const disk = await openDisk(dirOf(id), { create: false });
    await disk.write({ db: "replicated", batch: [...versionOps(1, firstBatch, first), lastOp(1)] });
    await disk.write({ db: "accepts", batch: [putAccepted(entryOf(2, { round, member: 1 }, batch))] });
    if (alsoAccepts !== undefined)
      await disk.write({ db: "accepts", batch: [putAccepted(entryOf(alsoAccepts, { round, member: 1 }, encodeBatch(ops, hashOf(batch))))] });
    if (chose) await disk.write({ db: "replicated", batch: [...versionOps(2, batch, ops), lastOp(2)] });
    await disk.close();
    if (isTorn) truncateSync(join(dirOf(id), "accepts.0"), 10);
  }
  return await bench.run("node", "recover", ...wordsFor(bench.data));
}

const isContested = { status: 5, stderr: expect.stringContaining("e has another version 2 than a, decided later: recover that one") };

test("a version that another disk holds as chosen, or accepted later, is not replaced by one that this disk accepted", async () => {
  expect(await recovered({ accepts: "of e", round: 2, chose: true })).toMatchObject(isContested);
  expect(await recovered({ accepts: "of e", round: 2 })).toMatchObject(isContested);
});

test("the other disk is looked into also where the survivor is named by its path alone", async () => {
  expect(await recovered({ accepts: "of e", round: 2, chose: true }, (data) => [join(data, "a")])).toMatchObject(isContested);
});

test("nor where the other disk's votes are damaged and its store is whole", async () => {
  expect(await recovered({ accepts: "of e", round: 2, chose: true, isTorn: true })).toMatchObject(isContested);
});

test("another disk has come further by what it accepted next, not by what it accepted behind a gap", async () => {
  const { stderr } = await recovered({ accepts: "of a", round: 1, alsoAccepts: 3 });
  expect(stderr).toContain("e has version 3, a only 2: recover that one");
  expect((await recovered({ accepts: "of a", round: 1, alsoAccepts: 4 })).stderr).toContain("NEEDS_ANSWER");
});

test("what was accepted before, or is the same, gives way", async () => {
  const wantsAnswer = { status: 2, stderr: expect.stringContaining("NEEDS_ANSWER") };
  expect(await recovered({ accepts: "of e", round: 0 })).toMatchObject(wantsAnswer);
  expect(await recovered({ accepts: "of a", round: 2, chose: true })).toMatchObject(wantsAnswer);
});
