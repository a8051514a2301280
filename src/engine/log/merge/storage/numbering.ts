/**
 * Ties the storage role's sequence numbers to their entries (docs/design/log.md). An older copy of a
 * disk gives used numbers to other entries, and nothing on the copy shows that. So numbers hold only
 * together with the ID `born`, and each start takes a new ID. The primary then lists the unsigned
 * entries again, and whatever it reports about an earlier ID is ignored.
 */
import { markEffect } from "../../../base/effect-list.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import { logKeys } from "../../../store/keys.ts";
import type { MergeConfig } from "../config.ts";
import { encodeCounters, readCounters, type StorageEffect, type StorageState } from "./state.ts";

/** Takes a new ID for the sequence numbers. Under it, nothing unsigned has been listed yet. */
export function beginNumbering(state: StorageState, born: string): void {
  state.born = born;
  state.listedSeq = state.settledSeq;
}

/**
 * Takes a new ID without a start, because the primary knows a number that this role never listed.
 * That happens on a virtual machine that was put back together with its memory.
 */
export function renumber(state: StorageState, seq: number, timeMs: number): StorageEffect {
  const { self, boot } = state.config;
  beginNumbering(state, `${boot}.${timeMs}`);
  const text = `${self} never listed all ${seq} entries that the primary knows, and begins its list again`;
  return markEffect("storage.renumbered", text);
}

/**
 * The write that makes every entry which the node still has count as unsigned, so that it is listed
 * again. A recovery needs it, since it may forget checkpoints.
 */
export function unsettleOps(snap: Snapshot, config: MergeConfig): Op[] {
  const counters = readCounters(snap, config);
  if (counters.settledSeq === counters.forgottenSeq) return [];
  const value = encodeCounters({ ...counters, settledSeq: counters.forgottenSeq });
  return [{ op: "put", key: logKeys.storage(config.log), value }];
}
