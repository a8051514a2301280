/**
 * Removes the tables and files of the extents that deleted snapshots have left empty
 * (docs/design/snapshots.md). The stamps of their trims are lost with them, so a mirror does this only
 * while no other needs them, and a resync makes up for them on a mirror that comes back from a copy.
 */
import type { Task } from "../../host/task.ts";
import { AREA_BLOCKS } from "../../wire/volume-layers.ts";
import { HOLE, type VolumeMap } from "../../wire/volume-messages.ts";
import { deadStampOfArea } from "../layers/tree.ts";
import { compareStamps, type Stamp } from "../stamp.ts";
import type { ExtentRow } from "./block-table.ts";
import { appliedStampOf } from "./state-file.ts";
import type { BlockStore } from "./store.ts";
import { EXTENT_BLOCKS, kindAt, PAGE_BLOCKS } from "./table-page.ts";

const EXTENT_FILE = /^(?:table|extent)\.(\d+)(?:\.1)?$/;

export class DeadExtents {
  /** Whether a checkpoint would find an extent to drop. */
  isDue = false;
  private readonly store: BlockStore;
  /** The volume's map. An old one is safe: a block that is dead by any committed map stays dead. */
  private map: VolumeMap | null = null;
  /** For each extent found to hold data, its newest transaction then. It is not rescanned until that changes. */
  private readonly occupied = new Map<number, Stamp>();
  /** Whether files of dropped extents may remain, as after a crash between dropping and deleting them. */
  private mayHaveStrayFiles = true;

  constructor(store: BlockStore) {
    this.store = store;
  }

  learn(map: VolumeMap): void {
    this.map = map;
    this.isDue = this.find().length > 0;
  }

  /** Takes the dead extents out of the table. A checkpoint must have stored their pages. */
  *drop(): Task {
    const { table } = this.store;
    for (const extent of this.find()) {
      const { number, top } = extent;
      if (!(yield* this.hasOnlyHoles(number))) this.occupied.set(number, top);
      else if (
        extent.top === top &&
        this.isDead(extent) &&
        table.forget(number, appliedStampOf(this.store.position))
      )
        this.mayHaveStrayFiles = true;
    }
    this.isDue = false;
  }

  /** Removes the files of dropped extents, which the state on disk must no longer list. */
  removeFiles(): void {
    const { host, table, folder } = this.store;
    if (!this.mayHaveStrayFiles || this.map?.tree === undefined) return;
    this.mayHaveStrayFiles = false;
    for (const name of host.files.list(folder)) {
      const [, number] = EXTENT_FILE.exec(name) ?? [];
      if (number !== undefined && !table.extents.has(Number(number)))
        host.files.remove(`${folder}/${name}`);
    }
  }

  private find(): ExtentRow[] {
    if (this.map?.tree === undefined) return [];
    return [...this.store.table.extents.values()].filter(
      (extent) => this.occupied.get(extent.number) !== extent.top && this.isDead(extent),
    );
  }

  private isDead({ number, top }: ExtentRow): boolean {
    const { map } = this;
    const { position } = this.store;
    const area = Math.floor((number * EXTENT_BLOCKS) / AREA_BLOCKS);
    // A read that goes by an older tree may still need the holes of an area that was just freed.
    if (map?.tree === undefined || map.tree.freed.includes(area)) return false;
    const fitsMap =
      position.isJoined &&
      position.session === map.session &&
      compareStamps(appliedStampOf(position), map.flushed) >= 0;
    if (!fitsMap || !map.mirrors.every(({ isClean }) => isClean)) return false;
    return compareStamps(top, deadStampOfArea(map, area)) <= 0;
  }

  private *hasOnlyHoles(extent: number): Task<boolean> {
    const { table } = this.store;
    const end = (extent + 1) * EXTENT_BLOCKS;
    let first = table.nextTouched(extent * EXTENT_BLOCKS, end);
    for (; first < end; first = table.nextTouched(first + PAGE_BLOCKS, end)) {
      yield* table.prefetch({ first, count: 1 });
      const { words } = table.pageOf(first);
      for (let index = 0; index < PAGE_BLOCKS; index++)
        if (kindAt(words, index) !== HOLE) return false;
    }
    return true;
  }
}
