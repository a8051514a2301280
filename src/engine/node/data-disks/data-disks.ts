/**
 * The disks on which a node keeps chunks and mirrors (docs/design/disks.md): its own `chunks/` and
 * `volumes/`, and those of `[data] dirs`. It follows the config, checks each disk every second, and
 * tells the lanes which ones to use.
 */
import { isAbsolute, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { DiskOverview } from "../../health/overview.ts";
import { DISK_SLOTS } from "../../host/disks.ts";
import { type Metric, metric } from "../../http/metrics.ts";
import type { Space } from "../../store/os/file-system.ts";
import { CONFIG_FILE, loadSettings, type NodeSettings } from "../config/config.ts";
import { DATA_FOLDERS, type DataConfig, type DataFolder } from "../config/data-config.ts";
import { watchFiles } from "../config/file-watch.ts";
import type { StallWatch } from "../daemon/stall-watch.ts";
import type { EventLog } from "../events/event-log.ts";
import type { DiskUse } from "../host/lane-disks.ts";
import { pause } from "../os/pause.ts";
import { Activity, type Counts } from "../store/activity.ts";
import { type DiskOwner, NodeDisk } from "./data-disk.ts";
import { type KnownDisk, readKnown, writeKnown } from "./marks.ts";
import type { DiskLocation } from "./sight.ts";

const CHECK_MS = 1_000;
/** A start, and an operator's request, wait this long for a disk to answer. */
const ANSWER_MS = 10_000;
/** The node looks for the return of this many disks that were given up, and forgets older ones. */
const GIVEN_UP_MAX = 8;

type Node = Pick<NodeSettings, "dir" | "clusterId"> & {
  readonly self: { readonly name: string };
};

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

/** What `StallWatch` calls it. */
const labelOf = ({ isOwn, folders, dir }: DiskLocation): string =>
  isOwn ? (folders[0] as string) : dir;

export class DataDisks {
  /** As `S3Ports.diskChanges`. */
  chunkChanges = 0;
  private readonly listeners: (() => void)[] = [];
  private readonly owner: DiskOwner;
  private readonly events: EventLog;
  private readonly stalls: StallWatch;
  private readonly stop = new AbortController();
  private disks: readonly NodeDisk[] = [];
  /** By thread and disk. */
  private readonly counts = new Map<string, Counts>();
  /** What the lanes, the event log and `disks.json` were last told. */
  private readonly told = { chunks: "", volumes: "", known: "" };
  private readonly logged = new WeakMap<NodeDisk, string>();
  private saving: Promise<void> = Promise.resolve();

  constructor(node: Node, events: EventLog, stalls: StallWatch) {
    let lastKey = 0;
    this.events = events;
    this.stalls = stalls;
    this.owner = {
      nodeDir: resolve(node.dir),
      cluster: node.clusterId.toHex(),
      node: node.self.name,
      newKey: () => ++lastKey,
      twinOf: (disk) => this.disks.find((other) => comesBefore(other, disk)),
      isStalled: (place) => stalls.isStalled(labelOf(place)),
    };
  }

  /** Ends when every disk has been checked once, or is late. Throws STORE_CORRUPT. */
  async open(data: DataConfig): Promise<void> {
    const { nodeDir } = this.owner;
    const known = await readKnown(nodeDir);
    const knownAs = (dir: string): KnownDisk | null =>
      known.find((each) => each.dir === dir) ?? null;
    this.told.known = JSON.stringify(known);
    for (const folder of DATA_FOLDERS) this.add(ownPlace(nodeDir, folder), knownAs(folder));
    for (const each of known) if (isAbsolute(each.dir)) this.add(dataPlace(each.dir), each);
    this.list(data);
    // A new directory comes last, since it may be a second path to one of the others.
    const added = this.shown().filter(({ place, known }) => !place.isOwn && known === null);
    const others = this.shown().filter((disk) => !added.includes(disk));
    for (const disks of [others, added])
      await this.inTime(Promise.all(disks.map((disk) => disk.check())));
    await this.review();
  }

  /** Opens the disks and follows them. Returns what ends that. */
  async follow(data: DataConfig): Promise<() => Promise<void>> {
    await this.open(data);
    const config = [join(this.owner.nodeDir, CONFIG_FILE)];
    const endWatch = await watchFiles(
      () => config,
      () => this.reload(),
    );
    const timer = setInterval(() => void this.check(), CHECK_MS).unref();
    return () => {
      this.stop.abort();
      endWatch();
      clearInterval(timer);
      return this.saving;
    };
  }

  /** A disk that the config no longer has is emptied, or given up if it is lost. */
  list({ dirs, useOwnDir }: DataConfig): void {
    for (const dir of dirs)
      if (!this.disks.some(({ place }) => place.dir === dir)) this.add(dataPlace(dir), null);
    for (const disk of this.disks) {
      const isListed = disk.place.isOwn ? useOwnDir : dirs.includes(disk.place.dir);
      disk.apply({ kind: isListed ? "listed" : "unlisted" });
    }
  }

  /** A disk that does not answer holds up no other. */
  async check(): Promise<void> {
    for (const disk of this.disks) disk.leaveIfStalled();
    const checked = this.disks.flatMap((disk) =>
      disk.isChecking ? [] : disk.check().then(() => this.review()),
    );
    await Promise.all([this.review(), ...checked]);
  }

  /** Calls back whenever `usesOf` has changed. */
  listen(changed: () => void): void {
    this.listeners.push(changed);
  }

  /** For one lane. */
  usesOf(folder: DataFolder, lane: number): DiskUse[] {
    return this.inUse(folder).map(({ place, ...use }) => ({
      ...use,
      counts: this.countsOf(`${folder} ${lane}`, place),
    }));
  }

  /** A lane has dropped the disk already. */
  failed(key: number, reason: string): void {
    this.disks.find(({ use }) => use?.key === key)?.fail(reason);
    void this.review();
  }

  /** Of each file system that takes new data in this folder. */
  spacesOf(folder: DataFolder): Space[] {
    const spaces = new Map<number, Space>();
    for (const { place, sight, takesNew } of this.disks)
      if (takesNew && sight !== null && place.folders.includes(folder))
        spaces.set(sight.device, sight.space);
    return [...spaces.values()];
  }

  /** See `NodeDisk.accept`. Throws NOT_FOUND, and NOT_ALLOWED if the disk stays out of use. */
  async accept(dir: string): Promise<DiskOverview> {
    const { nodeDir, node } = this.owner;
    const disks = this.shown().filter(({ phase }) => phase.name !== "emptied");
    const disk = disks.find(({ place }) => place.dir === resolve(nodeDir, dir));
    if (disk === undefined)
      throw new EngineError(
        "NOT_FOUND",
        `${node} has no disk ${dir}; its disks are ${disks.map(({ place }) => place.dir).join(", ")}`,
      );
    await this.inTime(disk.accept());
    await this.review();
    const shown = this.overviewOf(disk);
    if (disk.use !== null) return shown;
    throw new EngineError("NOT_ALLOWED", `${node} cannot use ${shown.dir}: ${shown.reason}`);
  }

  /** Empty if the node keeps everything on the disk of its directory. */
  status(): DiskOverview[] {
    const disks = this.shown();
    const isPlain = disks.every(({ isSeparate, trouble }) => !isSeparate && trouble === null);
    return isPlain ? [] : disks.map((disk) => this.overviewOf(disk));
  }

  metrics(): Metric[] {
    const disks = this.status();
    const bytes = (name: string, help: string, field: "freeBytes" | "totalBytes"): Metric => {
      const samples = disks.flatMap(({ dir, [field]: value }) =>
        value === null ? [] : { labels: { dir }, value },
      );
      return metric("gauge", name, help, samples);
    };
    return [
      metric(
        "gauge",
        "cairn_data_disk_state",
        "1 for the state that a disk for chunks or mirrors is in.",
        disks.map(({ dir, state }) => ({ labels: { dir, state }, value: 1 })),
      ),
      bytes("cairn_data_disk_free_bytes", "Free space of such a disk while in use.", "freeBytes"),
      bytes("cairn_data_disk_size_bytes", "Size of its file system.", "totalBytes"),
    ];
  }

  private shown(): NodeDisk[] {
    return this.disks.filter(({ isGivenUp }) => !isGivenUp);
  }

  private inUse(folder: DataFolder): (Omit<DiskUse, "counts"> & { place: DiskLocation })[] {
    return this.disks.flatMap(({ place, use, slot, sight, isListed, takesNew, markPath }) => {
      if (use === null || sight === null || !place.folders.includes(folder)) return [];
      const where = { place, name: place.dir, base: place.base, slot, device: sight.device };
      return { ...use, ...where, mark: markPath, isEmptying: !isListed, takesNew };
    });
  }

  private overviewOf(disk: NodeDisk): DiskOverview {
    const { place, sight, use, isSeparate } = disk;
    const { freeBytes = null, totalBytes = null } = (use !== null && sight?.space) || {};
    const sharer = this.disks
      .slice(0, this.disks.indexOf(disk))
      .find((other) => other.use !== null && other.sight?.device === sight?.device);
    const shared = sight?.isMounted === false ? this.owner.nodeDir : (sharer?.place.dir ?? null);
    const sharesWith = use === null || place.isOwn ? null : shared;
    return {
      dir: place.dir,
      ...disk.status,
      isSeparate,
      freeBytes,
      totalBytes,
      sharesWith,
      sameAs: disk.trouble?.sameAs,
      isStranded: disk.phase.name === "stranded" && !place.isOwn,
    };
  }

  private add(place: DiskLocation, known: KnownDisk | null): void {
    let slot = place.isOwn ? 0 : 1;
    while (slot > 0 && slot < DISK_SLOTS - 1 && this.disks.some((disk) => disk.slot === slot))
      slot++;
    const activity = new Activity(this.countsOf("main", place));
    this.disks = [...this.disks, new NodeDisk(this.owner, place, { slot, known, activity })];
  }

  private countsOf(thread: string, place: DiskLocation): Counts {
    const label = labelOf(place);
    return this.counts.getOrInsertComputed(`${thread} ${label}`, () =>
      this.stalls.countsFor(label),
    );
  }

  private async inTime(work: Promise<unknown>): Promise<void> {
    const done = new AbortController();
    await Promise.race([work, pause(ANSWER_MS, done.signal)]);
    done.abort();
  }

  private async reload(): Promise<void> {
    try {
      this.list((await loadSettings(this.owner.nodeDir)).data);
      void this.check();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.events.error("disks not reloaded, the old ones stay in use", { reason: error.message });
    }
  }

  /** Passes on what has changed. Ends when `disks.json` has it. */
  private review(): Promise<void> {
    const { told } = this;
    if (this.stop.signal.aborted) return this.saving;
    for (const disk of this.disks) this.log(disk);
    this.forget();
    const [chunks = "", volumes = ""] = DATA_FOLDERS.map((each) =>
      JSON.stringify(this.inUse(each)),
    );
    const isFirst = told.chunks === "";
    const hasChanged = chunks !== told.chunks || volumes !== told.volumes;
    if (isFirst ? this.inUse("chunks").length > 1 : chunks !== told.chunks) this.chunkChanges++;
    Object.assign(told, { chunks, volumes });
    if (hasChanged) for (const changed of this.listeners) changed();
    const known = this.disks.flatMap((disk) => disk.record ?? []);
    if (JSON.stringify(known) === told.known) return this.saving;
    told.known = JSON.stringify(known);
    this.saving = this.saving
      .then(() => writeKnown(this.owner.nodeDir, known))
      .catch((error: Error) => {
        told.known = ""; // the next check tries again
        this.events.warn("list of disks not saved", { reason: error.message });
      });
    return this.saving;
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
    const isQuiet = !disk.isSeparate || (disk.isChecking && !this.logged.has(disk));
    if (isQuiet || this.logged.get(disk) === state) return;
    this.logged.set(disk, state);
    const isFine = ["ok", "emptying", "empty", "given up"].includes(state);
    const fields = { dir, detail: reason ?? undefined };
    this.events.log(isFine ? "info" : "error", `data disk ${state}`, fields);
    if (state === "ok" && sharesWith !== null)
      this.events.warn("data disk has no file system of its own", { dir, sharesWith });
  }
}

/**
 * Of two directories with one mark or one folder, the one in use counts. If neither is, the node's own
 * folder does, or the directory that had the mark before.
 */
const comesBefore = (other: NodeDisk, disk: NodeDisk): boolean => {
  if (other === disk) return false;
  if (disk.sight?.folderIds.some((id) => other.sight?.folderIds.includes(id)) === true) {
    // A link can also join two disks that are both in use.
    if (other.use !== null) return disk.use === null || other.slot < disk.slot;
    if (other.place.isOwn) return disk.use === null;
  }
  // A link to a known disk must not take the bare mount point for a new one.
  const isAlias = disk.known === null && disk.sight?.realDir === other.sight?.realDir;
  if (isAlias && other.known !== null && !other.isGivenUp) return true;
  const id = disk.seenId;
  if (id === null || disk.use !== null) return false;
  const hadIt = other.known?.id === id && disk.known?.id !== id;
  if (other.sight === null) return hadIt && other.isChecking;
  return other.seenId === id && (other.use !== null || hadIt);
};
