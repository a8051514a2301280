/** The CSI node plugin's mounts with the real tools, on a thin disk that can run out of space. */
import { expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { LINUX_MOUNTS } from "../../src/engine/client/csi/mounts.ts";
import { runTool, toolSucceeds } from "../../src/engine/client/csi/tools.ts";

test.skipIf(process.getuid?.() !== 0)(
  "a synced file survives the tries to mount its ext4 while the cluster is full (root)",
  async () => {
    await using stack = new AsyncDisposableStack();
    const folder = mkdtempSync(join(tmpdir(), "cairn-thin-"));
    stack.defer(() => rmSync(folder, { recursive: true }));
    await runTool(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", folder]);
    stack.defer(async () => void (await runTool(["umount", "--recursive", "--lazy", folder])));
    const at = (...path: string[]): string => join(folder, ...path);
    async function deviceOver(file: string): Promise<string> {
      const device = await runTool(["losetup", "--find", "--show", file]);
      stack.defer(async () => void (await runTool(["losetup", "--detach", device])));
      return device;
    }

    await runTool(["truncate", "--size", "128M", at("first")]);
    const first = await deviceOver(at("first"));
    await LINUX_MOUNTS.format(first);
    await LINUX_MOUNTS.mount(first, at("old"), []);
    mkdirSync(at("old", "folder"));
    writeFileSync(at("old", "folder", "file"), "precious", { flush: true });
    // The copy is what a power cut leaves. Only its journal has the folder, whose own block takes no space yet.
    await runTool(["cp", "--sparse=always", at("first"), at("second")]);
    const device = await deviceOver(at("second"));
    expect(await toolSucceeds(["dd", "if=/dev/zero", `of=${at("filler")}`, "bs=4096"])).toBe(false);

    for (const _ of [1, 2])
      await expect(LINUX_MOUNTS.mount(device, at("new"), [])).rejects.toThrow();
    rmSync(at("filler"));
    await LINUX_MOUNTS.mount(device, at("new"), []);
    expect(readFileSync(at("new", "folder", "file"), "utf8")).toBe("precious");
  },
  60_000,
);
