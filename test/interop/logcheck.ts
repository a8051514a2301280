/** Go's verdict on a published log: sumdb's tlog and note, then Tessera's fsck. */
import { join } from "node:path";

/** Builds the program in `folder`. The result gives `ok size N`, or what is wrong. */
export function buildLogcheck(folder: string): (place: string, vkey: string) => Promise<string> {
  const program = join(folder, "logcheck");
  const built = Bun.spawnSync(["go", "build", "-o", program, "./cmd/logcheck"], {
    cwd: import.meta.dir,
    stderr: "inherit",
  });
  if (built.exitCode !== 0) throw new Error("logcheck cannot be built");
  return async (place, vkey) => {
    const child = Bun.spawn([program, "-sample", "100", place, vkey], {
      stdout: "pipe",
      stderr: "pipe",
    });
    const [said, complained] = await Promise.all([child.stdout.text(), child.stderr.text()]);
    return ((await child.exited) === 0 ? said : `failed: ${said}${complained}`).trim();
  };
}
