/** What volumes need of the real host: numbers that do not repeat, and the truth about fallocate. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { toPromise } from "../../src/engine/host/task.ts";
import { FallocateThread } from "../../src/engine/node/host/allocator.ts";
import { DiskFiles } from "../../src/engine/node/host/files.ts";
import { snapshotSafeRandom } from "../../src/engine/node/host/fresh-random.ts";
import * as fileSystem from "../../src/engine/store/os/file-system.ts";

afterEach(() => void mock.restore());

function filesThatGet(code: string) {
  const folder = fs.mkdtempSync(join(tmpdir(), "cairn-files-"));
  const files = new DiskFiles(folder, "volumes", (error) => expect(error).toBeNull());
  spyOn(fileSystem, "fallocateError").mockReturnValue(code);
  spyOn(FallocateThread.prototype, "run").mockResolvedValue(code);
  return {
    files,
    [Symbol.dispose]() {
      files.close();
      fs.rmSync(folder, { recursive: true });
    },
  };
}

test("the host draws other numbers although the process's generator and clocks repeat", () => {
  spyOn(crypto, "getRandomValues").mockImplementation((bytes) => bytes);
  spyOn(process.hrtime, "bigint").mockReturnValue(1n);
  spyOn(Date, "now").mockReturnValue(1);
  expect(snapshotSafeRandom()).not.toBe(snapshotSafeRandom());
});

test.skipIf(process.platform !== "linux")("fallocate says why it has failed", () => {
  expect(fileSystem.fallocateError(-1, "allocate", 0, 1)).toBe("EBADF");
});

test("a disk that fallocate finds full gets no zeros", async () => {
  using full = filesThatGet("ENOSPC");
  expect(await toPromise(full.files.provision("v/f", 0, 8_192))).toBe(false);
  expect([full.files.allocateNow("v/f", 8_192), full.files.size("v/f")]).toEqual([false, 0]);
});

test.skipIf(process.platform !== "linux")(
  "a file system that refuses O_DIRECT gets the same bytes through its cache",
  async () => {
    using plain = filesThatGet("ENOTSUP");
    const { openSync } = fs;
    let refusals = 0;
    spyOn(fs, "openSync").mockImplementation((path, flags, mode) => {
      if ((Number(flags) & fs.constants.O_DIRECT) === 0) return openSync(path, flags, mode);
      refusals++;
      throw Object.assign(new Error("EINVAL"), { code: "EINVAL" });
    });
    const [data, into] = [new Uint8Array(8_192).fill(7), new Uint8Array(8_192)];
    expect(await toPromise(plain.files.writeUncached("v/f", 0, data))).toBe(true);
    expect(plain.files.readUncached("v/f", 0, into, 0, into.length)).toBe(into.length);
    expect([into, refusals]).toEqual([data, 2]);
  },
);

test("an uncached write that the disk finds misaligned goes through the cache", async () => {
  using plain = filesThatGet("ENOTSUP");
  expect(await toPromise(plain.files.writeUncached("v/f", 3, new Uint8Array(8_197)))).toBe(true);
  expect(plain.files.size("v/f")).toBe(8_200);
});

test.each([
  ["ext4", 0xef53, true],
  ["XFS", 0x5846_5342, false],
  ["Btrfs", 0x9123_683e, false],
])("whether new files on %s grow by direct writes", (_name, type, isDirect) => {
  using disk = filesThatGet("ENOTSUP");
  spyOn(fs, "statfsSync").mockReturnValue({ ...fs.statfsSync(tmpdir()), type });
  const buffer = disk.files.borrowBuffer(4_096);
  buffer?.release();
  expect(buffer !== null).toBe(isDirect);
});

test("a file system without fallocate gets zeros, and says once that it frees nothing", async () => {
  using plain = filesThatGet("ENOTSUP");
  const { files } = plain;
  const told: string[] = [];
  files.onPunchFailed = (text) => told.push(text);
  const punch = () => toPromise(files.punch("v/f", 0, 4_096));
  expect([await toPromise(files.provision("v/f", 0, 8_192)), files.size("v/f")]).toEqual([
    true,
    8_192,
  ]);
  expect([files.allocateNow("v/f", 12_288), files.size("v/f")]).toEqual([true, 12_288]);
  expect([await punch(), await punch()]).toEqual([false, false]);
  expect(told).toEqual([expect.stringContaining("cannot punch holes (ENOTSUP)")]);
});
