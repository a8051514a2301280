/** A disk of its own for a node's folder, which a test can make hang. */
import { mkdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import type { Cluster } from "../cluster/cluster.ts";
import { tool } from "../volume/volume-cluster.ts";

export const canFreeze = process.getuid?.() === 0 && Bun.which("fsfreeze") !== null;

async function mountNew(image: string, size: string, folder: string): Promise<void> {
  mkdirSync(folder, 0o700);
  await tool("truncate", "-s", size, image);
  await tool("mkfs.ext4", "-q", image);
  await tool("mount", "-o", "loop", image, folder);
}

/**
 * Puts a folder, with what it holds, on a device of its own. A frozen file system blocks every change at
 * once. If the one below the device is frozen instead, it takes writes and finishes no sync.
 */
export async function ownDisk(cluster: Cluster, folder: string, hangs: "device" | "file system") {
  const stack = new AsyncDisposableStack();
  const below = join(cluster.bench.folder, "below");
  const old = join(cluster.bench.folder, "old");
  const frozen = hangs === "device" ? below : folder;
  const thaw = () => tool("fsfreeze", "-u", frozen).catch(() => "it is not frozen");
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  renameSync(folder, old);
  await mountNew(`${below}.image`, "3G", below);
  stack.defer(async () => void (await tool("umount", "-l", below)));
  await mountNew(join(below, "device"), "2G", folder);
  stack.defer(async () => void (await thaw().then(() => tool("umount", "-l", folder))));
  await tool("cp", "-a", `${old}/.`, folder);
  return Object.assign(stack, { freeze: () => tool("fsfreeze", "-f", frozen), thaw });
}
