/**
 * An open repository of backups (docs/design/backup.md): its key, its lock and its manifests.
 */

import { equalBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { BeforeRetry, StorageTarget, TargetProfile } from "../../client/target/target.ts";
import { BlobStore } from "./blobs.ts";
import { decryptMasterKey, KEY_FILE, newKeyFile, RepositoryKeys } from "./keys.ts";
import { LOCKS_DIR, type LockPurpose, RepositoryLock } from "./lock.ts";
import type { Manifest } from "./manifest.ts";
import { decodeManifest, encodeManifest, MANIFESTS_DIR } from "./manifest.ts";

/** This folder holds an empty file for each backup that was pruned from between two others. */
export const PRUNED_DIR = "pruned/";

export const BACKUP_FILES: TargetProfile = {
  // The largest file is a pack that ends with a full bundle of the log. This leaves room to spare.
  limit: { of: "a file of a backup", bytesMax: 64 * 1_024 * 1_024, code: "BACKUP_DAMAGED" },
  fullCode: "BACKUP_FULL",
  brokenCode: "FAILED",
  bucketFullCode: "BACKUP_FULL",
  isPublic: false,
  createsParents: true,
  draftOf: (name) => `${name}.tmp`,
  headersOf: () => ({}),
};

/** Obtains a passphrase. With `isNew`, it is the one that will protect the repository from now on. */
export type GetPassphrase = (isNew: boolean) => Promise<string>;

export type OpenBackup = {
  readonly number: number;
  readonly manifest: Manifest;
  readonly blobs: BlobStore;
  readonly keys: RepositoryKeys;
};

export class Repository implements AsyncDisposable {
  readonly target: StorageTarget;
  readonly keys: RepositoryKeys;
  readonly lock: RepositoryLock | null;
  /** The numbers of the backups, oldest first. */
  readonly numbers: readonly number[];
  /** The size of each manifest, by its number. */
  readonly manifestBytes: ReadonlyMap<number, number>;

  private constructor(
    target: StorageTarget,
    keys: RepositoryKeys,
    lock: RepositoryLock | null,
    sizes: Map<number, number>,
  ) {
    this.target = target;
    this.keys = keys;
    this.lock = lock;
    this.numbers = [...sizes.keys()].sort((a, b) => a - b);
    this.manifestBytes = sizes;
  }

  /** Opens a repository, or initialises an empty target for `create`. Without a purpose, no lock is taken. */
  static async open(
    target: StorageTarget,
    purpose: LockPurpose | null,
    passphrase: GetPassphrase,
    beforeNew: () => void = () => {}, // throws to forbid creating a repository
  ): Promise<Repository> {
    const file = await target.read(KEY_FILE);
    if (file !== null)
      return Repository.withKeys(
        target,
        new RepositoryKeys(await decryptMasterKey(target.name, file, () => passphrase(false))),
        purpose,
      );
    await mustBeEmpty(target, purpose);
    beforeNew();
    const made = await newKeyFile(await passphrase(true));
    {
      await using _lock = await RepositoryLock.take(target, "create");
      await mustBeEmpty(target, purpose);
      await writeNew(target, KEY_FILE, made.file);
    }
    return Repository.withKeys(target, made.keys, purpose);
  }

  static async withKeys(
    target: StorageTarget,
    keys: RepositoryKeys,
    purpose: LockPurpose | null,
  ): Promise<Repository> {
    const lock = purpose && (await RepositoryLock.take(target, purpose));
    try {
      // A command that changes the repository relies on the existing files, so they must be durable.
      if (purpose === "create" || purpose === "prune") await target.sync();
      const sizes = new Map<number, number>();
      for await (const { path, size } of target.list(MANIFESTS_DIR))
        if (/^backups\/[1-9]\d{0,14}$/.test(path))
          sizes.set(Number(path.slice(MANIFESTS_DIR.length)), size);
      return new Repository(target, keys, lock, sizes);
    } catch (error) {
      await lock?.[Symbol.asyncDispose]();
      throw error;
    }
  }

  openBlobs(): Promise<BlobStore> {
    return BlobStore.open(this.target, this.keys);
  }

  /** The path of the marker that shows a backup was pruned and not lost. Its name can only be made with the key. */
  prunedPath(number: number): string {
    return `${PRUNED_DIR}${number}.${this.keys.idOfName(`pruned ${number}`)}`;
  }

  /** Reads a backup's manifest. Throws BACKUP_DAMAGED. */
  async manifest(number: number): Promise<Manifest> {
    const path = MANIFESTS_DIR + number;
    const file = await this.target.read(path);
    const data = file && this.keys.open(path, file);
    if (data !== null) return decodeManifest(fromUtf8(data));
    const fault = file === null ? "missing" : "damaged";
    throw new EngineError("BACKUP_DAMAGED", `${this.target.name}: ${path} is ${fault}`);
  }

  /** Finds the newest intact manifest. `logLine` is called for each damaged one that is skipped. */
  async newestIntact(logLine: (text: string) => void): Promise<Manifest | null> {
    for (const number of this.numbers.toReversed())
      try {
        return await this.manifest(number);
      } catch (error) {
        logLine(damageOrRethrow(error).message);
      }
    return null;
  }

  /** Opens a backup, by default the newest. Throws NOT_FOUND or BACKUP_DAMAGED. */
  async openBackup(wanted: number | undefined): Promise<OpenBackup> {
    const { numbers, target, keys } = this;
    const number = wanted ?? numbers.at(-1);
    if (number === undefined)
      throw new EngineError("NOT_FOUND", `${target.name} has no finished backup`);
    if (!numbers.includes(number))
      throw new EngineError(
        "NOT_FOUND",
        `${target.name} has no backup ${number}; the newest is ${numbers.at(-1) ?? "unfinished"}`,
      );
    return { number, keys, manifest: await this.manifest(number), blobs: await this.openBlobs() };
  }

  /** Writes the manifest, once the backup's blobs are durable. Returns its number and the bytes written. */
  async commit(manifest: Manifest): Promise<{ number: number; bytes: number }> {
    const { lock } = this;
    invariant(lock?.purpose === "create", "a backup is committed under the lock to create");
    const number = (this.numbers.at(-1) ?? 0) + 1;
    const sealed = this.keys.seal(MANIFESTS_DIR + number, utf8(encodeManifest(manifest)));
    await lock.renew();
    await lock.confirm();
    await writeNew(this.target, MANIFESTS_DIR + number, sealed, () => lock.confirm());
    return { number, bytes: sealed.length };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.lock?.[Symbol.asyncDispose]();
  }
}

/** Creates a file, and never overwrites one. Throws BACKUP_LOCKED. */
async function writeNew(
  target: StorageTarget,
  path: string,
  bytes: Uint8Array,
  check?: BeforeRetry,
): Promise<void> {
  if (await target.replace(path, bytes, null, check)) return;
  // The file may be from our own earlier request, whose response was lost.
  const found = await target.read(path);
  if (found === null || !equalBytes(found, bytes))
    throw new EngineError("BACKUP_LOCKED", `${target.name}: another backup has written ${path}`);
}

async function mustBeEmpty(target: StorageTarget, purpose: LockPurpose | null): Promise<void> {
  for await (const { path } of target.list("")) {
    if (path.startsWith(LOCKS_DIR) || path === BACKUP_FILES.draftOf(KEY_FILE)) continue;
    if (path === KEY_FILE)
      throw new EngineError("BACKUP_LOCKED", `another backup has just set up ${target.name}`);
    if (
      /^(backups\/\d+|pruned\/\d+\.[0-9a-f]{32}|(index|damaged|packs\/..)\/[0-9a-f]{32})$/.test(
        path,
      )
    )
      throw new EngineError("BACKUP_DAMAGED", `${target.name}: the file ${KEY_FILE} is missing`);
    if (purpose !== "create") break;
    throw new EngineError(
      "BAD_OPTION",
      `${target.name} is not empty: it contains ${JSON.stringify(path)}; backups need a place of their own`,
    );
  }
  if (purpose !== "create") throw new EngineError("NOT_FOUND", `${target.name} has no backups`);
}

/** Returns the error if it is BACKUP_DAMAGED, and rethrows any other. */
export function damageOrRethrow(error: unknown): EngineError {
  if (error instanceof EngineError && error.code === "BACKUP_DAMAGED") return error;
  throw error;
}
