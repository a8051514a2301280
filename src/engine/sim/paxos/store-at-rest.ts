/**
 * The replicated store as a node's disk has it, whether or not the node runs.
 */
import { acceptedAbove } from "../../assembly/recovery.ts";
import type { Snapshot } from "../../base/effects.ts";
import { addToOverlay, emptyOverlay } from "../../paxos/services/overlay.ts";
import { type View, viewAt } from "../../paxos/services/view.ts";
import { versionsIn } from "../../store/versions.ts";

export type StoreAtRest = { readonly version: number; readonly view: View };

/** Reads a node's store from its disk. Accepted entries are included, since most of them were chosen. */
export function storeAtRest(snap: Snapshot): StoreAtRest {
  const waiting = emptyOverlay();
  let { last } = versionsIn(snap);
  for (const { version, ops } of acceptedAbove(snap, last)) {
    addToOverlay(waiting, version, ops);
    last = version;
  }
  const applying = { leaving: emptyOverlay(), waiting, unmerged: [] };
  const state = { last, votes: { accepted: new Map() }, applying };
  return { version: last, view: viewAt({ state, snap }, last) };
}
