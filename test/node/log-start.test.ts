/** What the start of a node leaves its log's scrub to check. */
import { expect, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync, truncateSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { markCleanShutdown, openLog } from "../../src/engine/node/log/log-files.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { logFile } from "./log-damage.ts";

test("only an orderly stop spares the next start the pages of a large log", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-log-start-"));
  const doubtAtStart = async (): Promise<string> => {
    const disk = await openDisk(dir, { withoutLog: true });
    try {
      return openLog(dir, disk);
    } finally {
      await disk.close();
    }
  };
  try {
    await (await openDisk(dir)).close();
    markCleanShutdown(dir);
    expect(readdirSync(dir)).not.toContain("log.stopped");
    expect(await doubtAtStart()).toBe("all");
    truncateSync(logFile(dir), 65 * 2 ** 20);
    expect(await doubtAtStart()).toBe("pages");
    markCleanShutdown(dir);
    expect([await doubtAtStart(), await doubtAtStart()]).toEqual(["none", "pages"]);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
});
