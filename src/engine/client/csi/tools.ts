/**
 * Runs the system's tools for the CSI node plugin.
 */
import { EngineError } from "../../base/errors.ts";

/** Returns the path of a tool. Throws VOLUME_DEVICE. */
export function findTool(tool: string): string {
  const path = Bun.which(tool, { PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` });
  if (path !== null) return path;
  throw new EngineError("VOLUME_DEVICE", `${tool} is not installed`, {
    hint: "the node plugin needs the packages coreutils, e2fsprogs, kmod, mount and util-linux",
  });
}

/** Runs a tool, and returns its output. Throws VOLUME_DEVICE if it exits with more than `statusMax`. */
export async function runTool(
  [tool, ...words]: readonly [string, ...string[]],
  statusMax = 0,
): Promise<string> {
  const child = Bun.spawn([findTool(tool), ...words], { stdin: "ignore", stderr: "pipe" });
  const [stdout, stderr, status] = await Promise.all([
    child.stdout.text(),
    child.stderr.text(),
    child.exited,
  ]);
  if (status <= statusMax) return stdout.trim();
  const text = `${stderr}\n${stdout}`.trim().replace(/\s*\n\s*/g, "; ");
  throw new EngineError("VOLUME_DEVICE", `${tool} exited with ${status}: ${text}`);
}

export const toolSucceeds = (line: readonly [string, ...string[]]): Promise<boolean> =>
  runTool(line).then(
    () => true,
    () => false,
  );
