/** The time in a directory from `node init`, after which it may no longer found its cluster. */
import { expect, test } from "bun:test";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { preparedAgeMs } from "../../src/engine/node/disk/prepared-mark.ts";
import { cairn, emptyFolder } from "../cli/run-cairn.ts";

const preparedMs = async (dir: string) => Date.now() - (await preparedAgeMs(dir));

test("the time of format 1 is read", async () => {
  const beforeMs = Date.now();
  const ageMs = await preparedAgeMs(join(import.meta.dir, "../../fixtures/formats/prepared-at-v1"));
  expect(Date.parse("2026-12-29T23:29:12.867Z") + ageMs).toBeWithin(beforeMs, Date.now() + 1);
});

test("node init writes the time, a lost or damaged one has expired, and --renew writes it again", async () => {
  await using folder = await emptyFolder();
  const init = (...args: string[]) => cairn(["node", "init", ...args], { folder: folder.path });
  const beforeMs = Date.now();
  await init("--dir", "lone");
  await init("--dir", "c", "--hosts", "one.test,two.test");
  for (const dir of ["lone", "c/a", "c/b"])
    expect(await preparedMs(join(folder.path, dir))).toBeGreaterThanOrEqual(beforeMs);

  const dir = join(folder.path, "c/a");
  const file = join(dir, "store/prepared-at");
  for (const text of ["", "soon\n", "2026".repeat(100)]) {
    writeFileSync(file, text);
    expect(await preparedAgeMs(dir)).toBe(Infinity);
  }
  rmSync(file);
  expect(await preparedAgeMs(dir)).toBe(Infinity);

  expect((await init("--dir", "c/a", "--renew", "--hosts", "one.test")).status).toBe(2);
  expect((await init("--dir", "none", "--renew")).status).toBe(3);
  expect([existsSync(file), existsSync(join(folder.path, "none"))]).toEqual([false, false]);
  expect((await init("--dir", "c/a", "--renew")).status).toBe(0);
  expect(await preparedMs(dir)).toBeGreaterThanOrEqual(beforeMs);
});
