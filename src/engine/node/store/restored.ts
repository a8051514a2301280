/**
 * Records that a restored disk has not been started yet (docs/design/founding.md). Its contents cannot
 * show that: it has versions, and has votes too if the restore ran the nodes to fill their volumes.
 */
import type { Snapshot } from "../../base/effects.ts";
import type { Ballot } from "../../paxos/ballot.ts";
import { highestPromise, storedVote } from "../../paxos/records.ts";
import { localKeys } from "../../store/keys.ts";
import { versionsIn } from "../../store/versions.ts";
import { list, struct, text, u32, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import type { Disk } from "./disk.ts";

const MEMBER_COUNT_MAX = 256;
const restoredRow = record("restored disk", {
  /** The disk's newest store version after the restore. The record is void once this or `epoch` changes. */
  last: u53,
  epoch: u53,
  promises: list(struct({ name: text(32), round: u53, member: u32 }), MEMBER_COUNT_MAX),
});

const progressIn = (snap: Snapshot): { readonly last: number; readonly epoch: number } => ({
  last: versionsIn(snap).last,
  epoch: storedVote(snap).epoch,
});

/** Marks all disks of a cluster, given by node name, as restored and not yet started. */
export async function markRestored(disks: ReadonlyMap<string, Disk>): Promise<void> {
  const states = [...disks].map(([name, disk]) => {
    using snap = disk.snapshot();
    return { disk, progress: progressIn(snap), promise: { name, ...highestPromise(snap) } };
  });
  const promises = states.map(({ promise }) => promise);
  for (const { disk, progress } of states) {
    const value = restoredRow.encode({ ...progress, promises });
    await disk.write({ db: "local", batch: [{ op: "put", key: localKeys.restored(), value }] });
  }
}

/**
 * Returns each member's Paxos promise at the end of a restore, or null unless this disk is restored and
 * unused. `cairn up`, `node recover` and earlier releases use a disk without erasing the record.
 */
export function restoredPromises(disk: Disk): ReadonlyMap<string, Ballot> | null {
  using snap = disk.snapshot();
  const row = snap.get("local", localKeys.restored());
  if (row === undefined) return null;
  const restored = restoredRow.decode(row);
  const { last, epoch } = progressIn(snap);
  if (last !== restored.last || epoch !== restored.epoch) return null;
  return new Map(restored.promises.map(({ name, ...ballot }) => [name, ballot]));
}
