/**
 * Invariant I6 of the merge: until an entry with a receipt is signed, `storagequorum` storage nodes
 * have a copy that can still reach the log. That is a spare, or an entry that its node does not take
 * for signed. A copy that went with a lost or restored disk still counts, since the quorum exists to
 * absorb that. One on a node that the operator took away in order does not.
 */
import { readU64be, toHex } from "../../base/bytes.ts";
import type { LogId, NodeId } from "../../base/ids.ts";
import { leafHashes } from "../../log/format/merkle.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import { logKeys } from "../../store/keys.ts";
import { type ByteTree, treeIterate } from "../../store/tree.ts";
import { decodeStored } from "../../store/value.ts";
import { DiskSnapshot } from "../world/disk.ts";
import type { MergeCluster } from "./world.ts";

export function hexesOf(hashes: Uint8Array): string[] {
  const texts: string[] = [];
  for (let at = 0; at < hashes.length; at += 32) texts.push(toHex(hashes.subarray(at, at + 32)));
  return texts;
}

export class ReceiptCopies {
  private readonly cluster: MergeCluster;
  private readonly log: LogId;
  /** The hashes of the entries that have a receipt and are not signed. */
  private readonly unsigned = new Set<string>();
  private readonly signed = new Set<string>();
  /** The copies on each node, as of the `log` database that they were read from. */
  private readonly held = new Map<NodeId, { tree: ByteTree; hashes: ReadonlySet<string> }>();
  /** The copies that went with a node's earlier disks. */
  private readonly lost = new Map<NodeId, Set<string>>();
  /** The nodes whose storage role an operator's command has taken away. */
  private readonly retired = new Set<NodeId>();
  /** A cache of the leaf hashes in each stored row. */
  private readonly rowHashes = new WeakMap<Uint8Array, readonly string[]>();
  private isChecked = false;

  constructor(cluster: MergeCluster, log: LogId) {
    this.cluster = cluster;
    this.log = log;
  }

  /** Records a receipt as it reaches its client. Returns the violation, or null. */
  promise(hash: string): string | null {
    if (this.signed.has(hash)) return null;
    this.unsigned.add(hash);
    return this.shortage([hash]);
  }

  sign(hashes: Uint8Array): void {
    for (const hash of hexesOf(hashes)) {
      this.signed.add(hash);
      this.unsigned.delete(hash);
    }
  }

  /** Records that a node's disk is about to be wiped or restored. */
  lose(id: NodeId): void {
    if (this.retired.has(id)) return;
    const lost = this.lost.getOrInsertComputed(id, () => new Set());
    for (const hash of this.heldBy(id)) lost.add(hash);
  }

  setRetired(id: NodeId, isRetired: boolean): void {
    if (isRetired) this.retired.add(id);
    else this.retired.delete(id);
    this.isChecked = false;
  }

  /** The violation, or null. It counts again only after a change. */
  check(): string | null {
    if (this.unsigned.size === 0) return null;
    for (const id of this.cluster.nodeIds) this.heldBy(id);
    if (this.isChecked) return null;
    this.isChecked = true;
    return this.shortage(this.unsigned);
  }

  /** The hashes of the entries that a node has a copy of. */
  heldBy(id: NodeId): ReadonlySet<string> {
    const disk = this.cluster.world.diskOf(id);
    const tree = disk.dbs.log;
    const known = this.held.get(id);
    if (known?.tree === tree) return known.hashes;
    const { settledSeq } = readCounters(new DiskSnapshot(disk, id), { log: this.log, boot: null });
    const hashes = new Set<string>();
    for (const keyOf of [logKeys.pending, logKeys.spare]) {
      const [from, to] = [keyOf(this.log, 0), keyOf(this.log, Number.MAX_SAFE_INTEGER)];
      for (const [key, stored] of treeIterate(tree, from, to)) {
        const row = this.rowHashes.getOrInsertComputed(stored, () =>
          hexesOf(leafHashes(decodeStored(id, key, stored))),
        );
        const firstSeq = readU64be(key, key.length - 8) ?? 0;
        const settledCount = keyOf === logKeys.spare ? 0 : Math.max(0, settledSeq - firstSeq);
        for (const hash of row.slice(settledCount)) hashes.add(hash);
      }
    }
    this.held.set(id, { tree, hashes });
    this.isChecked = false;
    return hashes;
  }

  private shortage(hashes: Iterable<string>): string | null {
    const [storages, storagequorum] = this.cluster.quorumEver("storages", "storagequorum");
    const counts = (id: NodeId, hash: string): boolean =>
      this.lost.get(id)?.has(hash) === true || (!this.retired.has(id) && this.heldBy(id).has(hash));
    for (const hash of hashes) {
      const holders = storages.filter((id) => counts(id, hash));
      if (holders.length < storagequorum)
        return `I6 receipt of ${hash.slice(0, 12)}: unsigned and on ${holders.join(", ") || "no disk"}, storagequorum is ${storagequorum}`;
    }
    return null;
  }
}
