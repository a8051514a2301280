/**
 * The hand-over file `witnesses`: each witness's last response, and the newest checkpoint with the
 * cosignatures so far. It saves the next run of dist some requests, and feeds the node's status.
 * Nothing in it is trusted: a witness corrects a wrong size, and signatures are verified again.
 */
import type { FileChange, Snapshot } from "../../../base/effects.ts";
import type { MergeConfig } from "../config.ts";
import { isCount, isJsonRecord, readMergeFile, replaceFile } from "../files.ts";

export type WitnessRecord = {
  readonly name: string;
  /** The last size that the witness is known to have cosigned. */
  readonly size: number | null;
  /** Why the witness's last request failed, or null. */
  readonly error: string | null;
  /** When the witness last cosigned or failed. */
  readonly timeMs: number;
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

export function readWitnessFile(snap: Snapshot, config: MergeConfig): WitnessFile {
  const read = readMergeFile(snap, config, "witnesses", ({ withheld, witnesses, note }) =>
    isTextOrNull(withheld) && Array.isArray(witnesses) && typeof note === "string"
      ? { withheld, witnesses: witnessRecordsOf(witnesses), note }
      : null,
  );
  return read.kind === "ok" ? read.value : NO_WITNESSES;
}

/** Parses a list of witness records, and skips the malformed ones. */
const witnessRecordsOf = (list: readonly unknown[]): WitnessRecord[] =>
  list
    .filter(isJsonRecord)
    .flatMap(({ name, size, error, timeMs }) =>
      typeof name === "string" &&
      (size === null || isCount(size)) &&
      isTextOrNull(error) &&
      isCount(timeMs)
        ? [{ name, size, error, timeMs }]
        : [],
    );

const isTextOrNull = (value: unknown): value is string | null =>
  value === null || typeof value === "string";
