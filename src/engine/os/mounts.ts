/**
 * Reads Linux's tables of mounts. On other systems they are empty.
 */
import { readFileSync } from "node:fs";

export type Mount = {
  readonly point: string;
  /** The folder of the file system that appears at `point`. It is `/`, except in a bind mount. */
  readonly root: string;
};

/** Parses one line of /proc/self/mountinfo. */
export function mountIn(line: string): Mount {
  const [root = "/", point = "/"] = line.split(" ").slice(3, 5).map(unescaped);
  return { point, root };
}

/** What is mounted now. A mount comes after those that it covers. An automounter's placeholder is no disk. */
export const presentMounts = (read = readOrEmpty): Mount[] =>
  read("/proc/self/mountinfo")
    .split("\n")
    .filter((line) => line !== "" && !line.includes(" - autofs "))
    .map(mountIn);

/** The mount points that /etc/fstab names. */
export const plannedMountPoints = (read = readOrEmpty): string[] =>
  [...read("/etc/fstab").matchAll(/^[ \t]*[^#\s]\S*[ \t]+(\/\S*)/gm)].map(([, point = ""]) =>
    unescaped(point),
  );

const unescaped = (field: string): string =>
  field.replace(/\\([0-7]{3})/g, (_, octal) => String.fromCharCode(+`0o${octal}`));

/** The text of a file that not every system has. */
export function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
