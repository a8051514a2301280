/** What the CSI node plugin asks of the system's tools. Scripts that note their words stand in for those. */
import { afterAll, beforeEach, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { LINUX_MOUNTS, MOUNT_TOOLS } from "../../src/engine/client/csi/mounts.ts";

const folder = mkdtempSync(join(tmpdir(), "cairn-mounts-"));
const [device, staged, target] = [join(folder, "disk"), join(folder, "stage"), join(folder, "pod")];
const ownPath = process.env["PATH"];

function fakeTool(tool: string, status = 0, output = ""): void {
  const script = `#!/bin/sh\necho "$@" > "$0.words"\necho "${output}"\nexit ${status}\n`;
  writeFileSync(join(folder, tool), script, { mode: 0o700 });
}

/** The list that followed this option in the tool's last run. */
function listGiven(tool: string, option: string): string[] {
  const words = readFileSync(join(folder, `${tool}.words`), "utf8").split(" ");
  return words[words.indexOf(option) + 1]!.split(",");
}

beforeEach(() => {
  process.env["PATH"] = folder;
  for (const tool of MOUNT_TOOLS) fakeTool(tool);
});

afterAll(() => {
  process.env["PATH"] = ownPath;
  rmSync(folder, { recursive: true });
});

test("a read-only bind repeats the volume's options, and none of them makes it writable", async () => {
  const flags = ["nosuid", "noexec", "rw"];
  await LINUX_MOUNTS.bind({ source: staged, target, isBlock: false, isReadOnly: true, flags });
  expect(listGiven("mount", "-o")).toEqual(["bind", "nosuid", "noexec", "rw", "ro"]);
});

test("a mount that fails after a good check points to the options, if there are any", async () => {
  const hintOf = (...flags: string[]): Promise<unknown> =>
    LINUX_MOUNTS.mount(device, staged, flags).catch(({ ownHint }) => ownHint);
  fakeTool("mount", 32);
  expect(await hintOf("nfsvers=4.1")).toContain("mountOptions");
  expect(await hintOf()).toBeNull();
  fakeTool("e2fsck", 4);
  expect(await hintOf("noatime")).toBeNull();
});

test("e2fsck never sees a journal that Linux could not replay, nor the cache of an earlier try", async () => {
  const hasRun = (tool: string): boolean => existsSync(join(folder, `${tool}.words`));
  for (const tool of MOUNT_TOOLS) rmSync(join(folder, `${tool}.words`), { force: true });
  fakeTool("dumpe2fs", 0, "Filesystem features:      has_journal needs_recovery extent");
  fakeTool("unshare", 32);
  await expect(LINUX_MOUNTS.mount(device, staged, [])).rejects.toThrow("cannot replay");
  expect(["blockdev", "e2fsck", "mount"].map(hasRun)).toEqual([true, false, false]);
});

test("mkfs leaves no inode table for the kernel to fill with zeroes", async () => {
  await LINUX_MOUNTS.format(device);
  expect(listGiven("mkfs.ext4", "-E")).toContain("assume_storage_prezeroed=1");
});
