/** What the CSI node plugin asks of the system's tools. Scripts that note their words stand in for those. */
import { afterAll, beforeEach, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { LINUX_MOUNTS, MOUNT_TOOLS } from "../../src/engine/client/csi/mounts.ts";

const folder = mkdtempSync(join(tmpdir(), "cairn-mounts-"));
const [staged, target] = [join(folder, "stage"), join(folder, "pod")];
const ownPath = process.env["PATH"];

function fakeTool(tool: string, status = 0): void {
  const script = `#!/bin/sh\necho "$@" > "$0.words"\nexit ${status}\n`;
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
