/**
 * Looks at a data disk without blocking a thread of the node, and says whether it is the node's to use
 * (docs/design/disks.md).
 */
import { constants } from "node:fs";
import { lstat, open, readdir, realpath, stat, statfs } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import {
  DRAFTS_FOLDER,
  isChunkId,
  isDraftName,
  isShardName,
  SEALED_FOLDER,
} from "../../s3/chunks/chunks.ts";
import { codeOf, identityOf, isMissing, type Space, spaceIn } from "../../store/os/file-system.ts";
import { VOLUME_NAME } from "../../volume/map.ts";
import { isMirrorFile } from "../../volume/mirror/folder.ts";
import { CONFIG_FILE } from "../config/config.ts";
import type { DataFolder } from "../config/data-config.ts";
import { type KnownDisk, type Mark, readMark } from "./marks.ts";

export const PROBE_FILE = ".cairn-probe";

/** A directory of `[data] dirs`, or the node's own `chunks/` or `volumes/`. */
export type DiskLocation = {
  readonly dir: string;
  /** The directory that has `folders`. */
  readonly base: string;
  readonly folders: readonly DataFolder[];
  readonly isOwn: boolean;
};

export type Sight = {
  readonly exists: boolean;
  /** Its path without links, which stays the same when its disk is unmounted. */
  readonly realDir: string;
  readonly device: number;
  /** Whether it is on another file system than the node's directory. */
  readonly isMounted: boolean;
  readonly space: Space;
  readonly hasInodes: boolean;
  readonly mark: Mark | "damaged" | null;
  /** What a further directory without a mark holds. */
  readonly content: "node" | "data" | null;
  /** The marks in its folders. A node whose own `chunks/` or `volumes/` leads there has left them. */
  readonly innerMarks: readonly Mark[];
  /** The name, device and inode of each of its folders that exists. */
  readonly folderIds: readonly string[];
  /** One of its folders that is a link to nothing, as when the link's target is not mounted. */
  readonly brokenLink: string | null;
};

export type Refusal = { readonly state: "missing" | "foreign"; readonly reason: string };

const unlessMissing = (error: unknown): null | Promise<never> =>
  isMissing(error) ? null : Promise.reject(error);
const namesIn = async (path: string): Promise<string[]> =>
  (await readdir(path).catch(unlessMissing)) ?? [];

/** Throws what the system does. */
export async function look(nodeDir: string, place: DiskLocation, isKnown: boolean): Promise<Sight> {
  const { dir, isOwn } = place;
  const [node, found] = await Promise.all([stat(nodeDir), stat(dir).catch(unlessMissing)]);
  const exists = found?.isDirectory() === true;
  const device = exists ? found.dev : node.dev;
  const isMounted = device !== node.dev;
  const system = await statfs(exists ? dir : nodeDir);
  const mayHaveMark = exists && (!isOwn || isMounted || isKnown);
  const mark = mayHaveMark ? await readMark(dir).catch(damaged) : null;
  const content = exists && !isOwn && mark === null ? await contentOf(place) : null;
  const hasInodes = system.files === 0 || system.ffree > 0;
  const folders = await lookAtFolders(place, !isOwn && mark === null);
  return {
    exists,
    realDir: exists && !isOwn ? await realpath(dir) : dir,
    device,
    isMounted,
    space: spaceIn(system),
    hasInodes,
    mark,
    content,
    ...folders,
  };
}

async function lookAtFolders(
  { base, folders }: DiskLocation,
  readsMarks: boolean,
): Promise<Pick<Sight, "innerMarks" | "folderIds" | "brokenLink">> {
  const innerMarks: Mark[] = [];
  const folderIds: string[] = [];
  let brokenLink: string | null = null;
  for (const folder of folders) {
    const path = join(base, folder);
    const found = await stat(path, { bigint: true }).catch(unlessMissing);
    if (found !== null) folderIds.push(`${folder} ${identityOf(found)}`);
    else if ((await lstat(path).catch(unlessMissing))?.isSymbolicLink()) brokenLink = path;
    const mark = readsMarks && found !== null ? await readMark(path).catch(damaged) : null;
    if (mark !== null && mark !== "damaged") innerMarks.push(mark);
  }
  return { innerMarks, folderIds, brokenLink };
}

