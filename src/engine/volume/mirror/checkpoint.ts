/**
 * The checkpoint of a mirror: moves the newest version of each block from the journal to the
 * extent files while writes go on. No extent byte is overwritten before a durable journal record
 * holds its new content, so a crash at any point is repaired by replay.
 */

import { sleep } from "../../host/host.ts";
import { Future, type Task, until } from "../../host/task.ts";
import { BLOCK_BYTES, DATA, ZERO } from "../../wire/volume-messages.ts";
import { type DirtyPage, kindAt, PAGE_BLOCKS } from "./block-table.ts";
import { writeState } from "./state-file.ts";
import { type BlockStore, extentOffset } from "./store.ts";

/** Other work gets its turn after this many blocks (1 MiB). */
const TURN_BLOCKS = 256;
/** Storing a table page, and freeing or provisioning a run, each count as this many blocks. */
const CALL_COST = 8;
/** The extents are synced after this many blocks (32 MiB), so the kernel never has to throttle us. */
const SYNC_BLOCKS = 8_192;

export class Checkpointer {
  private readonly store: BlockStore;
  /** Files with writes of this checkpoint, or of an earlier one that ran out of space. */
  private readonly unsynced = new Set<string>();
  /** The sync that runs while the next blocks are moved. */
  private syncing: Future<void> = new Future<void>().resolve();

  constructor(store: BlockStore) {
    this.store = store;
  }

  /** Returns false if the disk is full. The journal then stays as it is. */
  *run(): Task<boolean> {
    const { host, journal, table, folder, state } = this.store;
    const cut = journal.end;
    const position = { ...this.store.position };
    yield* until((done) => journal.sync(done));
    const buffer = new Uint8Array(PAGE_BLOCKS * BLOCK_BYTES);
    let isWhole = true;
    let [moved, pausedAt, syncedAt] = [0, 0, 0];
    for (const [number, page] of [...table.dirty].sort(([a], [b]) => a - b)) {
      const blocks = this.movePage(number, page, cut, buffer);
      // On a full disk go on: a later page may free space.
      if (blocks < 0 || !table.store(number, page, cut)) isWhole = false;
      else this.unsynced.add(table.fileOf(number));
      moved += Math.max(0, blocks) + CALL_COST;
      if (moved - syncedAt >= SYNC_BLOCKS) {
        syncedAt = moved;
        yield* this.startSync();
      }
      if (moved - pausedAt >= TURN_BLOCKS) {
        pausedAt = moved;
        yield* sleep(host, 0, "checkpoint");
      }
    }
    if (!isWhole) return false;
    yield* this.startSync();
    yield* this.syncing;
    // A block that was written again after the cut was skipped: its newer record must be durable.
    yield* until((done) => journal.sync(done));
    const extents = [...table.extents.values()];
    if (!(yield* writeState(host.files, folder, { ...state, replayFrom: cut, position, extents })))
      return false;
    journal.release(cut);
    return true;
  }

  /** Moves the page's blocks whose records lie before `cut`. Returns the cost, or -1 without space. */
  private movePage(number: number, page: DirtyPage, cut: number, buffer: Uint8Array): number {
    const { host, journal, table } = this.store;
    const { words, journalAt } = page;
    const offsetAt = (index: number): number => journalAt?.[index] ?? 0;
    const isDue = (index: number): boolean => offsetAt(index) !== 0 && offsetAt(index) < cut;
    const file = this.store.extentFile(number * PAGE_BLOCKS);
    let moved = 0;
    for (let from = 0, to = 1; from < PAGE_BLOCKS; from = to++) {
      if (!isDue(from)) continue;
      const kind = kindAt(words, from);
      while (to < PAGE_BLOCKS && isDue(to) && kindAt(words, to) === kind) to++;
      const [at, bytes] = [extentOffset(number * PAGE_BLOCKS + from), (to - from) * BLOCK_BYTES];
      if (kind !== DATA) {
        if (kind === ZERO) this.provision(file, at, bytes);
        else host.files.punch(file, at, bytes);
        moved += CALL_COST;
        table.placed(page, from, to);
        continue;
      }
      for (let index = from, next = from + 1; index < to; index = next++) {
        while (next < to && offsetAt(next) === offsetAt(next - 1) + BLOCK_BYTES) next++;
        // Whatever a failed read leaves in the buffer fails the block's checksum later.
        journal.read(
          offsetAt(index),
          buffer,
          (index - from) * BLOCK_BYTES,
          (next - index) * BLOCK_BYTES,
        );
      }
      this.unsynced.add(file);
      if (!host.files.writeNow(file, at, buffer.subarray(0, bytes))) return -1;
      table.placed(page, from, to);
      moved += to - from;
    }
    return moved;
  }

  /** If other data has taken the space meanwhile, the checkpoint still goes on: zeros need none. */
  private provision(file: string, at: number, bytes: number): void {
    const { files, limits } = this.store.host;
    if (files.space().freeBytes - bytes >= limits.reserveBytes && files.provision(file, at, bytes))
      this.unsynced.add(file);
  }

  private *startSync(): Task {
    yield* this.syncing;
    if (this.unsynced.size > 0) this.syncing = this.store.host.files.syncAll([...this.unsynced]);
    this.unsynced.clear();
  }
}
