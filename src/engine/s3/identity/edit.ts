/**
 * Reads the directory of identities, and commits changes to it. A change is all or nothing. If
 * another one was committed first, it is made again on the newer rows.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { presentMsIfKnown } from "../chunks/clock.ts";
import { readBarrier, scanPages } from "../chunks/deps.ts";
import { IDENTITY_WRITES_MAX, identityRevisionOf } from "../metadata/identities.ts";
import { bucketRow, keyParts, prefixes } from "../metadata/schema.ts";
import type { Keyring } from "../policy/keys.ts";
import { allowedNamesIn } from "../policy/policy.ts";
import { policyTextOf } from "../policy/settings.ts";
import type { Random } from "../protocol/cipher.ts";
import type { S3Node } from "../service/node.ts";
import { Directory } from "./directory.ts";
import { refuseDeclared, touchesIn } from "./owners.ts";

/** An attempt fails only if another change succeeds, so this many can be made at the same time. */
const ATTEMPTS_MAX = 200;
const PAUSE_MS_MAX = 100;

export type IdentityEditor = {
  readonly table: S3Node;
  readonly keyring: Keyring;
  readonly random: Random;
};

/** Reads all identities a page at a time. The pages may be of different versions. */
export function* readDirectory({ table, keyring, random }: IdentityEditor): Task<Directory> {
  const { deps } = table;
  yield* readBarrier(deps);
  const nowMs = Math.floor(deps.timeMs());
  const directory = new Directory(deps.read(identityRevisionOf), nowMs, keyring, random);
  for (const rows of directory.tables) {
    // biome-ignore lint/correctness/useYield: a page needs no waiting
    yield* scanPages(deps, rows.prefix, function* (page) {
      for (const row of page) rows.load(row);
    });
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
  for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
    const directory = yield* readDirectory(editor);
    directory.agreedMs = yield* presentMsIfKnown(table.clock);
    const result = change(directory);
    if (directory.writes().length === 0) return result;
    if (check !== undefined) yield* check(directory);
    directory.tidy();
    const writes = directory.writes();
    if (writes.length > IDENTITY_WRITES_MAX)
      throw new EngineError("USAGE", `one request can make at most ${IDENTITY_WRITES_MAX} changes`);
    const { revision } = directory;
    const { error } = yield* table.commit({ kind: "identities", by, revision, writes });
    if (error === "") return result;
    if (error === "InvalidAccessKeyId")
      throw new EngineError("NOT_ALLOWED", `the access key ${by} no longer works`);
    const share = (random(1)[0] ?? 0) / 256;
    yield* sleep(table.deps, Math.ceil(share * Math.min(5 * attempt, PAUSE_MS_MAX)), "identities");
  }
  throw new EngineError("NOT_READY", "too many changes to users, groups and policies at once");
}
