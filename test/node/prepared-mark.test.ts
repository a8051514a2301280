/** The time in a directory from `node init`, after which it may no longer found its cluster. */
import { expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { uptime } from "node:os";
import { join } from "node:path";
import { markAsPrepared, preparedAgeMs } from "../../src/engine/node/disk/prepared-mark.ts";
import { cairn, emptyFolder } from "../cli/run-cairn.ts";

const FIXTURE = join(import.meta.dir, "../../fixtures/formats/prepared-at-v1");
const preparedMs = async (dir: string) => Date.now() - (await preparedAgeMs(dir, 2));

test("the time of format 1 is read", async () => {
  const beforeMs = Date.now();
  const ageMs = await preparedAgeMs(FIXTURE, 2);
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
    expect(await preparedAgeMs(dir, 2)).toBe(Infinity);
  }
  rmSync(file);
  expect(await preparedAgeMs(dir, 2)).toBe(Infinity);

  expect((await init("--dir", "c/a", "--renew", "--hosts", "one.test")).status).toBe(2);
  expect((await init("--dir", "none", "--renew")).status).toBe(3);
  expect([existsSync(file), existsSync(join(folder.path, "none"))]).toEqual([false, false]);
  writeFileSync(file, `${new Date(Date.now() + 48 * 3_600_000).toISOString()}\n`);
  expect((await init("--dir", "c/a", "--renew")).stderr).toContain("in this machine's future");
  expect(await preparedAgeMs(dir, 2)).toBeLessThan(-24 * 3_600_000);
  rmSync(file);
  expect((await init("--dir", "c/a", "--renew")).status).toBe(0);
  expect(await preparedMs(dir)).toBeGreaterThanOrEqual(beforeMs);
});

test.skipIf(process.platform !== "linux")(
  "a lone voter goes by the uptime of the boot that prepared it, whatever the clock says",
  async () => {
    await using folder = await emptyFolder();
    const file = join(folder.path, "store/prepared-at");
    mkdirSync(join(folder.path, "store"));
    await markAsPrepared(folder.path);
    const [now, boot, upSeconds] = readFileSync(file, "utf8").split("\n");
    const ageOf = (...lines) => {
      writeFileSync(file, `${lines.join("\n")}\n`);
      return preparedAgeMs(folder.path, 1);
    };
    const untilNowMs = (fromSeconds: number) => (uptime() - fromSeconds) * 1_000 + 1;
    expect(await ageOf("2001-01-01T00:00:00Z", boot, upSeconds)).toBeWithin(
      0,
      untilNowMs(+upSeconds),
    );
    expect(await ageOf(now, boot, +upSeconds - 3_600)).toBeGreaterThan(3_599_000);
    expect(await ageOf(now, "another boot", upSeconds)).toBe(Infinity);
    expect(await ageOf(now, boot, "")).toBe(Infinity);
    expect(await ageOf(now)).toBe(Infinity);
  },
);
