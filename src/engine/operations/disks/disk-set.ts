/**
 * The disks on which a node keeps chunks and mirrors (docs/design/disks.md): its own `chunks/` and
 * `volumes/`, and those of `[data] dirs`. It decides which ones the worker threads use, and which ones
 * the node remembers. Its driver passes on the config, and has each disk checked every second.
 */
import { isAbsolute, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { DiskOverview } from "../../health/overview.ts";
import {
  DATA_FOLDERS,
  type DataConfig,
  type DataDisk,
  type DataFolder,
  DISK_SLOTS,
} from "../../host/disks.ts";
import { waitAtMost } from "../../host/host.ts";
import { Future, spawn, type Task, whenAll } from "../../host/task.ts";
import type { Space } from "../../store/os/file-system.ts";
import { joinTasks } from "../tasks.ts";
import { type DiskDeps, NodeDisk } from "./data-disk.ts";
import type { DiskLocation, KnownDisk } from "./observation.ts";
import type { DiskUsePeriod } from "./phase.ts";

export const CHECK_DISKS_MS = 1_000;
/** A start, and an operator's request, wait this long for a disk to answer. */
const ANSWER_MS = 10_000;
/** The most abandoned disks that the node remembers, in case they return. */
const GIVEN_UP_MAX = 8;

export type DiskInUse = Omit<DataDisk, "files" | "fail"> &
  DiskUsePeriod &
  Pick<NodeDisk, "place" | "seenId">;

const ownPlace = (nodeDir: string, folder: DataFolder): DiskLocation => ({
  dir: join(nodeDir, folder),
  base: nodeDir,
  folders: [folder],
  isOwn: true,
});
const dataPlace = (dir: string): DiskLocation => ({
  dir,
  base: dir,
  folders: DATA_FOLDERS,
  isOwn: false,
});

export class DiskSet {
  /** Counts changes to the disks that hold chunks, for `S3Deps.diskChanges`. */
  chunkChanges = 0;
  readonly deps: DiskDeps;
  private readonly listeners: (() => void)[] = [];
  private disks: readonly NodeDisk[] = [];
  /** The state that was last sent to the workers and written to `disks.json`. */
  private readonly reported = { chunks: "", volumes: "", known: "" };
  private saving = new Future<void>().resolve();
  private dirs: readonly string[] = []; // `[data] dirs`
  private lastKey = 0;
  private isStopped = false;

  constructor(deps: DiskDeps) {
    this.deps = deps;
  }

  /** Loads the disks, and waits until each has been checked or timed out. `known` comes from `disks.json`. */
  *load(known: readonly KnownDisk[], data: DataConfig): Task {
    const { nodeDir } = this.deps;
    const knownAs = (dir: string): KnownDisk | null =>
      known.find((each) => each.dir === dir) ?? null;
    this.reported.known = JSON.stringify(known);
    for (const folder of DATA_FOLDERS) this.add(ownPlace(nodeDir, folder), knownAs(folder));
    for (const each of known) if (isAbsolute(each.dir)) this.add(dataPlace(each.dir), each);
    this.list(data);
    // A new directory comes last, since it may be a second path to one of the others.
    const added = this.shown().filter(({ place, known }) => !place.isOwn && known === null);
    const others = this.shown().filter((disk) => !added.includes(disk));
    for (const disks of [others, added])
      yield* waitAtMost(this.deps, ANSWER_MS, whenAll(disks.map((disk) => disk.check())));
    yield* this.review();
  }

  /** Stops all notifications and saves. The future completes when the last save has. */
  stop(): Future<void> {
    this.isStopped = true;
    return this.saving;
  }

  /** Applies the configured disk list. A disk that was removed from it is emptied, or abandoned if it is lost. */
  list({ dirs, useOwnDir }: DataConfig): void {
    this.dirs = dirs;
    for (const dir of dirs)
      if (!this.disks.some(({ place }) => place.dir === dir)) this.add(dataPlace(dir), null);
    for (const disk of this.disks) {
      const isListed = disk.place.isOwn ? useOwnDir : dirs.includes(disk.place.dir);
      disk.apply({ kind: isListed ? "listed" : "unlisted" });
    }
  }

  /** Checks all disks. An unresponsive disk does not delay the others. */
  *check(): Task {
    for (const disk of this.disks) disk.leaveIfStalled();
    const checks = this.disks.flatMap((disk) => (disk.isChecking ? [] : disk.check()));
    yield* joinTasks([new Future<void>().resolve(), ...checks].map((end) => this.reviewAfter(end)));
  }

  /** Calls back whenever `inUse` has changed. */
  listen(changed: () => void): void {
    this.listeners.push(changed);
  }

  inUse(folder: DataFolder): DiskInUse[] {
    return this.disks.flatMap(({ place, use, slot, observed, isListed, takesNew, seenId }) => {
      if (use === null || observed === null || !place.folders.includes(folder)) return [];
      const where = { place, name: place.dir, slot, device: observed.device };
      return { ...use, ...where, seenId, isEmptying: !isListed, takesNew };
    });
  }

  /** Records the failure of a disk that a worker has already stopped using. */
  failed(key: number, reason: string): void {
    this.disks.find(({ use }) => use?.key === key)?.fail(reason);
    this.review();
  }

  /** The space of each file system that takes new data in this folder. */
  spacesOf(folder: DataFolder): Space[] {
    const spaces = new Map<number, Space>();
    for (const { place, observed, takesNew } of this.disks)
      if (takesNew && observed !== null && place.folders.includes(folder))
        spaces.set(observed.device, observed.space);
    return [...spaces.values()];
  }

  /** Puts a failed or unmarked disk into use, at an operator's request. Throws NOT_FOUND or NOT_ALLOWED. */
  *accept(dir: string): Task<DiskOverview> {
    const { nodeDir } = this.deps;
    const { node } = this.deps.names;
    const disks = this.shown().filter(({ phase }) => phase.name !== "emptied");
    const disk = disks.find(({ place }) => place.dir === resolve(nodeDir, dir));
    if (disk === undefined)
      throw new EngineError(
        "NOT_FOUND",
        `${node} has no disk ${dir}; its disks are ${disks.map(({ place }) => place.dir).join(", ")}`,
      );
    // A disk that was swapped a moment ago must leave before its successor can enter.
    if (disk.use !== null && (yield* waitAtMost(this.deps, ANSWER_MS, disk.check())))
      yield* this.review();
    yield* waitAtMost(this.deps, ANSWER_MS, spawn(disk.accept()));
    yield* this.review();
    const shown = this.overviewOf(disk);
    if (disk.use !== null) return shown;
    throw new EngineError("NOT_ALLOWED", `${node} cannot use ${shown.dir}: ${shown.reason}`);
  }

  /**
   * Each disk's status, or none if the node keeps everything on the disk of its directory. The node's
   * own folders come first, then `[data] dirs` in their order, by which a capture numbers them.
   */
  status(): DiskOverview[] {
    const rankOf = ({ place }: NodeDisk): number => {
      if (place.isOwn) return -1;
      return this.dirs.includes(place.dir) ? this.dirs.indexOf(place.dir) : this.dirs.length;
    };
    const disks = this.shown().toSorted((a, b) => rankOf(a) - rankOf(b));
    return this.isPlain ? [] : disks.map((disk) => this.overviewOf(disk));
  }

  /** Whether the node has only its own folders, on the disk of its directory, and they work. */
  get isPlain(): boolean {
    return this.shown().every(({ isSeparate, trouble }) => !isSeparate && trouble === null);
  }

  private shown(): NodeDisk[] {
    return this.disks.filter(({ isGivenUp }) => !isGivenUp);
  }

  private overviewOf(disk: NodeDisk): DiskOverview {
    const { place, observed, use, isSeparate } = disk;
    const {
      freeBytes = null,
      totalBytes = null,
      freeInodes,
      totalInodes,
    } = (use !== null && observed?.space) || {};
    const sharer = this.disks
      .slice(0, this.disks.indexOf(disk))
      .find((other) => other.use !== null && other.observed?.device === observed?.device);
    const shared = observed?.isMounted === false ? this.deps.nodeDir : (sharer?.place.dir ?? null);
    const sharesWith = use === null || place.isOwn ? null : shared;
    return {
      dir: place.dir,
      ...disk.status,
      isSeparate,
      freeBytes,
      totalBytes,
      freeInodes,
      totalInodes,
      sharesWith,
      sameAs: disk.trouble?.sameAs,
      isStranded: disk.phase.name === "stranded" && !place.isOwn,
    };
  }

  private add(place: DiskLocation, known: KnownDisk | null): void {
    let slot = place.isOwn ? 0 : 1;
    while (slot > 0 && slot < DISK_SLOTS - 1 && this.disks.some((disk) => disk.slot === slot))
      slot++;
    const twinOf = (disk: NodeDisk) => this.disks.find((other) => comesBefore(other, disk));
    const owner = { deps: this.deps, twinOf, newKey: () => ++this.lastKey };
    this.disks = [...this.disks, new NodeDisk(owner, place, slot, known)];
  }

  private *reviewAfter(check: Future<void>): Task {
    yield* check;
    yield* this.review();
  }

  /** Notifies the workers of changes, and completes once they are saved in `disks.json`. */
  private review(): Future<void> {
    const { reported } = this;
    if (this.isStopped) return this.saving;
    for (const disk of this.disks) this.log(disk);
    this.forget();
    const [chunks = "", volumes = ""] = DATA_FOLDERS.map((each) =>
      JSON.stringify(this.inUse(each)),
    );
    const isFirst = reported.chunks === "";
    const hasChanged = chunks !== reported.chunks || volumes !== reported.volumes;
    if (!isFirst && chunks !== reported.chunks) this.chunkChanges++;
    Object.assign(reported, { chunks, volumes });
    if (hasChanged) for (const changed of this.listeners) changed();
    const known = this.disks.flatMap((disk) => disk.record ?? []);
    if (JSON.stringify(known) === reported.known) return this.saving;
    reported.known = JSON.stringify(known);
    this.saving = spawn(this.saveAfter(this.saving, known));
    return this.saving;
  }

  private *saveAfter(earlier: Future<void>, known: readonly KnownDisk[]): Task {
    try {
      yield* earlier;
      yield* this.deps.saveKnown(known);
    } catch (error) {
      this.reported.known = ""; // the next check tries again
      this.deps.events.warn("list of disks not saved", { reason: (error as Error).message });
    }
  }

  private forget(): void {
    const idsInUse = this.disks.flatMap(({ use, seenId }) => (use === null ? [] : (seenId ?? [])));
    for (const disk of this.disks)
      if (disk.known !== null && idsInUse.includes(disk.known.id)) disk.apply({ kind: "moved" });
    const oldest = this.disks.filter(({ isGivenUp }) => isGivenUp).slice(0, -GIVEN_UP_MAX);
    this.disks = this.disks.filter((disk) => !disk.isOver && !oldest.includes(disk));
  }

  private log(disk: NodeDisk): void {
    const { dir, reason, sharesWith, ...overview } = this.overviewOf(disk);
    const state = disk.isGivenUp ? "given up" : overview.state;
    const isQuiet = !disk.isSeparate || (disk.isChecking && disk.logged === null);
    if (isQuiet || disk.logged === state) return;
    disk.logged = state;
    const isFine = ["ok", "emptying", "empty", "given up"].includes(state);
    const fields = { dir, detail: reason ?? undefined };
    this.deps.events[isFine ? "info" : "error"](`data disk ${state}`, fields);
    if (state === "ok" && sharesWith !== null)
      this.deps.events.warn("data disk has no file system of its own", { dir, sharesWith });
  }
}

/**
 * Whether `other` takes precedence over `disk` when both have the same marker or folder. A disk in use
 * wins, then the node's own folder, then the directory that had the marker before.
 */
const comesBefore = (other: NodeDisk, disk: NodeDisk): boolean => {
  if (other === disk) return false;
  if (disk.observed?.folderIds.some((id) => other.observed?.folderIds.includes(id)) === true) {
    // A symlink can also make two disks that are in use point to the same place.
    if (other.use !== null) return disk.use === null || other.slot < disk.slot;
    if (other.place.isOwn) return disk.use === null;
  }
  // A symlink to a known disk must not cause its bare mount point to be adopted as a new disk.
  const isAlias = disk.known === null && disk.observed?.realDir === other.observed?.realDir;
  if (isAlias && other.known !== null && !other.isGivenUp) return true;
  const id = disk.seenId;
  if (id === null || disk.use !== null) return false;
  const hadIt = other.known?.id === id && disk.known?.id !== id;
  if (other.observed === null) return hadIt && other.isChecking;
  return other.seenId === id && (other.use !== null || hadIt);
};
