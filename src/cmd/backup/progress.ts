/**
 * The progress lines of a backup command. Each step of its work passes through here, so this is also
 * where a signal stops it and where its garbage is collected.
 */
import { sizeText } from "../../engine/base/text.ts";
import { longWork } from "../cli/long-work.ts";
import type { Context } from "../cli/spec.ts";

/** Called with the bytes that were just done, and those of them that were read. Throws if the command was told to stop. */
export type Advance = (bytes: number, readBytes?: number) => void;
/** Begins a part of the work. */
export type Progress = (part: string, totalBytes?: number) => Advance;

/** The runtime would let the buffers of some hundred megabytes pile up before it collects them. */
const COLLECT_BYTES = 24 * 1_024 * 1_024;

export function progressOf({ note, signal }: Pick<Context, "note" | "signal">): Progress {
  const tell = longWork(note);
  return (part, totalBytes) => {
    let [doneBytes, garbageBytes] = [0, 0];
    const total = totalBytes === undefined ? "" : ` of ${sizeText(totalBytes)}`;
    return (bytes, readBytes = bytes) => {
      signal.throwIfAborted();
      garbageBytes += readBytes;
      if (garbageBytes >= COLLECT_BYTES) Bun.gc(true);
      garbageBytes %= COLLECT_BYTES;
      doneBytes += bytes;
      tell(() => `${part}: ${sizeText(doneBytes)}${total}`);
    };
  };
}
