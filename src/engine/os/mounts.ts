/**
 * Reads Linux's tables of mounts. On other systems they are empty.
 */
import { readFileSync } from "node:fs";

export type Mount = {
  readonly point: string;
  /** The folder of the file system that appears at `point`. It is `/`, except in a bind mount. */
  readonly root: string;
  /** The file system's device number, as `MAJOR:MINOR`. */
  readonly device: string;
  readonly type: string;
  /** What was mounted, such as `/dev/sda1`. */
  readonly source: string;
};

/** Parses one line of /proc/self/mountinfo. */
export function mountIn(line: string): Mount {
  const fields = line.split(" ").map(unescaped);
  const [device = "", root = "/", point = "/"] = fields.slice(2);
  const [type = "", source = ""] = fields.slice(fields.indexOf("-") + 1);
  return { point, root, device, type, source };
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
