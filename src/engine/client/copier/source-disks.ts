/**
 * Knows which disks the folders of a local source are on, and were on at earlier copies. A missing file
 * proves no deletion while the disk of its folder is away.
 */
import { mkdirSync, realpathSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { list, parseShaped, type ReceivedJson, text } from "../../base/shape.ts";
import { plannedMountPoints, presentMounts, readOrEmpty } from "../../os/mounts.ts";
import { replaceFile } from "../../os/replace-file.ts";

/** The file keeps this many of the newest sources. */
const SOURCE_COUNT_MAX = 1_000;

/** A folder of the source at which a mount begins to hold its files. */
const PLACEMENT = { folder: text, point: text, root: text };
const RECORDS = list({ source: text, placements: list(PLACEMENT) });
type Placement = ReceivedJson<typeof PLACEMENT>;

export class SourceDisks {
  private readonly source: string;
  private readonly file: string;
  private readonly read: typeof readOrEmpty;
  /** The root of the mount at each point. It is read last, since a listing wakes an automounter. */
  private mounted = new Map<string, string>();
  private readonly remembered: readonly Placement[];
  private readonly planned: readonly string[];

  constructor(source: string, stateFolder: string, read = readOrEmpty) {
    this.source = resolve(source);
    this.file = join(stateFolder, "source-disks.json");
    this.read = read;
    const record = this.records().find((each) => each.source === this.source);
    this.remembered = record?.placements ?? [];
    this.planned = plannedMountPoints(read).flatMap((point) => realPathOf(point) ?? []);
  }

  /** Reads what is mounted now. Call it once the source is listed. */
  look(): void {
    this.mounted = new Map(presentMounts(this.read).map(({ point, root }) => [point, root]));
  }

  /** Says which mount a folder lacks, if an earlier copy or /etc/fstab knows one. Otherwise it returns null. */
  missingMountOf(folder: string): string | null {
    if (this.mounted.size === 0) return null;
    const known = this.remembered.filter((each) => each.folder === folder);
    const points = [...known.map(({ point }) => point), this.pointAbove(folder, this.planned)];
    const bare = points.find((point) => point !== null && !this.mounted.has(point));
    if (bare != null) return `nothing is mounted on ${bare}`;
    // A container sees this when the disk behind its folder is not mounted on the host.
    const replaced = known.find((each) => !this.isMounted(each));
    return replaced === undefined ? null : `${replaced.point} has another mount than before`;
  }

  /** Records the mounts of these folders, of which each comes after its parent. */
  async remember(folders: Iterable<string>, forgetsMissing: boolean): Promise<void> {
    const placements = this.remembered.filter((each) => !forgetsMissing || this.isMounted(each));
    const pointByFolder = new Map<string, string | null>();
    for (const folder of folders) {
      const point = this.pointAbove(folder, []);
      pointByFolder.set(folder, point);
      const isInherited =
        folder !== "" && point === pointByFolder.get(folder.replace(/[^/]*\/$/, ""));
      const isRecorded = placements.some((each) => each.folder === folder && each.point === point);
      if (point !== null && !isInherited && !isRecorded)
        placements.push({ folder, point, root: this.mounted.get(point) ?? "/" });
    }
    if (Bun.deepEquals(placements, this.remembered)) return;
    const record = { source: this.source, placements };
    const others = this.records().filter(({ source }) => source !== this.source);
    const records = [...others, record].slice(-SOURCE_COUNT_MAX);
    try {
      mkdirSync(dirname(this.file), { recursive: true, mode: 0o700 });
      await replaceFile(this.file, JSON.stringify({ records }), 0o600);
    } catch {
      // A user without a home directory can still copy. Only /etc/fstab then names the disks.
    }
  }

  private isMounted({ point, root }: Placement): boolean {
    return this.mounted.get(point) === root;
  }

  /** The innermost mount point at or above a folder, among those in use and `further` ones. */
  private pointAbove(folder: string, further: readonly string[]): string | null {
    for (let path = realPathOf(join(this.source, folder)); path !== null; path = dirname(path)) {
      if (this.mounted.has(path) || further.includes(path)) return path;
      if (path === "/") break;
    }
    return null;
  }

  private records(): ReceivedJson<typeof RECORDS> {
    return parseShaped({ records: RECORDS }, readOrEmpty(this.file))?.records ?? [];
  }
}

function realPathOf(path: string): string | null {
  try {
    return realpathSync.native(path);
  } catch {
    return null;
  }
}
