/**
 * The file side of repairing a damaged store (docs/design/storage.md). Nothing in the damaged file
 * can be trusted to take a write, so an empty one takes its place, with the same disk ID and the
 * sync flag set. An ordinary sync then fills it. The journal is not touched, so every promise
 * stays. The caller holds the node's lock and has not opened the store.
 */
import { existsSync, linkSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { equalBytes } from "../../base/bytes.ts";
import type { EngineError } from "../../base/errors.ts";
import { acceptsKeys, localKeys, replicatedKeys } from "../../store/keys.ts";
import { type AuditDepth, auditInSteps, isDamage } from "../../store/lmdb/audit.ts";
import { intactRows } from "../../store/lmdb/salvage.ts";
import { openEnvironment } from "../../store/lmdb/store.ts";
import { syncFolderNow } from "../../store/os/file-system.ts";
import { payloadOf } from "../../store/value.ts";
import { storedNumber } from "../../store/versions.ts";
import { syncRows } from "../../sync/records.ts";
import { JOURNAL_FILE, readJournal } from "./journal.ts";

const DATABASES = ["replicated", "local"] as const;

export const storeFile = (dir: string): string => join(dir, "store", "data.mdb");
/** Where a damaged store file is kept until the resync ends. It may hold the last copy of a version. */
export const damagedFile = (dir: string): string => join(dir, "store", "damaged.mdb");

/** Checks the store and returns its first fault, or null. The callback gets the number of pages read so far. */
export async function findStoreDamage(
  dir: string,
  reach: AuditDepth,
  showProgress: (pages: number) => void = () => {},
): Promise<EngineError | null> {
  try {
    for (const pages of auditInSteps(storeFile(dir), DATABASES, reach)) {
      showProgress(pages);
      await Bun.sleep(0);
    }
    return null;
  } catch (error) {
    if (isDamage(error)) return error;
    throw error;
  }
}

/** Whether the store or journal of a stopped node is damaged. */
export async function hasDamage(dir: string): Promise<boolean> {
  try {
    readJournal(join(dir, JOURNAL_FILE));
  } catch (error) {
    if (isDamage(error)) return true;
    throw error;
  }
  return (await findStoreDamage(dir, "values")) !== null;
}

/** Takes the store's file out of use. It is kept as `store/replaced.mdb`, which nothing opens. */
export function retireStore(dir: string): void {
  rmSync(join(dir, "store", "lock.mdb"), { force: true });
  renameSync(storeFile(dir), join(dir, "store", "replaced.mdb"));
}

export type SalvagedState = {
  /** The disk ID, or null if it is lost. The votes in the journal then belong to no known disk. */
  readonly birth: Uint8Array | null;
  /** The version that the node must have again before it rejoins Paxos. */
  readonly floor: number;
};

/**
 * Recovers the disk ID of a damaged store, and the version that its replacement must reach. That
 * version covers every vote no longer in the journal, since votes are deleted only together with a
 * record of the applied version. Throws if the journal is damaged.
 */
export function salvageState(dir: string): SalvagedState {
  const salvage = (db: string, key: Uint8Array): Uint8Array | undefined => {
    const [row] = intactRows(storeFile(dir), db, key);
    return row !== undefined && equalBytes(row[0], key) ? payloadOf(row[1]) : undefined;
  };
  using votes = readJournal(join(dir, JOURNAL_FILE)).snapshot();
  const versions = [
    votes.get(acceptsKeys.applied()),
    salvage("replicated", replicatedKeys.last()),
    salvage("local", localKeys.syncFloor()),
  ];
  return {
    birth: salvage("local", localKeys.birth()) ?? null,
    floor: Math.max(...versions.map((raw) => storedNumber(raw) ?? 0)),
  };
}

/** Replaces a damaged store with an empty one that is flagged for sync. A single rename makes this crash-safe. */
export async function resetStoreForSync(
  dir: string,
  birth: Uint8Array,
  floor: number,
): Promise<void> {
  const folder = join(dir, "store");
  const fresh = join(folder, "fresh");
  rmSync(fresh, { recursive: true, force: true });
  const environment = await openEnvironment(fresh, DATABASES, { create: true });
  try {
    const flag = { provider: "", transfer: new Uint8Array(8), isForced: false, isCleared: true };
    await environment.commit({
      local: [
        { op: "put", key: localKeys.birth(), value: birth },
        syncRows.putFlag(flag),
        syncRows.putFloor(floor),
      ],
    });
  } finally {
    await environment.close();
  }
  // If a damaged file is already kept, the current file is only a partial copy, and must not replace
  // it.
  if (!existsSync(damagedFile(dir))) linkSync(storeFile(dir), damagedFile(dir));
  rmSync(join(folder, "lock.mdb"), { force: true }); // a reader of the old file keeps the old locks
  renameSync(join(fresh, "data.mdb"), storeFile(dir));
  rmSync(fresh, { recursive: true });
  syncFolderNow(folder);
}
