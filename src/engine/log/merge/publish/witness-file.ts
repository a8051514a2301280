/**
 * The hand-over file `witnesses`: each witness's last response, and the newest checkpoint with the
 * cosignatures so far. It saves the next run of dist some requests, and feeds the node's status.
 * Nothing in it is trusted: a witness corrects a wrong size, and signatures are verified again.
 */

import type { FileChange, Snapshot } from "../../../base/effects.ts";
import { list, optional, orNull, text, uint } from "../../../base/shape.ts";
import type { MergeConfig } from "../config.ts";
import { readMergeFile, replaceFile } from "../files.ts";

export type WitnessRecord = {
  readonly name: string;
  /** The last size that the witness is known to have cosigned. */
  readonly size: number | null;
  /** Why the witness's last request failed, or null. */
  readonly error: string | null;
  /** When the witness last cosigned or failed. */
  readonly timeMs: number;
  /** How long after `timeMs` the witness has asked to be left alone. */
  readonly retryAfterMs?: number | undefined;
};

export type WitnessFile = {
  /** Why the newest signed checkpoint is not published. */
  readonly withheld: string | null;
  readonly witnesses: readonly WitnessRecord[];
  readonly note: string;
};

export const NO_WITNESSES: WitnessFile = { withheld: null, witnesses: [], note: "" };

export const putWitnessFile = (config: MergeConfig, file: WitnessFile): FileChange =>
  replaceFile(config, "witnesses", { format: 1, log: config.origin, ...file });

const witnessFileShape = {
  withheld: orNull(text),
  witnesses: list({
    name: text,
    size: orNull(uint),
    error: orNull(text),
    timeMs: uint,
    retryAfterMs: optional(uint),
  }),
  note: text,
};

export function readWitnessFile(snap: Snapshot, config: MergeConfig): WitnessFile {
  const read = readMergeFile(
    snap,
    config,
    "witnesses",
    witnessFileShape,
    ({ withheld, witnesses, note }) => ({ withheld, witnesses, note }),
  );
  return read.kind === "ok" ? read.value : NO_WITNESSES;
}
