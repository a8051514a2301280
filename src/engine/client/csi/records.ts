/**
 * The folder of the CSI node plugin: a record for each staged volume, and the lock of the plugin that
 * serves them. Adjacent releases must read each other's records.
 */
import { openSync } from "node:fs";
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { flag, oneOf, parseShaped, text } from "../../base/shape.ts";
import type { CsiRecords } from "../../csi/machine.ts";
import { pause } from "../../os/pause.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { fileError } from "../../os/write-file.ts";
import { isFileMissing } from "../../store/os/file-system.ts";
import { flock } from "../../store/os/libc.ts";
import { VOLUME_NAME } from "../../volume/map.ts";
import { findTool } from "./tools.ts";

const LOCK_RETRY_MS = 1_000;
const SUFFIX = ".json";
const recordShape = {
  volume: text,
  attachment: text,
  isBlock: flag,
  phase: oneOf("assigning", "assigned", "lost"),
};

export function recordsIn(folder: string): CsiRecords {
  const pathOf = (volume: string): string => join(folder, volume + SUFFIX);
  return {
    list: async () =>
      (await readdir(folder))
        .filter((name) => name.endsWith(SUFFIX))
        .map((name) => name.slice(0, -SUFFIX.length)),
    async read(volume) {
      if (!VOLUME_NAME.test(volume)) return null;
      const json = await readFile(pathOf(volume), "utf8").catch((cause) => {
        if (isFileMissing(cause)) return null;
        throw fileError(pathOf(volume), cause);
      });
      if (json === null) return null;
      const record = parseShaped(recordShape, json);
      if (record?.volume === volume) return record;
      throw new EngineError("VOLUME_DEVICE", `${pathOf(volume)} is damaged`, {
        hint: "drain this machine and restart it",
      });
    },
    write: (record) => replaceFile(pathOf(record.volume), JSON.stringify(record), 0o600),
    remove: (volume) => rm(pathOf(volume), { force: true }),
  };
}

/** The lock of a folder. The process keeps it until it ends. */
export type PluginLock = {
  tryTake(): boolean;
  /** Waits until this process has the lock, or `until` aborts. */
  take(until: AbortSignal): Promise<void>;
};

export async function openPluginLock(folder: string): Promise<PluginLock> {
  let fd: number;
  try {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    fd = openSync(join(folder, "plugin.lock"), "a", 0o600);
  } catch (cause) {
    throw fileError(folder, cause);
  }
  const tool = findTool("flock");
  const tryTake = (): boolean => flock(fd, "exclusive");
  return {
    tryTake,
    async take(until) {
      // The wait may last for months. A child does it on this descriptor, at no cost and with no delay.
      while (!until.aborted && !tryTake()) {
        const status = await Bun.spawn([tool, "0"], { stdin: fd, signal: until }).exited;
        if (status !== 0) await pause(LOCK_RETRY_MS, until);
      }
    },
  };
}
