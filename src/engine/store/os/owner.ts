/**
 * Lets root work in a node's directory as the user who owns it (docs/deployment.md). New files then
 * belong to that user, and a link in the directory leads only to what that user may change. Nothing
 * here has an effect unless the process runs as root.
 */
import { FFIType } from "bun:ffi";
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fstatSync,
  lstatSync,
  openSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  statSync,
} from "node:fs";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { isFileMissing } from "./file-system.ts";
import { fromLibc } from "./libc.ts";

type Owner = { readonly uid: number; readonly gid: number };

/** If root owns one of these files, the directory's owner can neither run the node nor read its store. */
const SERVICE_FILES = ["store", "lock.node", "lock.up"];
/** The `nogroup` ID, used instead of root's group, which a directory keeps after `chown USER`. */
const NO_GROUP = 65_534;

/** Matches the entries of a node's directory that commands modify, including their contents. */
const WRITTEN = /^(store|log|small|merge|chunks|volumes|accepts\.\d|lock\..+|\..+\.tmp)$/;
/** Matches the files that commands only read, or replace as a whole. */
const READ = /^(config\.toml|identity|log\.key|cluster\.secret|(cluster|disks|seal)\.json)$/;
const { R_OK, W_OK, X_OK, O_RDONLY, O_NONBLOCK } = constants;

/** The other user whose directory root is working on, if any. */
function userOf(dir: string): Owner | null {
  if (process.geteuid?.() !== 0 || !existsSync(dir)) return null;
  const target = statSync(dir);
  const { uid, gid } = target.uid === 0 ? (usersLinkIn(resolve(dir)) ?? target) : target;
  return uid === 0 || !target.isDirectory() ? null : { uid, gid: gid || NO_GROUP };
}

/** Finds a symbolic link in `path` that root does not own. The link's owner controls where the path leads. */
function usersLinkIn(path: string): Owner | null {
  const parent = dirname(path);
  if (parent === path) return null;
  const above = usersLinkIn(parent);
  const entry = lstatSync(path);
  if (above !== null || !entry.isSymbolicLink()) return above;
  return entry.uid !== 0 ? entry : usersLinkIn(resolve(realpathSync(parent), readlinkSync(path)));
}

/**
 * The user that root must act as in `dir`, or null. No file there can exempt it, since the directory's
 * owner may give any file any name. Throws NOT_ALLOWED if root owns one of the node's files.
 */
function ownerOf(dir: string): Owner | null {
  const user = userOf(dir);
  if (user === null) return null;
  for (const name of SERVICE_FILES)
    if (lstatSync(join(dir, name), { throwIfNoEntry: false })?.uid === 0)
      throw refusal(dir, user, `${join(dir, name)} is root's`);
  return user;
}

const refusal = (dir: string, { uid }: Owner, why: string, cause?: unknown): EngineError =>
  new EngineError(
    "NOT_ALLOWED",
    `${dir} belongs to user ${uid}, and root cannot work on it as that user (${why}); give that user access, or stop the node and run \`chown -R ${uid} ${dir}\``,
    { cause },
  );

/**
 * Gives up root for the rest of the process. Call it before the first write to `dir`. `others` are
 * the programs that the command runs later, and the other directories that it opens. Throws
 * NOT_ALLOWED if the owner lacks access to any of this, so that no command stops halfway for that.
 */
export function becomeOwnerOf(dir: string, ...others: readonly string[]): void {
  const owner = ownerOf(dir);
  if (owner === null) return;
  const needed = [dir, ...others.filter((path) => existsSync(path))];
  enter(dir, owner, () => {
    process.setgid?.(owner.gid);
    process.setuid?.(owner.uid);
    for (const path of needed) mustBeUsable(path);
  });
}

function mustBeUsable(path: string): void {
  accessSync(path, X_OK);
  if (!statSync(path).isDirectory()) return;
  accessSync(path, R_OK | W_OK);
  for (const name of readdirSync(path)) {
    const entry = join(path, name);
    if (READ.test(name)) mustAllow(entry, R_OK);
    if (!WRITTEN.test(name)) continue;
    mustAllow(entry, R_OK | W_OK);
    if (statSync(entry, { throwIfNoEntry: false })?.isDirectory() !== true) continue;
    for (const inner of readdirSync(entry))
      if (inner !== "lost+found") mustAllow(join(entry, inner), R_OK | W_OK);
  }
}

