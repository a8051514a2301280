/**
 * Clearing the latch, a halt of the signer that is kept on disk (docs/design/log.md).
 */
import type { FileChange, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { mergeFilePath, readLatch } from "../../log/merge/files.ts";

export type UnlatchPlan = {
  /** Why the signer halted. */
  readonly why: string;
  /** The change that clears the latch. It keeps the file under another name. */
  readonly file: FileChange;
};

/** Plans the clearing of the latch. Throws NOT_FOUND if this node has none. */
export function planUnlatch(snap: Snapshot, config: MergeConfig): UnlatchPlan {
  const latch = readLatch(snap, config);
  const file = mergeFilePath(config, "latch");
  if (latch.kind === "missing") throw new EngineError("NOT_FOUND", `${file}: nothing is latched`);
  const why = latch.kind === "ok" ? `${latch.value.code}: ${latch.value.detail}` : latch.why;
  return { why, file: { change: "rename", file, to: `${file}.cleared` } };
}
