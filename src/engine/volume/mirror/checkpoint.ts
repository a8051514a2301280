/**
 * The checkpoint of a mirror: stores the changed table pages, and moves the data that is in the
 * journal to the extent files, while writes go on. No extent byte is overwritten before a durable
 * journal record holds its new content, so a crash at any point is repaired by replay.
 */
import { invariant } from "../../base/invariant.ts";
import { Future, type Task, until, whenAll } from "../../host/task.ts";
import { BLOCK_BYTES, DATA, ZERO } from "../../wire/volume-messages.ts";
import type { BlockRange } from "../runs.ts";
import type { DirtyPage } from "./block-table.ts";
import type { DeadExtents } from "./dead-extents.ts";
import { extentOffset } from "./extents.ts";
import type { BlockStore } from "./store.ts";
import { hasBit, kindAt, PAGE_BLOCKS } from "./table-page.ts";

/** The cost, in blocks, of storing a table page or of freeing or allocating a range. It paces the syncs. */
const CALL_COST = 8;
/** The extents are synced after this many blocks (32 MiB), so that the kernel never throttles the writes. */
const SYNC_BLOCKS = 8_192;

export class Checkpointer {
  private readonly store: BlockStore;
  private readonly dead: DeadExtents;
  /** The sync that runs while the next blocks are moved. */
  private syncing: Future<void> = new Future<void>().resolve();

  constructor(store: BlockStore, dead: DeadExtents) {
    this.store = store;
    this.dead = dead;
  }

  /** Makes a checkpoint. Returns false if the disk is full, and the journal then stays as it is. */
  *run(): Task<boolean> {
    const { journal, table, extents, writes } = this.store;
    const cut = journal.end;
    const position = { ...this.store.position };
    const trail = this.store.trail.encode();
    if (!(yield* journal.settle())) return false;
    invariant(journal.synced >= cut, "a checkpoint moves only durable records");
    const buffer = new Uint8Array(PAGE_BLOCKS * BLOCK_BYTES);
    let isWhole = true;
    let moved = 0;
    for (const [number, page] of [...table.dirty].sort(([a], [b]) => a - b)) {
      while (extents.swept?.page === number) yield* extents.swept.done;
      extents.busyPage = number;
      const blocks = yield* this.movePage(number, page, cut, buffer);
      extents.busyPage = null;
      // On a full disk go on: a later page may free space.
      if (blocks < 0 || !(yield* table.store(number, page, cut, writes))) isWhole = false;
      else extents.unsynced.add(table.fileOf(number));
      moved += Math.max(0, blocks) + CALL_COST;
      if (moved < SYNC_BLOCKS) continue;
      moved = 0;
      yield* this.startSync();
    }
    if (!isWhole) return false;
    yield* this.dead.drop();
    const spare = [...table.spare];
    yield* this.startSync();
    yield* this.syncing;
    // Blocks rewritten since the checkpoint began were skipped, so their newer records must be durable.
    yield* until((done) => journal.sync(done));
    const change = { replayFrom: cut, position, trail, extents: [...table.extents.values()] };
    if (!(yield* this.store.changeState(table.hasSlots ? { ...change, spare } : change)))
      return false;
    journal.release(cut);
    this.dead.removeFiles();
    return true;
  }

  /** Copies a page's blocks journaled before `cut` to the extent files. Returns the cost, or -1 on a full disk. */
  private *movePage(
    number: number,
    page: DirtyPage,
    cut: number,
    buffer: Uint8Array,
  ): Task<number> {
    const { host, table, extents, writes, budget } = this.store;
    const { words, slots } = page;
    const isDue = (index: number): boolean => {
      const offset = page.journalAt[index] as number;
      const isPlaced = kindAt(words, index) === DATA && !hasBit(page.journaled, index);
      return offset !== 0 && offset < cut && !isPlaced;
    };
    const moves: { range: BlockRange; slot: number; written: Future<boolean> }[] = [];
    let moved = 0;
    for (let from = 0, to = 1; from < PAGE_BLOCKS; from = to++) {
      if (!isDue(from)) continue;
      const kind = kindAt(words, from);
      const slot = slots[from] as number;
      // Data from both slots goes to the first block's slot, which defragments the range.
      const belongs = (index: number): boolean =>
        isDue(index) && kindAt(words, index) === kind && (kind === DATA || slots[index] === slot);
      while (to < PAGE_BLOCKS && belongs(to)) to++;
      const range = { first: number * PAGE_BLOCKS + from, count: to - from };
      const file = extents.fileOf(range.first, slot);
      const at = extentOffset(range.first);
      const bytes = buffer.subarray(from * BLOCK_BYTES, to * BLOCK_BYTES);
      if (kind === DATA) {
        yield* this.readJournal(page.journalAt.slice(from, to), bytes);
        moves.push({ range, slot, written: writes.attempt(file, at, bytes) });
        extents.unsynced.add(file);
      } else {
        if (kind === ZERO) yield* this.provision(file, at, bytes.length);
        else if (!(yield* writes.track(host.files.punch(file, at, bytes.length))))
          budget.canPunch = false;
        table.placed(page, range, slot, kind === ZERO);
      }
      moved += kind === DATA ? range.count : CALL_COST;
    }
    yield* whenAll(moves.map(({ written }) => written));
    for (const { range, slot, written } of moves)
      if (written.result()) table.placed(page, range, slot, true);
      else moved = -1;
    return moved;
  }

  /** Reads blocks from the journal. After a failed read, the block fails its checksum later. */
  private *readJournal(offsets: Float64Array, into: Uint8Array): Task {
    const { host, journal } = this.store;
    for (let from = 0, to = 1; from < offsets.length; from = to++) {
      const offset = offsets[from] as number;
      while (offsets[to] === offset + (to - from) * BLOCK_BYTES) to++;
      const file = journal.fileOf(offset);
      const at = offset % journal.segmentBytes;
      const bytes = into.subarray(from * BLOCK_BYTES, to * BLOCK_BYTES);
      if (host.files.readCached(file, at, bytes, 0, bytes.length) === null)
        yield* host.files.read(file, at, bytes);
    }
  }

  /** Allocates zeroed blocks. If the space is gone by now, the checkpoint goes on: zeros need none. */
  private *provision(file: string, at: number, bytes: number): Task {
    const { host, writes, extents } = this.store;
    if (host.files.space().freeBytes - bytes < host.limits.reserveBytes) return;
    if (yield* writes.track(host.files.provision(file, at, bytes))) extents.unsynced.add(file);
  }

  private *startSync(): Task {
    const { host, extents } = this.store;
    yield* this.syncing;
    if (extents.unsynced.size > 0) this.syncing = host.files.syncAll([...extents.unsynced]);
    extents.unsynced.clear();
  }
}