function mustAllow(path: string, mode: number): void {
  try {
    accessSync(path, mode);
  } catch (error) {
    if (!isFileMissing(error)) throw error; // a running node removes files
  }
}

/**
 * Like `becomeOwnerOf`, for a possibly new directory that is filled from the node in `source`. If it
 * lies among the files of that node's owner, it gets the same owner. Anywhere else root creates it, and
 * it is root's. Throws NOT_ALLOWED if it exists as a third user's, who could redirect what root writes
 * there.
 */
export function becomeOwnerForCopy(
  dir: string,
  source: string,
  ...others: readonly string[]
): void {
  let at = dir;
  while (!existsSync(at)) at = dirname(at);
  const user = userOf(at);
  if (user?.uid === ownerOf(source)?.uid) becomeOwnerOf(at, ...others);
  else if (user !== null && at === dir)
    throw new EngineError(
      "NOT_ALLOWED",
      `${dir} belongs to user ${user.uid}, and ${source} does not; name a directory of root's, or one that does not exist yet`,
    );
}

/**
 * Opens a file in `dir` to copy it. A link leads only to what the directory's owner may read. Throws
 * NOT_ALLOWED, or what `open` does.
 */
export function openAsOwner(dir: string, path: string): { readonly fd: number } & Disposable {
  const fd = asOwnerOf(dir, () => openSync(path, O_RDONLY | O_NONBLOCK));
  if (!fstatSync(fd).isFile()) {
    closeSync(fd);
    throw new EngineError("NOT_ALLOWED", `${path} is not a regular file`);
  }
  return { fd, [Symbol.dispose]: () => closeSync(fd) };
}

const ID = FFIType.u32;
const SET_IDS = { args: [ID, ID, ID], returns: FFIType.i32 } as const;
const bindSetIds = () => fromLibc({ setresuid: SET_IDS, setresgid: SET_IDS });
let setIds: ReturnType<typeof bindSetIds> | undefined;

/**
 * Runs `work` as the owner, and then is root again. Every thread changes its user meanwhile. On
 * macOS, which lacks setresuid(2), only the effective IDs change.
 */
export function asOwnerOf<T>(dir: string, work: () => T): T {
  const owner = ownerOf(dir);
  if (owner === null) return work();
  setIds ??= bindSetIds();
  const libc = setIds;
  const gid = process.getegid?.() ?? 0;
  const groups = process.getgroups?.() ?? [];
  let isEntered = false;
  try {
    enter(dir, owner, () => {
      isEntered = true;
      // The real IDs change too, since access(2) goes by them.
      if (libc === null) {
        process.setegid?.(owner.gid);
        process.seteuid?.(owner.uid);
      } else if (libc.setresgid(owner.gid, owner.gid, gid) === 0)
        libc.setresuid(owner.uid, owner.uid, 0);
      if (process.geteuid?.() !== owner.uid)
        throw new Error("the system refuses the change of user");
      accessSync(dir, X_OK);
    });
    return work();
  } finally {
    if (isEntered) {
      if (libc === null) {
        process.seteuid?.(0);
        process.setegid?.(gid);
      } else {
        libc.setresuid(0, 0, 0);
        libc.setresgid(gid, gid, gid);
      }
      process.setgroups?.(groups);
    }
  }
}

function enter(dir: string, owner: Owner, change: () => void): void {
  try {
    setGroups(owner);
    change();
  } catch (cause) {
    throw refusal(dir, owner, cause instanceof Error ? cause.message : String(cause), cause);
  }
}

/** The user's groups, as a service gets them: one may give access to a TLS key. */
function setGroups({ uid, gid }: Owner): void {
  try {
    (process as unknown as { initgroups(user: number, group: number): void }).initgroups(uid, gid);
  } catch {
    process.setgroups?.([gid]); // the user has no name on this machine
  }
}
