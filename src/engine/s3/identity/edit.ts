/**
 * Reads the directory of identities, and commits changes to it. A change is all or nothing. If
 * another one was committed first, it is made again on the newer rows. One node's changes take turns.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import { type Task, TaskMutex } from "../../host/task.ts";
import { presentMsIfKnown } from "../chunks/clock.ts";
import { readBarrier, scanPages } from "../chunks/deps.ts";
import { IDENTITY_WRITES_MAX, identityRevisionOf } from "../metadata/identities.ts";
import { RAW_CODEC } from "../metadata/rows.ts";
import { bucketRow, keyParts, prefixes, rowKeys } from "../metadata/schema.ts";
import { isAccessKey, type Keyring } from "../policy/keys.ts";
import { allowedNamesIn } from "../policy/policy.ts";
import { policyTextOf } from "../policy/settings.ts";
import type { Random } from "../protocol/cipher.ts";
import type { S3Node } from "../service/node.ts";
import { Directory } from "./directory.ts";
import { refuseDeclared, touchesIn } from "./owners.ts";

/** An attempt fails only if another change succeeds, so this many can be made at the same time. */
const ATTEMPTS_MAX = 200;
const PAUSE_MS_MAX = 100;
/** A change that has waited longer for its turn is refused, since its client may have given up. */
const TURN_WAIT_MS_MAX = 30_000;
/** After this time a change reads all keys again, and so tidies them. */
const CENSUS_MS = 60_000;

/** At this revision there are at most `count` users and service accounts, and none had to be tidied. */
type Census = { readonly revision: number; readonly count: number; readonly untilMs: number };
/** What the changes on one node share. */
type Turns = { readonly mutex: TaskMutex; census: Census | null };
const turnsByNode = new WeakMap<S3Node, Turns>();

const tooManyChanges = (): EngineError =>
  new EngineError("NOT_READY", "too many changes to users, groups and policies at once");

export type IdentityEditor = {
  readonly table: S3Node;
  readonly keyring: Keyring;
  readonly random: Random;
};

/**
 * Reads all identities a page at a time. The pages may be of different versions. While `census` holds,
 * the keys are read on demand instead.
 */
export function* readDirectory(
  { table, keyring, random }: IdentityEditor,
  census: Census | null = null,
): Task<Directory> {
  const { deps } = table;
  yield* readBarrier(deps);
  const nowMs = Math.floor(deps.timeMs());
  const directory = new Directory(deps.read(identityRevisionOf), nowMs, keyring, random);
  const isOnDemand = census?.revision === directory.revision && nowMs < census.untilMs;
  for (const rows of directory.tables) {
    if (isOnDemand && rows === directory.keys) continue;
    // biome-ignore lint/correctness/useYield: a page needs no waiting
    yield* scanPages(deps, rows.prefix, function* (page) {
      for (const row of page) rows.load(row);
    });
  }
  if (isOnDemand) {
    directory.unreadCount = census.count;
    directory.keys.readOnDemand = (name) =>
      isAccessKey(name) ? deps.read((rows) => rows.get(rowKeys.accessKey(name), RAW_CODEC)) : null;
    return directory;
  }
  if (!directory.keys.entries().some(([name]) => directory.isDeleted(name))) return directory;
  yield* scanPages(deps, prefixes.bucket, function* (page) {
    for (const { key, value } of page) {
      const text = deps.read((rows) => policyTextOf(rows, bucketRow.decode(value)));
      for (const name of text === null ? [] : allowedNamesIn(text))
        directory.allowedIn.set(name, keyParts.name(key));
    }
  });
  return directory;
}

/** Like `editIdentities`, for a command, MinIO's admin API or the console. It spares what settings declare. */
export const editUndeclared = <T>(
  editor: IdentityEditor,
  by: string,
  change: (directory: Directory) => T,
): Task<T> =>
  editIdentities(editor, by, change, (directory) =>
    refuseDeclared(editor.table, touchesIn(directory)),
  );

/** Commits what `change` does to the directory, unless `check` throws. `by` is the access key that asks, or empty. */
export function* editIdentities<T>(
  editor: IdentityEditor,
  by: string,
  change: (directory: Directory) => T,
  check?: (directory: Directory) => Task,
): Task<T> {
  const { table, random } = editor;
  const turns = turnsByNode.getOrInsertComputed(table, () => ({
    mutex: new TaskMutex(),
    census: null,
  }));
  const lastStartMs = table.deps.monotonicMs() + TURN_WAIT_MS_MAX;
  function* inTurn(): Task<T> {
    if (table.deps.monotonicMs() > lastStartMs) throw tooManyChanges();
    for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
      const { directory, result } = yield* draft(editor, turns.census, change);
      if (directory.writes().length === 0) return result;
      if (check !== undefined) yield* check(directory);
      const census = tidied(directory, turns.census);
      const writes = directory.writes();
      if (writes.length > IDENTITY_WRITES_MAX)
        throw new EngineError(
          "USAGE",
          `one request can make at most ${IDENTITY_WRITES_MAX} changes`,
        );
      const { revision } = directory;
      const { error, stamp } = yield* table.commit({ kind: "identities", by, revision, writes });
      if (error === "") {
        turns.census = census && { ...census, revision: stamp };
        return result;
      }
      if (error === "InvalidAccessKeyId")
        throw new EngineError("NOT_ALLOWED", `the access key ${by} no longer works`);
      const share = (random(1)[0] ?? 0) / 256;
      yield* sleep(
        table.deps,
        Math.ceil(share * Math.min(5 * attempt, PAUSE_MS_MAX)),
        "identities",
      );
    }
    throw tooManyChanges();
  }
  return yield* turns.mutex.hold(inTurn());
}

/** Makes a change on a copy of the directory. It reads all keys only if `census` is outdated, or the change needs them. */
function* draft<T>(
  editor: IdentityEditor,
  census: Census | null,
  change: (directory: Directory) => T,
): Task<{ directory: Directory; result: T }> {
  const directory = yield* readDirectory(editor, census);
  directory.agreedMs = yield* presentMsIfKnown(editor.table.clock);
  try {
    const result = change(directory);
    if (!directory.keys.lacksRows) return { directory, result };
  } catch (error) {
    if (!directory.keys.lacksRows) throw error;
  }
  return yield* draft(editor, null, change);
}

/** Tidies a directory that has all keys. Returns its census, or null if more may be left to tidy. */
function tidied(directory: Directory, before: Census | null): Omit<Census, "revision"> | null {
  const { keys, nowMs } = directory;
  if (keys.readOnDemand !== null)
    return before && { ...before, count: before.count + keys.changes().length };
  return directory.tidy() ? null : { count: directory.all().length, untilMs: nowMs + CENSUS_MS };
}
