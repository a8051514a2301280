/** The chunks in a real directory, without a node around them. */

import type { EngineError } from "../../src/engine/base/errors.ts";
import { DiskFiles } from "../../src/engine/node/host/files.ts";
import { smallChunksOn } from "../../src/engine/node/s3/deps.ts";
import { type Disk, openDisk } from "../../src/engine/node/store/disk.ts";
import { DEFAULT_SETTINGS } from "../../src/engine/s3/chunks/deps.ts";
import { CHUNKS_FOLDER, DiskChunks } from "../../src/engine/s3/chunks/storage/chunks.ts";
import { SmallChunks } from "../../src/engine/s3/chunks/storage/small.ts";

type Opened = AsyncDisposable & {
  readonly disk: Disk;
  readonly files: DiskFiles;
  readonly chunks: DiskChunks;
  readonly small: SmallChunks;
  /** The codes with which the node would have stopped. */
  readonly halts: readonly string[];
};

export async function openChunks(dir: string, openMax?: number): Promise<Opened> {
  const halts: string[] = [];
  const halt = ({ code }: EngineError): void => void halts.push(code);
  const disk = await openDisk(dir);
  const files = new DiskFiles(dir, CHUNKS_FOLDER, halt, openMax);
  const small = new SmallChunks({ files, small: smallChunksOn(disk, halt) });
  const timer = (ms: number, _: string, work: () => void): (() => void) => {
    const timeout = setTimeout(work, ms);
    return () => clearTimeout(timeout);
  };
  const monotonicMs = (): number => performance.now();
  const chunks = new DiskChunks({ files, halt, timer, monotonicMs, settings: DEFAULT_SETTINGS });
  const close = async (): Promise<void> => {
    files.close();
    await disk.close();
  };
  return { disk, files, chunks, small, halts, [Symbol.asyncDispose]: close };
}
