/**
 * Waits until entries that were added are sequenced or signed in this node's copy of the log.
 */
import { HASH_BYTES } from "../../base/ids.ts";
import type { MergeConfig, TreeHead } from "../../log/merge/config.ts";
import { findEntries } from "../../log/merge/find.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import type { Disk } from "../store/disk.ts";
import { type LogPort, turn } from "./log-port.ts";

/** The entries that are looked up between yields to the event loop. Finding one takes up to 30 µs. */
const FOUND_AT_ONCE = 64;
const POLL_MS_MIN = 5;

export type Wait = { readonly until: "kept" | "sequenced" | "signed"; readonly timeoutMs: number };

/**
 * Waits until this node's log has all added entries, and returns where they are, or null on timeout.
 * The core wakes it. It also polls, since on the primary another process sequences the entries.
 */
export async function awaitEntries(
  port: LogPort,
  signal: AbortSignal,
  hashes: Uint8Array,
  wait: Wait,
): Promise<Found | null> {
  const { merge } = port.node;
  const deadline = performance.now() + wait.timeoutMs;
  for (let seenSize = -1; !signal.aborted;) {
    const size = knownSize(port.disk, merge, wait.until);
    const found = size > seenSize ? await findAll(port.disk, merge, hashes, wait.until) : null;
    if (found !== null) return found;
    seenSize = size; // no search is needed until the log grows
    const leftMs = deadline - performance.now();
    if (leftMs <= 0) break;
    await port.growth.sleep(
      Math.min(merge.intervalMs, leftMs, POLL_MS_MIN + (wait.timeoutMs - leftMs) / 4),
    );
  }
  return null;
}

/** Returns the number of signed or sequenced entries in this node's copy of the log. */
function knownSize(disk: Disk, merge: MergeConfig, until: Wait["until"]): number {
  if (until === "signed") return publishedHead(disk, merge)?.size ?? 0;
  using snap = disk.snapshot();
  return readEdge(snap, merge.log).size; // the hash index grows in the same commits
}

function publishedHead(disk: Disk, merge: MergeConfig): TreeHead | null {
  using snap = disk.snapshot();
  return mergeRows.published(snap, merge.log);
}

/** The log indexes of added entries, and the tree head to prove them against, if proofs were requested. */
export type Found = { readonly indexes: readonly number[]; readonly head: TreeHead | null };

/** Looks up entries in the log by leaf hash. Returns null while any is not yet sequenced or signed. */
async function findAll(
  disk: Disk,
  merge: MergeConfig,
  hashes: Uint8Array,
  until: Wait["until"],
): Promise<Found | null> {
  const head = until === "signed" ? publishedHead(disk, merge) : null;
  if (until === "signed" && head === null) return null;
  const indexes: number[] = [];
  for (let from = 0; from < hashes.length; from += FOUND_AT_ONCE * HASH_BYTES) {
    if (from > 0) await turn();
    using snap = disk.snapshot();
    for (const index of findEntries(
      snap,
      merge,
      hashes.subarray(from, from + FOUND_AT_ONCE * HASH_BYTES),
    ).indexes) {
      if (index === null || (head !== null && index >= head.size)) return null;
      indexes.push(index);
    }
  }
  return { indexes, head };
}
