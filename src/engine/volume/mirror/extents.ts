/**
 * Where a mirror's blocks lie, outside the journal (docs/design/volume-layout.md). Each block has
 * a place at its own offset in each of two slots, and the table says which one holds its data. A
 * large write goes to the other one, so it is written once and cannot tear the flushed version.
 * The place that does not hold the block's data is its spare place.
 */

import { sleep } from "../../host/host.ts";
import { Future, type Task, whenAll } from "../../host/task.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { MirrorHost } from "../host.ts";
import type { BlockRange } from "../runs.ts";
import type { BlockTable } from "./block-table.ts";
import type { MirrorBudget } from "./budget.ts";
import { EXTENT_BLOCKS, kindAt, PAGE_BLOCKS, pageNumberOf, takesSpace } from "./table-page.ts";
import type { WriteQueue } from "./write-queue.ts";

export type Placement = { readonly first: number; count: number; slot: number };

/** The slot value of a block without data, for which either slot is free. */
const EITHER = -1;

export const extentOffset = (block: number): number => (block % EXTENT_BLOCKS) * BLOCK_BYTES;

export const extentFile = (folder: string, extent: number, slot: number): string =>
  `${folder}/extent.${extent}${slot === 0 ? "" : `.${slot}`}`;

export class Extents {
  /** The 1 MiB page whose blocks a checkpoint is writing. Direct writes to it go through the journal meanwhile. */
  busyPage: number | null = null;
  /** The page whose unused slots are being freed. Nothing is written to its extent files until `done`. */
  swept: { readonly page: number; readonly done: Future<void> } | null = null;
  /** Files that the next checkpoint must sync. */
  readonly unsynced = new Set<string>();
  private readonly host: MirrorHost;
  private readonly folder: string;
  private readonly table: BlockTable;
  private readonly names = new Map<number, string>(); // caches the results of `fileOf`

  constructor(host: MirrorHost, folder: string, table: BlockTable) {
    this.host = host;
    this.folder = folder;
    this.table = table;
  }

  fileOf(block: number, slot: number): string {
    const extent = Math.floor(block / EXTENT_BLOCKS);
    let name = this.names.get(2 * extent + slot);
    if (name === undefined) {
      name = extentFile(this.folder, extent, slot);
      this.names.set(2 * extent + slot, name);
    }
    return name;
  }

  /**
   * Picks the free slots for a direct write, or returns null. A block's other slot is free once its
   * last change is durable, which it is below the journal offset `synced`. A range that is split among
   * the slots in short pieces gets none: it goes to the journal, and a checkpoint joins it again.
   */
  freePlaces({ first, count }: BlockRange, synced: number): Placement[] | null {
    const places: Placement[] = [];
    let last: Placement | undefined;
    for (let block = first; block < first + count;) {
      const { words, slots, journalAt } = this.table.pageOf(block);
      if (pageNumberOf(block) === this.busyPage) return null;
      if (pageNumberOf(block) === this.swept?.page) return null;
      if (block % EXTENT_BLOCKS === 0) last = undefined;
      for (
        let index = block & 255;
        index < PAGE_BLOCKS && block < first + count;
        index++, block++
      ) {
        const changedAt = journalAt?.[index] ?? 0;
        if (changedAt >= synced) return null;
        const isEmpty = changedAt === 0 && !takesSpace(kindAt(words, index));
        const slot = isEmpty ? EITHER : (slots[index] as number) ^ 1;
        if (last?.slot === EITHER) last.slot = slot;
        if (last === undefined || (slot !== EITHER && slot !== last.slot)) {
          last = { first: block, count: 0, slot };
          places.push(last);
        }
        last.count++;
      }
    }
    for (const place of places) place.slot = Math.max(0, place.slot);
    const bytesMin = this.host.limits.directBytesMin;
    return places.every((place) => place.count * BLOCK_BYTES >= bytesMin) ? places : null;
  }

  /** Frees the blocks' unused slots, page by page, while `isWanted` returns true. */
  *sweep(
    { budget, writes }: { readonly budget: MirrorBudget; readonly writes: WriteQueue },
    synced: () => number,
    isWanted: () => boolean,
  ): Task {
    const { table, host } = this;
    for (const number of [...table.spare]) {
      const first = number * PAGE_BLOCKS;
      yield* table.prefetch({ first, count: 1 });
      if (!isWanted()) return;
      const { slots, journalAt } = table.pageOf(first);
      // Until a block's change is durable, its other slot holds the flushed version and must stay.
      if (number === this.busyPage || journalAt?.some((offset) => offset >= synced())) continue;
      const done = new Future<void>();
      const punches: Future<boolean>[] = [];
      const files = new Set<string>();
      this.swept = { page: number, done };
      for (let from = 0, to = 1; from < PAGE_BLOCKS; from = to++) {
        while (to < PAGE_BLOCKS && slots[to] === slots[from]) to++;
        const file = this.fileOf(first, (slots[from] as number) ^ 1);
        const bytes = (to - from) * BLOCK_BYTES;
        punches.push(writes.track(host.files.punch(file, extentOffset(first + from), bytes)));
        files.add(file);
      }
      yield* whenAll(punches);
      if (!punches.every((each) => each.result())) budget.canPunch = false;
      for (const file of files) this.unsynced.add(file);
      table.dropSpare(number);
      this.swept = null;
      done.resolve();
      yield* sleep(host, 0, "sweep");
    }
  }
}
