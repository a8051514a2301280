/**
 * Opens a node's databases read-only, even while other processes use them. LMDB coordinates the
 * processes and gives a consistent snapshot; for the journal `accepts`, the snapshot is the records
 * that were complete when it was read. Also resolves a path, a node name or no argument to
 * directories. Never creates a store.
 */

import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import { join, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { BrokenInvariant } from "../../engine/base/invariant.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { asOwnerOf } from "../../engine/store/os/owner.ts";
import type { KeyBounds } from "../../engine/store/steps.ts";
import type { RangeOptions, Store, StoreSnapshot } from "../../engine/store/types.ts";
import type { AnyContext } from "../cli/spec.ts";

export const DATABASES = ["replicated", "local", "accepts", "log", "small"] as const;
export type Database = (typeof DATABASES)[number];
const ENVIRONMENTS: readonly {
  readonly folder: string;
  readonly databases: readonly Database[];
}[] = [
  { folder: "store", databases: ["replicated", "local"] },
  { folder: "log", databases: ["log"] },
  { folder: "small", databases: ["small"] },
];

export type OpenDatabase = {
  readonly db: Database;
  readonly file: string;
  readonly snapshot: StoreSnapshot;
  /** The current number of keys, from the file's metadata. */
  keyCount(): number;
  /** The current size of the database's rows. */
  liveBytes(): number;
  /** True if nothing was written since `snapshot` was taken, so that `keyCount` is valid for the snapshot. */
  isUnchanged(): boolean;
};

export function databaseNamed(text: string): Database {
  const found = DATABASES.find((each) => each === text);
  if (found === undefined)
    throw new EngineError(
      "USAGE",
      `unknown database ${JSON.stringify(text)}: expected ${DATABASES.join(", ")}`,
    );
  return found;
}

/**
 * Runs `work` on those of the wanted databases that exist. Databases of one environment share a
 * snapshot.
 */
export async function withDatabases<T>(
  dir: string,
  wanted: readonly Database[],
  work: (databases: readonly OpenDatabase[]) => Promise<T>,
): Promise<T> {
  const { openEnvironment } = await import("../../engine/store/lmdb/store.ts");
  await using closers = new AsyncDisposableStack();
  const open: OpenDatabase[] = [];
  for (const { folder, databases } of ENVIRONMENTS) {
    const path = join(dir, folder);
    const names = databases.filter((db) => wanted.includes(db));
    if (names.length === 0 || !existsSync(join(path, "data.mdb"))) continue;
    const file = join(path, "data.mdb");
    const environment = await openEnvironment(path, databases).catch((cause: unknown) => {
      throw readFailure(file, cause);
    });
    closers.defer(() => environment.close());
    const { lastCommit } = environment.stat();
    const isUnchanged = (): boolean => environment.stat().lastCommit === lastCommit;
    const snapshot = environment.snapshot();
    closers.defer(() => snapshot[Symbol.dispose]());
    for (const db of names)
      open.push({
        db,
        file,
        snapshot: snapshot.stores[db],
        ...countsOf(environment.stores[db]),
        isUnchanged,
      });
  }
  if (wanted.includes("accepts")) open.push(...(await acceptsIn(dir)));
  if (open.length === 0)
    throw new EngineError(
      "NOT_FOUND",
      `${dir}: no database ${wanted.join(" or ")}; expected a node's data directory`,
    );
  return await work(open);
}

async function acceptsIn(dir: string): Promise<OpenDatabase[]> {
  const { JOURNAL_FILE, readJournal } = await import("../../engine/node/store/journal.ts");
  const { journalExists } = await import("../../engine/node/store/journal-files.ts");
  const file = join(dir, JOURNAL_FILE);
  if (!journalExists(file)) {
    if (!existsSync(join(dir, "store", "data.mdb"))) return [];
    throw new EngineError(
      "STORE_CORRUPT",
      `${file}.0 is missing: it was created with ${join(dir, "store")} and held the node's Paxos promises`,
    );
  }
  const journal = asOwnerOf(dir, () => readJournal(file));
  return [
    {
      db: "accepts",
      file,
      snapshot: journal.snapshot(),
      ...countsOf(journal),
      isUnchanged: () => true,
    },
  ];
}

const countsOf = (store: Pick<Store, "stat">): Pick<OpenDatabase, "keyCount" | "liveBytes"> => ({
  keyCount: () => store.stat().keyCount,
  liveBytes: () => store.stat().liveBytes,
});

/** Throws STORE_CORRUPT if the journal exists but `store` or `log` is missing. The three are created together. */
export function mustHaveAllDatabases(dir: string, found: readonly OpenDatabase[]): void {
  const isThere = (names: readonly Database[]): boolean =>
    found.some(({ db }) => names.includes(db));
  if (!isThere(["accepts"])) return; // a partial copy
  for (const { folder, databases } of ENVIRONMENTS)
    if (folder !== "small" && !isThere(databases))
      throw new EngineError(
        "STORE_CORRUPT",
        `${join(dir, folder, "data.mdb")} is missing: it was created with the journal next to it`,
      );
}

/** Yields a database's rows within `bounds`. A read error names the database's file. */
export function* databaseRows(
  { file, snapshot }: OpenDatabase,
  bounds: KeyBounds = {},
  options: RangeOptions = {},
): Generator<readonly [Uint8Array, Uint8Array]> {
  const rows = snapshot.iterate(bounds.from, bounds.to, options)[Symbol.iterator]();
  try {
    for (;;) {
      const next = withFileErrors(file, () => rows.next());
      if (next.done === true) return;
      yield next.value;
    }
  } finally {
    rows.return?.();
  }
}

export function withFileErrors<T>(file: string, read: () => T): T {
  try {
    return read();
  } catch (cause) {
    throw readFailure(file, cause);
  }
}

/** LMDB's messages for a permission error, which do not mean that the store is damaged. */
const REFUSED = /permission denied|operation not permitted|read-only file system/i;

/** Matches LMDB's errors for a damaged page, and the system's error for an unreadable block. */
const DAMAGED = /^(MDB_(CORRUPTED|PAGE_NOTFOUND|INVALID|INCOMPATIBLE)|EIO)\b/;

function readFailure(file: string, cause: unknown): unknown {
  if (cause instanceof EngineError || cause instanceof BrokenInvariant || !(cause instanceof Error))
    return cause;
  const code = REFUSED.test(cause.message)
    ? "NOT_ALLOWED"
    : DAMAGED.test(cause.message)
      ? "STORE_CORRUPT"
      : "FAILED";
  return new EngineError(code, `${file}: ${cause.message}`, { cause });
}

/** Runs `work` on one database of a node's directory. */
export const withDatabase = <T>(
  dir: string,
  db: Database,
  work: (database: OpenDatabase) => Promise<T>,
): Promise<T> =>
  withDatabases(dir, [db], async ([database]) => {
    if (database === undefined) throw new EngineError("NOT_FOUND", `${dir}: no database ${db}`);
    return work(database);
  });

/**
 * Resolves a path or a node's name to a directory. Throws USAGE if the word could be either, since
 * the wrong store might be cleared.
 */
export async function resolveNodeDir(given: string, cluster: string | undefined): Promise<string> {
  const here =
    (await stat(given).catch(() => null))?.isDirectory() === true ? resolve(given) : null;
  if (given.includes("/")) {
    if (here === null) throw new EngineError("NOT_FOUND", `${given}: no such directory`);
    return here;
  }
  const { nodes, name } = await resolveCluster(cluster).catch((cause: unknown) => {
    if (here === null) throw cause;
    return { nodes: [], name: "" };
  });
  const node = nodes.find(({ id }) => id === given);
  if (here !== null) {
    if (node?.dir == null || resolve(node.dir) === here) return here;
    throw new EngineError(
      "USAGE",
      `${given} is both a directory here and a node of ${name} in ${node.dir}: write ./${given}, or the path of the node's directory`,
    );
  }
  if (node?.dir == null)
    throw new EngineError(
      "UNKNOWN_NODE",
      node === undefined
        ? `${given} is neither a directory nor a node of ${name}; the nodes are ${nodes.map(({ id }) => id).join(", ")}`
        : `${given} is a node of ${name}, but its directory was not found: pass its path`,
    );
  return node.dir;
}

/**
 * The node directories at a path (all of them for a cluster's data directory), or all those of the
 * selected cluster.
 */
export async function resolveNodeDirs(
  given: string | undefined,
  { cluster, logLine }: Pick<AnyContext, "cluster" | "logLine">,
): Promise<readonly string[]> {
  if (given !== undefined) {
    const dir = await resolveNodeDir(given, cluster);
    if (!existsSync(join(dir, "cluster.json"))) return [dir];
    return foldersOf(dir, logLine);
  }
  return foldersOf(cluster, logLine);
}

async function foldersOf(
  cluster: string | undefined,
  logLine: AnyContext["logLine"],
): Promise<readonly string[]> {
  const { nodes, name } = await resolveCluster(cluster);
  const dirs = nodes.flatMap(({ dir }) => dir ?? []);
  if (dirs.length === 0)
    throw new EngineError("NOT_FOUND", `${name}: no node directory was found; pass one`);
  const others = nodes.filter(({ dir }) => dir === null).map(({ id }) => id);
  if (others.length > 0)
    logLine(`${others.join(", ")}: skipped, their directories are not on this machine`);
  return dirs;
}
