/**
 * Checks the merge's invariants I1 to I8 and I10 over a simulated cluster after every event
 * (docs/design/simulator.md). A node is reread only if its disk changed. The oracle is deliberately
 * naive: it recomputes roots from the stored entries and trusts no recorded size. I9 is checked at
 * the end of a seed run (`seed.ts`).
 */

import { equalBytes, toHex } from "../../base/bytes.ts";
import type { Hash, LogId, NodeId } from "../../base/ids.ts";
import { edgeRoot, leafHashes, merkleRoot } from "../../log/format/merkle.ts";
import { LogReader } from "../../log/format/reader.ts";
import type { AddAnswer, TreeHead } from "../../log/merge/config.ts";
import { readCursor } from "../../log/merge/cursor.ts";
import { readCurrentSize, readLatch, readPosition, readSth } from "../../log/merge/files.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { receiptHashes } from "../../log/merge/storage/receipt.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import type { RegisterRow } from "../../paxos/services/register.ts";
import { type DiskImage, DiskSnapshot } from "../world/disk.ts";
import { hexesOf, ReceiptCopies } from "./receipt-copies.ts";
import { lastCosignedTree } from "./witnesses.ts";
import type { MergeCluster } from "./world.ts";

/** The Merkle root of the log at some size, and who attested it. */
type AttestedRoot = { readonly root: string; readonly by: string };

export class MergeCheckers {
  private readonly cluster: MergeCluster;
  private readonly log: LogId;
  private registerVersion: unknown = null;
  private readonly seen = new Map<NodeId, DiskImage>();
  readonly copies: ReceiptCopies;
  /** Invariant I2: the only root that may be signed for each log size, across all nodes and the whole run. */
  private readonly roots = new Map<number, AttestedRoot>();
  /** The roots of the signed heads that the register accepted (final heads), by log size. */
  private readonly final = new Map<number, string>();
  private finalMax = -1;
  /** The log size of the last head that the register accepted in each epoch. */
  private readonly finalBy = new Map<number, number>();
  private registerEpoch = 1;
  /** The epoch of the primary whose order is in `ordered`. */
  private orderedEpoch = 1;
  /** Sizes that must not shrink, by node and name. Reset when the disk is replaced. */
  private readonly floors = new Map<string, number>();
  /**
   * The size that a secondary had verified before its disk was lost. It was valid when the head was
   * signed.
   */
  private readonly heldBefore = new Map<NodeId, number>();
  /** Each node's disk before it was last wiped or restored. */
  private readonly replaced = new Map<NodeId, DiskImage>();
  /** The leaf hashes that the primary has sequenced, as far as they have been checked. */
  private ordered = new Set<string>();
  /** Hashes that were ever in the primary's order, including in directories that were replaced. */
  private readonly everOrdered = new Set<string>();
  private orderedSize = 0;
  /** The primary's `log` database when its cursors were last checked. */
  private cursorsSeen: unknown = null;
  /** Published notes that were checked against the witness policy. */
  private readonly witnessed = new Set<string>();
  /** Hashes for which a client holds a receipt. */
  readonly receipts = new Set<string>();
  /** Set when a disk is damaged on purpose, so that a halt of the signer (a latch) is no violation. */
  doubtful = false;

  constructor(cluster: MergeCluster) {
    this.cluster = cluster;
    cluster.onFollow = (id, before, epoch) => this.followed(id, before, epoch);
    cluster.onRebuild = (id) => this.diskReplaced(id);
    this.log = cluster.config(cluster.shape.primary).log;
    this.copies = new ReceiptCopies(cluster, this.log);
  }

  /** The violated invariant, or null. */
  check(): string | null {
    // The register comes first: the other nodes are checked against the heads that became final there.
    if (this.registerVersion !== this.cluster.registerVersion) {
      for (const row of this.cluster.registerRowsAfter(this.registerVersion)) {
        const wrong = this.checkRegister(row);
        if (wrong !== null) return wrong; // the row's head is not final yet, so the row is checked again
      }
      this.registerVersion = this.cluster.registerVersion;
    }
    for (const id of this.cluster.nodeIds) {
      const { disk } = this.cluster.world.node(id);
      const before = this.seen.get(id);
      if (disk === before) continue;
      this.seen.set(id, disk);
      const wrong = this.checkNode(
        id,
        new DiskSnapshot(disk, id),
        before === undefined || before.files !== disk.files,
      );
      if (wrong !== null) return wrong;
    }
    return this.checkWitnesses();
  }

