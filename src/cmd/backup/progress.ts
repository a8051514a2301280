/**
 * The progress lines of a backup command. Each step of its work passes through here, so this is also
 * where a signal stops it and where its garbage is collected.
 */
import type { BackupProgress } from "../../engine/backup/progress.ts";
import { sizeText } from "../../engine/base/text.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import type { Context } from "../cli/spec.ts";

/** Forces garbage collection after this many bytes read. The runtime would let hundreds of megabytes pile up. */
const COLLECT_BYTES = 24 * 1_024 * 1_024;

export function createBackupProgress({
  logLine,
  signal,
}: Pick<Context, "logLine" | "signal">): BackupProgress {
  const showProgress = slowWorkReporter(logLine);
  return (part, totalBytes) => {
    let [doneBytes, garbageBytes] = [0, 0];
    const total = totalBytes === undefined ? "" : ` of ${sizeText(totalBytes)}`;
    return (bytes, readBytes = bytes) => {
      signal.throwIfAborted();
      garbageBytes += readBytes;
      if (garbageBytes >= COLLECT_BYTES) Bun.gc(true);
      garbageBytes %= COLLECT_BYTES;
      doneBytes += bytes;
      showProgress(() => `${part}: ${sizeText(doneBytes)}${total}`);
    };
  };
}
