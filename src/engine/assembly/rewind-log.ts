/**
 * The log's part of `node recover` (docs/operations.md). A survivor's store may know of a signed
 * checkpoint whose entries only the lost disks had. No primary could ever extend it, so the operator
 * may choose to go back to the survivor's own newest checkpoint, which forks the log.
 */
import { fromUtf8, utf8 } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { EngineError, unlessDamaged } from "../base/errors.ts";
import type { MergeConfig, TreeHead } from "../log/merge/config.ts";
import { needsWitnesses, withWitnessFlag } from "../log/merge/publish/witness-policy.ts";
import { mergeRows, readEdge } from "../log/merge/records.ts";
import { type RegisterRow, registerRecord } from "../paxos/services/register.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { ReplicatedReader } from "../store/versions.ts";

export type LogGap = {
  /** The size of the newest signed checkpoint. */
  readonly signedSize: number;
  /** The size of the newest checkpoint whose entries the survivor has, or null if there is none. */
  readonly heldSize: number | null;
};

function registerIn(store: ReplicatedReader, { log }: MergeConfig): RegisterRow | null {
  const raw = store.get(replicatedKeys.register(log));
  return raw === undefined ? null : registerRecord.decode(raw);
}

function heldHead(snap: Snapshot, { log }: MergeConfig): TreeHead | null {
  const heads = [mergeRows.cosigned(snap, log), mergeRows.published(snap, log)].flatMap(
    (head) => head ?? [],
  );
  return heads.sort((a, b) => b.size - a.size)[0] ?? null;
}

/** Finds signed entries that the survivor lacks. Returns null if there are none, or its log is too damaged. */
export function findMissingSigned(
  snap: Snapshot,
  store: ReplicatedReader,
  config: MergeConfig,
): LogGap | null {
  const signedSize = registerIn(store, config)?.head?.size ?? 0;
  const gap = unlessDamaged(() =>
    readEdge(snap, config.log).size >= signedSize
      ? null
      : { signedSize, heldSize: heldHead(snap, config)?.size ?? null },
  );
  return gap ?? null;
}

/** Keeps only a note's first signature, the log's own. Cosignatures are collected again. */
const withoutCosignatures = (note: string): Uint8Array =>
  utf8(note.slice(0, note.indexOf("\n", note.indexOf("\n\n") + 2) + 1));

/** The write that makes the survivor's newest checkpoint the log's signed head. Throws NOT_FOUND without one. */
export function rewindHeadOp(snap: Snapshot, store: ReplicatedReader, config: MergeConfig): Op {
  const register = registerIn(store, config);
  const held = heldHead(snap, config);
  if (register === null || held === null)
    throw new EngineError(
      "NOT_FOUND",
      `${config.self} has no checkpoint for the log to go back to`,
    );
  const note = withWitnessFlag(
    withoutCosignatures(fromUtf8(held.note)),
    needsWitnesses(register.head),
  );
  const value = registerRecord.encode({
    ...register,
    head: { ...held, epoch: register.epoch, note },
    reserved: 0,
  });
  return { op: "put", key: replicatedKeys.register(config.log), value };
}