  /** Records that a disk was wiped or restored: remembers what it held, and allows its log sizes to shrink. */
  diskReplaced(id: NodeId): void {
    const before = this.seen.get(id);
    if (before !== undefined) this.replaced.set(id, before);
    if (before !== undefined)
      this.heldBefore.set(
        id,
        Math.max(
          this.heldBefore.get(id) ?? 0,
          mergeRows.copy(new DiskSnapshot(before, id), this.log).verifiedSize,
        ),
      );
    this.copies.lose(id);
    if (this.cluster.shape.storages.includes(id) && this.cluster.shape.storagequorum === 1)
      this.excuse(id);
    this.seen.delete(id);
    for (const name of [...this.floors.keys()])
      if (name.startsWith(`${id} `)) this.floors.delete(name);
    if (id !== this.cluster.shape.primary) return;
    this.ordered = new Set();
    this.orderedSize = 0;
  }

  /**
   * Forgets receipts for entries that were only on this disk, since storagequorum 1 does not
   * promise that they survive it. Later receipts still count.
   */
  private excuse(id: NodeId): void {
    const others = this.cluster.shape.storages.filter((each) => each !== id);
    for (const text of this.receipts)
      if (!this.everOrdered.has(text) && !others.some((each) => this.copies.heldBy(each).has(text)))
        this.receipts.delete(text);
  }

  /** I6, at the moment a receipt reaches a client. A seed run also checks it after every event. */
  receiptIssued(answer: AddAnswer): string | null {
    for (const hash of hexesOf(answer.hashes)) {
      this.receipts.add(hash);
      const wrong = this.copies.promise(hash);
      if (wrong !== null) return wrong;
    }
    return null;
  }

  /** A receipt whose entry is not in the order, or null. Checked after all faults are healed. */
  receiptMissing(): string | null {
    for (const hash of this.receipts) if (!this.ordered.has(hash)) return hash;
    return null;
  }

  private checkNode(id: NodeId, snap: DiskSnapshot, filesChanged: boolean): string | null {
    const isPrimary = this.cluster.isPrimary(id);
    return (
      (isPrimary ? this.checkOrder(id, snap) : null) ??
      this.checkCopy(id, snap) ??
      (isPrimary && filesChanged ? this.checkFiles(id, snap) : null)
    );
  }

  // ── promotion ────────────────────────────────────────────────────────────────────────────────────────────────────

  /** I3: a node that follows a new primary may drop unsigned entries, but none that it helped to sign. */
  private followed(id: NodeId, before: DiskImage, epoch: number): void {
    const { world } = this.cluster;
    const snap = new DiskSnapshot(before, id);
    const copy = mergeRows.copy(snap, this.log);
    const heldSize = copy.orderSize > 0 ? copy.verifiedSize : readEdge(snap, this.log).size;
    const signedSize = Math.max(...[...this.finalBy].map(([by, size]) => (by <= epoch ? size : 0)));
    const { size } = readEdge(new DiskSnapshot(world.diskOf(id), id), this.log);
    this.floors.delete(`${id} verified`);
    if (size >= Math.min(heldSize, signedSize)) return;
    const invariant = `I3 ${id} keeps ${size} of its ${heldSize} entries, and ${signedSize} are signed`;
    world.violations.push({ invariant, at: world.eventCount });
  }

  /** I8: a new primary comes from the epoch before, and has every signed entry. */
  private checkTerm({ epoch, primary, head }: RegisterRow): string | null {
    if (epoch === this.registerEpoch || this.cluster.shape.isPromotable !== true) return null;
    this.registerEpoch = epoch;
    const own = this.cluster.epochOf(primary as NodeId);
    if (own !== epoch - 1) return `I8 ${primary} of epoch ${own} was promoted to epoch ${epoch}`;
    if (head === null || this.canProduce(primary as NodeId, head)) return null;
    return `I8 ${primary} was promoted without the ${head.size} signed entries`;
  }

  // ── a copy: secondaries and frontends ────────────────────────────────────────────────────────────────────────────

  private checkCopy(id: NodeId, snap: DiskSnapshot): string | null {
    const sizes = mergeRows.copy(snap, this.log);
    if (!(sizes.verifiedSize <= sizes.storedSize && sizes.storedSize <= sizes.orderSize))
      return `I4 ${id}: verified ${sizes.verifiedSize}, stored ${sizes.storedSize}, order ${sizes.orderSize}`;
    const published = mergeRows.published(snap, this.log);
    const cosigned = mergeRows.cosigned(snap, this.log);
    return (
      this.grows(id, "verified", sizes.verifiedSize) ??
      this.grows(id, "published", published?.size ?? 0) ??
      this.grows(id, "cosigned", cosigned?.size ?? 0) ??
      this.oneRoot(sizes.verifiedSize, sizes.verifiedRoot, `${id} verified`, false) ??
      this.wasFinal(published, `${id} published`) ??
      this.wasFinal(cosigned, `${id} cosigned`) ??
      this.wasWitnessed(id, published)
    );
  }

