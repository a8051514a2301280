/**
 * `cairn merge give-up`: revokes the receipts of the entries that every node has lost, so that their
 * storage nodes can go on (docs/design/log.md). It runs on the primary.
 */
import type { StepName } from "../../assembly/assemble.ts";
import { toHex } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { readCursor } from "../../log/merge/cursor.ts";
import type { Terminal } from "../deps.ts";

export type GiveUpDeps = Pick<Terminal, "confirm"> & {
  readonly config: MergeConfig;
  read<T>(work: (snap: Snapshot) => T): Task<T>;
  /** Runs the steps one after the other, and waits for any that run already. */
  runSteps(steps: readonly StepName[]): Task;
};

type Lost = { readonly storage: string; readonly seq: number; readonly hash: string };

/** Revokes the lost entries. Throws NOT_FOUND if there are none, or UNAVAILABLE if a loss is not confirmed. */
export function* giveUpLost({ config, read, confirm, runSteps }: GiveUpDeps): Task {
  let lost = yield* read((snap) => lostEntries(snap, config));
  if (lost.length === 0)
    throw new EngineError("NOT_FOUND", "no entry is lost: every listed entry could be served");
  // The queue step tracks only a limited number of lost entries, so repeat until it finds no more.
  while (lost.length > 0) {
    const named = lost.map(({ storage, seq, hash }) => `${storage} seq ${seq}  ${hash}`).join("\n");
    const question = `${named}\nNo node can serve these entries, so their receipts will not be honoured. Anyone who has such an entry can add it again, now or later.`;
    if (!(yield* confirm(question))) return;
    const givenUp = new Set(lost.map(({ hash }) => hash));
    // The `dist` step notifies the storage nodes.
    yield* runSteps([{ step: "queue", givenUp }, { step: "dist" }]);
    const askedCount = lost.length;
    lost = yield* read((snap) => lostEntries(snap, config));
    const left = lost.filter(({ hash }) => givenUp.has(hash));
    if (left.length > 0)
      throw new EngineError(
        "UNAVAILABLE",
        `${left.length} of ${askedCount} entries were not given up: ${left[0]?.storage} did not confirm that they are lost`,
      );
  }
}

/** Entries that storage nodes listed but no node could serve when the queue handler last ran. */
function lostEntries(snap: Snapshot, { log, storages }: MergeConfig): Lost[] {
  return storages.flatMap((storage) => {
    const held = readCursor(snap, log, storage)?.held;
    if (held === undefined) return [];
    return held.seqs.map((seq, i) => ({
      storage,
      seq,
      hash: toHex(held.hashes.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES)),
    }));
  });
}
