/**
 * Lets root work in a node's directory as the user who owns it (docs/deployment.md). New files then
 * belong to that user, and a link in the directory leads only to what that user may change. Nothing
 * here has an effect unless the process runs as root.
 */
import { FFIType } from "bun:ffi";
import { accessSync, constants, existsSync, lstatSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../base/errors.ts";
import { fromLibc } from "./libc.ts";

type Owner = { readonly uid: number; readonly gid: number };

/** If one of these is root's, then root runs the node, and the directory's owner could not. */
const SERVICE_FILES = ["store", "lock.node", "lock.up"];
/** Takes the place of root's group, which a directory keeps after `chown USER`. */
const NO_GROUP = 65_534;

/** The user to act as. Null if there is no need to. */
function ownerOf(dir: string): Owner | null {
  if (process.geteuid?.() !== 0 || !existsSync(dir)) return null;
  const found = statSync(dir);
  const isRoots = (name: string): boolean =>
    lstatSync(join(dir, name), { throwIfNoEntry: false })?.uid === 0;
  if (found.uid === 0 || !found.isDirectory() || SERVICE_FILES.some(isRoots)) return null;
  return { uid: found.uid, gid: found.gid || NO_GROUP };
}

/**
 * Gives up root for the rest of the process. Call it before the first write to `dir`. Throws
 * NOT_ALLOWED if the owner cannot enter `dir`, or cannot run one of `programs`.
 */
export function becomeOwnerOf(dir: string, ...programs: readonly string[]): void {
  const owner = ownerOf(dir);
  if (owner === null) return;
  enter(dir, owner, programs, () => {
    process.setgid?.(owner.gid);
    process.setuid?.(owner.uid);
  });
}

/**
 * For a directory that is filled from the node in `source`, and may not exist yet. Among that
 * node's user's files it becomes that user's too. Anywhere else it is root's.
 */
export function becomeOwnerFor(dir: string, source: string, ...programs: readonly string[]): void {
  let at = dir;
  while (!existsSync(at)) at = dirname(at);
  if (ownerOf(at)?.uid === ownerOf(source)?.uid) becomeOwnerOf(at, ...programs);
}

const ID = FFIType.u32;
const SET_IDS = { args: [ID, ID, ID], returns: FFIType.i32 } as const;

/**
 * Runs `work` as the owner, and then is root again. Every thread changes its user meanwhile. On
 * macOS, which lacks setresuid(2), `work` runs as root.
 */
export function asOwnerOf<T>(dir: string, work: () => T): T {
  const owner = ownerOf(dir);
  const libc = owner && fromLibc({ setresuid: SET_IDS, setresgid: SET_IDS });
  if (owner === null || libc === null) return work();
  const [gid, groups] = [process.getegid?.() ?? 0, process.getgroups?.() ?? []];
  let isEntered = false;
  try {
    enter(dir, owner, [], () => {
      isEntered = true;
      // The real IDs change too, since access(2) goes by them.
      if (libc.setresgid(owner.gid, owner.gid, gid) || libc.setresuid(owner.uid, owner.uid, 0))
        throw new Error("the system refuses the change of user");
    });
    return work();
  } finally {
    if (isEntered) {
      libc.setresuid(0, 0, 0);
      libc.setresgid(gid, gid, gid);
      process.setgroups?.(groups);
    }
  }
}

function enter(dir: string, owner: Owner, programs: readonly string[], setIds: () => void): void {
  try {
    setGroups(owner);
    setIds();
    for (const path of [dir, ...programs]) accessSync(path, constants.X_OK);
  } catch (cause) {
    throw new EngineError(
      "NOT_ALLOWED",
      `${dir} belongs to user ${owner.uid}, and root cannot work on it as that user (${cause instanceof Error ? cause.message : cause}); give that user access, or give the directory to root with \`chown -R\``,
      { cause },
    );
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