  /** I10: a published head satisfies the witness policy. */
  private wasWitnessed(id: NodeId, head: TreeHead | null): string | null {
    const { witnesses } = this.cluster;
    if (witnesses === null || head === null) return null;
    const note = toHex(head.note);
    const wrong = this.witnessed.has(note) ? null : witnesses.objectionTo(head);
    this.witnessed.add(note);
    return wrong === null ? null : `I10 ${id} published ${head.size}: ${wrong}`;
  }

  /** I10: a witness that saw a head which is not final would refuse the true one for ever. */
  private checkWitnesses(): string | null {
    const { witnesses, world } = this.cluster;
    for (const id of witnesses?.ids ?? []) {
      const { disk } = world.node(id);
      if (disk === this.seen.get(id)) continue;
      this.seen.set(id, disk);
      const tree = lastCosignedTree(new DiskSnapshot(disk, id));
      const wrong = tree.size === 0 ? null : this.wasFinal(tree, `${id} cosigned`);
      if (wrong !== null) return wrong;
    }
    return null;
  }

  /** I3: a size never shrinks. */
  private grows(id: NodeId, what: string, size: number): string | null {
    const name = `${id} ${what}`;
    const floor = this.floors.get(name) ?? 0;
    if (size < floor) return `I3 ${name} ${size} after ${floor}`;
    this.floors.set(name, size);
    return null;
  }

  /**
   * I2: each size has one root. A root that was only verified may belong to a branch that was never
   * signed, so only signed roots are recorded and compared.
   */
  private oneRoot(size: number, root: Hash, by: string, signed: boolean): string | null {
    if (size === 0) return null;
    const text = toHex(root);
    const known = this.roots.get(size);
    if (known !== undefined && known.root !== text && signed)
      return `I2 size ${size}: ${by} with root ${text.slice(0, 12)}, ${known.by} with ${known.root.slice(0, 12)}`;
    if (known === undefined && signed) this.roots.set(size, { root: text, by });
    return null;
  }

  /** I4: no node publishes or cosigns a head that the register has not accepted. */
  private wasFinal(head: Pick<TreeHead, "size" | "root"> | null, by: string): string | null {
    if (head === null) return null;
    const wrong = this.oneRoot(head.size, head.root, by, true);
    if (wrong !== null) return wrong;
    return this.final.get(head.size) === toHex(head.root)
      ? null
      : `I4 ${by} ${head.size}, which is not final`;
  }

  // ── the primary ──────────────────────────────────────────────────────────────────────────────────────────────────

  /** I5: the primary's order has no hash twice. Also, it never shrinks (I3), and its tiles match its root (I4). */
  private checkOrder(id: NodeId, snap: DiskSnapshot): string | null {
    if (this.orderedEpoch !== this.cluster.epochOf(id)) {
      this.orderedEpoch = this.cluster.epochOf(id);
      this.ordered = new Set();
      this.orderedSize = 0;
    }
    const edge = readEdge(snap, this.log);
    if (edge.size < this.orderedSize) return `I3 order ${edge.size} after ${this.orderedSize}`;
    if (edge.size === this.orderedSize) return null;
    const reader = new LogReader(snap, this.log);
    const hashes = reader.orderHashes(this.orderedSize, edge.size);
    for (let at = 0; at < hashes.length; at += 32) {
      const text = toHex(hashes.slice(at, at + 32));
      if (this.ordered.has(text))
        return `I5 entry ${this.orderedSize + at / 32} is a second ${text.slice(0, 12)}`;
      this.ordered.add(text);
      this.everOrdered.add(text);
    }
    this.orderedSize = edge.size;
    if (!equalBytes(reader.rootAt(edge.size), edgeRoot(edge)))
      return `I4 order ${edge.size}: tiles and edge disagree`;
    return null;
  }

  /**
   * I5: the primary's cursors pass only entries that are in the order, or held for a retry. Only seed
   * runs check it, since an operator may give a held entry up.
   */
  checkCursors(): string | null {
    const { world, shape, service } = this.cluster;
    const disk = world.diskOf(shape.primary);
    if (disk.dbs.log === this.cursorsSeen || !this.cluster.isPrimary(shape.primary)) return null;
    this.cursorsSeen = disk.dbs.log;
    for (const id of shape.storages) {
      const cursor = readCursor(new DiskSnapshot(disk, shape.primary), this.log, id);
      const isOfThisStart = cursor !== null && cursor.born === this.cluster.bootOf(id);
      if (!isOfThisStart || world.running(id, service) === null) continue;
      const snap = new DiskSnapshot(world.diskOf(id), id);
      const { settledSeq } = readCounters(snap, { log: this.log, boot: null });
      const passed = receiptHashes(snap, this.log, Math.min(settledSeq, cursor.seq), cursor.seq);
      const held = hexesOf(cursor.held.hashes);
      const skipped = hexesOf(passed).find(
        (hash) => !this.ordered.has(hash) && !held.includes(hash),
      );
      if (skipped !== undefined)
        return `I5 the cursor of ${id} has skipped ${skipped.slice(0, 12)}`;
    }
    return null;
  }

