/**
 * The memory that this process may use: the smallest limit of its cgroup and of that group's
 * ancestors, or else the machine's memory. The runtime's `process.constrainedMemory` ignores the
 * ancestors, such as a systemd slice.
 */
import { totalmem } from "node:os";
import { posix } from "node:path";
import { mountIn, readOrEmpty } from "./mounts.ts";

export type MemoryLimit = { readonly bytes: number; readonly source: "cgroup" | "machine" };

/** For each version of cgroups: its line in /proc/self/cgroup, its mount, and its limit files. */
const CGROUP_VERSIONS = [
  { group: /^0::(.*)$/m, mount: / - cgroup2 /, files: ["memory.max", "memory.high"] },
  {
    group: /^\d+:[^:]*\bmemory\b[^:]*:(.*)$/m,
    mount: / - cgroup \S+ \S*\bmemory\b/,
    files: ["memory.limit_in_bytes"],
  },
] as const;

/** Reads the current limit, which an operator can change while the process runs. */
export function memoryLimit(read = readOrEmpty, machineBytes = totalmem()): MemoryLimit {
  // A file without a limit says "max", or holds a number above any machine's memory.
  const limits = limitFiles(read).map((path) => Number(read(path)));
  const bytes = Math.min(machineBytes, ...limits.filter((limit) => limit > 0));
  return { bytes, source: bytes < machineBytes ? "cgroup" : "machine" };
}

function limitFiles(read: (path: string) => string): string[] {
  const [groups, mounts] = [read("/proc/self/cgroup"), read("/proc/self/mountinfo").split("\n")];
  return CGROUP_VERSIONS.flatMap(({ group, mount, files }) => {
    const own = group.exec(groups)?.[1];
    if (own === undefined) return [];
    const folders = mounts.filter((line) => mount.test(line)).flatMap((line) => lineage(own, line));
    return folders.flatMap((folder) => files.map((file) => posix.join(folder, file)));
  });
}

/** Lists the folders of a group and its ancestors in one mount. A container mounts only a subtree. */
function lineage(group: string, mountLine: string): string[] {
  const { root, point: mountPoint } = mountIn(mountLine);
  const names = posix.relative(root, group).split("/");
  if (names[0] === "..") return [];
  return [mountPoint, ...names.map((_, at) => posix.join(mountPoint, ...names.slice(0, at + 1)))];
}
