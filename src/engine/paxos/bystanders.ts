/**
 * Bystanders: followers that a version does not wait for. A proposal goes at once to just enough
 * followers for a majority with the leader, and to followers that have clients. The others learn
 * chosen versions in batches and write no votes for them. They are asked to vote if another
 * follower does not answer. This choice affects only speed, never what is decided.
 */
import type { NodeId } from "../base/ids.ts";
import { majorityOf } from "./cluster-map.ts";
import {
  isSettled,
  type Leading,
  newestMap,
  othersOf,
  type PaxosState,
  type Turn,
} from "./state.ts";

/** Bystanders learn what was chosen every so often. */
export const BYSTANDER_MS = 25;
/** Members count the same versions, so mostly they write their stores when the leader does: another one is no faster for so long. */
const APPLYING_MS = 150;
/** Below so many versions a renewal nothing is to be saved: the more disks have one, and the sooner, the better. */
const BUSY_COUNT = 8;

/** After so long in flight a version goes to everybody. */
export const askAllAfterMs = ({ applying }: PaxosState): number =>
  applying === "asked" ? APPLYING_MS : BYSTANDER_MS;

/** At each renewal: those stay asked whose ACCEPT was waited for most often since the last. */
export function pickBystanders({ state, upMs }: Turn, leading: Leading): void {
  const { helped, callers, bystanders } = leading;
  bystanders.clear();
  if (isSettled(state) && Math.max(...helped.values()) >= BUSY_COUNT) {
    const others = othersOf(state).map(({ id }) => id);
    const byHelp = others.toSorted((a, b) => (helped.get(b) ?? 0) - (helped.get(a) ?? 0));
    for (const id of byHelp.slice(majorityOf(newestMap(state)) - 1))
      if ((callers.get(id) ?? Number.NEGATIVE_INFINITY) < upMs - state.config.timing.renewMs)
        bystanders.add(id);
  }
  helped.clear();
}

/** A member asks for clients of its own: they wait until it has learned what is chosen. */
export function involve({ upMs }: Turn, leading: Leading, member: NodeId): void {
  leading.callers.set(member, upMs);
  if (!leading.bystanders.delete(member)) return;
  leading.told = Math.min(leading.told, leading.bystandersTold);
  leading.telling = "now";
}

/** Somebody who was asked does not answer, or who counts is about to change. Whose answers were waited for until now says nothing any more. */
export function involveAll(leading: Leading): void {
  if (leading.bystanders.size > 0) leading.told = Math.min(leading.told, leading.bystandersTold);
  leading.bystanders.clear();
  leading.helped.clear();
}