  /** I1, I2, I3 and I8 at the moment a head becomes final. */
  private checkRegister(row: RegisterRow): string | null {
    const { head } = row;
    if (head === null || this.final.get(head.size) === toHex(head.root)) return this.checkTerm(row);
    if (head.epoch !== row.epoch)
      return `I8 epoch ${head.epoch} signed ${head.size} in epoch ${row.epoch}`;
    const id = row.primary as NodeId;
    const wrong = this.oneRoot(head.size, head.root, `${id} signed`, true);
    if (wrong !== null) return wrong;
    if (head.size < this.finalMax) return `I3 signed ${head.size} after ${this.finalMax}`;
    const last = this.final.get(this.finalMax);
    const order = this.signedOrder(id, head);
    if (this.finalMax > 0 && (order === null || toHex(order.rootAt(this.finalMax)) !== last))
      return `I2 signed ${head.size} does not extend ${this.finalMax}`;
    const [secondaries, backupquorum] = this.cluster.quorumEver("secondaries", "backupquorum");
    const able = secondaries.filter((each) => each !== id && this.canProduce(each, head));
    if (able.length < backupquorum)
      return `I1 signed ${head.size}: only ${able.join(", ") || "nobody"} can produce it, backupquorum is ${backupquorum}`;
    if (order !== null) this.copies.sign(order.orderHashes(Math.max(0, this.finalMax), head.size));
    this.final.set(head.size, toHex(head.root));
    this.finalMax = head.size;
    this.finalBy.set(head.epoch, head.size);
    return null;
  }

  /** The order that a head was signed from, or null. The signer's disk may have been replaced since. */
  private signedOrder(id: NodeId, head: TreeHead): LogReader | null {
    for (const disk of [this.cluster.world.diskOf(id), this.replaced.get(id)]) {
      const snap = disk === undefined ? null : new DiskSnapshot(disk, id);
      if (snap === null || readEdge(snap, this.log).size < head.size) continue;
      const reader = new LogReader(snap, this.log);
      if (equalBytes(reader.rootAt(head.size), head.root)) return reader;
    }
    return null;
  }

  /** Whether the node can recompute the head from its stored entries alone. */
  private canProduce(id: NodeId, head: TreeHead): boolean {
    if (head.size === 0 || (this.heldBefore.get(id) ?? 0) >= head.size) return true;
    const snap = new DiskSnapshot(this.cluster.world.node(id).disk, id);
    if (mergeRows.copy(snap, this.log).storedSize < head.size) return false;
    const reader = new LogReader(snap, this.log);
    const parts: Uint8Array[] = [];
    for (let at = 0; at < head.size;) {
      const read = reader.entries(at, head.size, 1_024 * 1_024);
      parts.push(leafHashes(read.bundle));
      at = read.to;
    }
    const all = new Uint8Array(head.size * 32);
    let at = 0;
    for (const part of parts) {
      all.set(part, at);
      at += part.length;
    }
    return equalBytes(merkleRoot(all), head.root);
  }

  private checkFiles(id: NodeId, snap: DiskSnapshot): string | null {
    const config = this.cluster.config(id);
    const edge = readEdge(snap, this.log);
    const current = readCurrentSize(snap, config);
    if (current.kind === "ok" && current.value.size > edge.size && !this.doubtful)
      return `I4 currentsize ${current.value.size}, the order ends at ${edge.size}`;
    const sth = readSth(snap, config);
    if (sth.kind === "ok" && this.final.get(sth.value.size) !== toHex(sth.value.root))
      return `I4 sth ${sth.value.size}, which is not final`;
    const latch = readLatch(snap, config);
    if (latch.kind === "ok" && !this.doubtful)
      return `LATCH without a fault: ${latch.value.code}: ${latch.value.detail}`;
    const reader = new LogReader(snap, this.log);
    for (const secondary of this.cluster.shape.secondaries) {
      const position = readPosition(snap, config, secondary);
      if (position.kind !== "ok" || position.value.size > edge.size) continue;
      const { size, root } = position.value;
      if (!equalBytes(reader.rootAt(size), root)) {
        if (!this.doubtful) return `I7 position.${secondary} ${size}: its root is not the order's`;
        continue;
      }
      const verified = mergeRows.copy(
        new DiskSnapshot(this.cluster.world.node(secondary).disk, secondary),
        this.log,
      ).verifiedSize;
      if (Math.max(verified, this.heldBefore.get(secondary) ?? 0) < size)
        return `I7 position.${secondary} ${size}, it verified ${verified}`;
    }
    return null;
  }
}