const damaged = (error: unknown): "damaged" | Promise<never> =>
  error instanceof EngineError ? "damaged" : Promise.reject(error);

async function contentOf(place: DiskLocation): Promise<Sight["content"]> {
  if ((await namesIn(place.dir)).includes(CONFIG_FILE)) return "node";
  return (await holdsData(place)) ? "data" : null;
}

/** Whether it has a mirror, a chunk, or the draft of one. Other programs' files do not count. */
export async function holdsData(place: DiskLocation): Promise<boolean> {
  const { base, folders } = place;
  const mirrors = folders.includes("volumes") ? await namesIn(join(base, "volumes")) : [];
  for (const name of mirrors.filter((each) => VOLUME_NAME.test(each)))
    if (await mayBeMirror(join(base, "volumes", name))) return true;
  if (!folders.includes("chunks")) return false;
  // A chunk is a draft first, so one that is sealed meanwhile is not missed.
  if ((await draftsIn(place)).length > 0) return true;
  const sealed = join(base, "chunks", SEALED_FOLDER);
  for (const shard of (await namesIn(sealed)).filter(isShardName))
    if ((await namesIn(join(sealed, shard))).some(isChunkId)) return true;
  return false;
}

/** A folder that the node may not read is not known to be empty. */
async function mayBeMirror(path: string): Promise<boolean> {
  try {
    return (await namesIn(path)).some(isMirrorFile);
  } catch (error) {
    if (codeOf(error) !== "EACCES") throw error;
    return true;
  }
}

/** The paths of the chunks that are not sealed. */
export async function draftsIn({ base, folders }: DiskLocation): Promise<string[]> {
  const drafts = join(base, "chunks", DRAFTS_FOLDER);
  const names = folders.includes("chunks") ? await namesIn(drafts) : [];
  return names.filter(isDraftName).map((name) => join(drafts, name));
}

/** Shows a disk that fails or stalls while nothing else writes to it. Throws what the system does. */
export async function probe({ dir }: DiskLocation): Promise<void> {
  const { O_WRONLY, O_CREAT, O_NOFOLLOW } = constants;
  await using file = await open(join(dir, PROBE_FILE), O_WRONLY | O_CREAT | O_NOFOLLOW, 0o600);
  await file.write("\n", 0);
  await file.datasync();
}

export type Expected = Pick<Mark, "cluster" | "node"> & {
  readonly isOwn: boolean;
  /** As the node last saw it. */
  readonly known: Pick<KnownDisk, "isMounted"> | null;
  /** The operator has said that the node may use what is there. */
  readonly isAccepted: boolean;
};

/** Why the node must not use it, or null. */
export function refusalOf(sight: Sight, expected: Expected): Refusal | null {
  const { exists, mark, content, isMounted } = sight;
  const { cluster, node, known, isOwn, isAccepted } = expected;
  const missing = (reason: string): Refusal => ({ state: "missing", reason });
  const foreign = (reason: string): Refusal => ({ state: "foreign", reason });
  if (!exists && (!isOwn || (known !== null && !isAccepted)))
    return missing("there is no such directory");
  if (sight.brokenLink !== null) return missing(`the link ${sight.brokenLink} leads nowhere`);
  if (content === "node") return foreign("it is the directory of a node");
  for (const owner of mark === null || mark === "damaged" ? sight.innerMarks : [mark]) {
    if (owner.cluster !== cluster)
      return foreign(`it belongs to another cluster, ${owner.cluster.slice(0, 8)}`);
    if (owner.node !== node) return foreign(`it belongs to node ${owner.node}`);
  }
  if (isAccepted) return null;
  if (mark === "damaged") return missing("its mark is damaged");
  // A further directory may have been used, and marked, before a disk was mounted on it.
  if (known?.isMounted === true && !isMounted && (mark === null || !isOwn))
    return missing("its disk is not mounted");
  if (mark === null && known !== null) return missing("it has lost its mark");
  return content === "data" ? missing("it has chunks or mirrors, but no mark") : null;
}
