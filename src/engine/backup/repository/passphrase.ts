/**
 * Changes the passphrase of a repository (docs/design/backup.md). The master key stays, so the only
 * write is that of the file `key`, which is replaced in one step.
 */

import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { StorageTarget } from "../../client/target/target.ts";
import { decryptMasterKey, KEY_FILE, newKeyFile, type ScryptCost } from "./keys.ts";
import { LOCKS_DIR, RepositoryLock } from "./lock.ts";
import type { GetPassphrase } from "./repository.ts";

/** Re-encrypts the key file with a new passphrase. Returns false if the file already has that passphrase. */
export async function changePassphrase(
  target: StorageTarget,
  passphrase: GetPassphrase,
  cost?: ScryptCost,
): Promise<boolean> {
  const file = await target.read(KEY_FILE);
  if (file === null) throw new EngineError("NOT_FOUND", `${target.name} has no file ${KEY_FILE}`);
  const [old, next] = [await passphrase(false), await passphrase(true)];
  if (old.normalize("NFC") === next.normalize("NFC"))
    throw new EngineError("USAGE", "the new passphrase is the same as the old one");
  const master = await decryptMasterKey(target.name, file, async () => old).catch(async () => {
    await decryptMasterKey(target.name, file, async () => next);
    return null;
  });
  if (master === null) {
    // The earlier run may have been killed before its file was durable.
    await target.sync();
    return false;
  }
  await replaceKeyFile(target, file, (await newKeyFile(next, cost, master)).file);
  return true;
}

async function replaceKeyFile(
  target: StorageTarget,
  old: Uint8Array,
  next: Uint8Array,
): Promise<void> {
  const { name } = target;
  await using lock = await RepositoryLock.take(target, "create");
  // Also take a file lock, which cannot expire, so that no command renames another's temporary key
  // file.
  await using _draft = await target.lock(LOCKS_DIR + KEY_FILE).catch((cause: unknown) => {
    if (!(cause instanceof EngineError) || cause.code !== "MERGE_STEP_BUSY") throw cause;
    throw new EngineError("BACKUP_LOCKED", `another command is changing the passphrase of ${name}`);
  });
  const mustHold = async (expected: Uint8Array): Promise<void> => {
    const found = await target.read(KEY_FILE);
    if (found === null || !equalBytes(found, expected))
      throw new EngineError(
        "BACKUP_LOCKED",
        `another command has changed the passphrase of ${name}`,
      );
  };
  await mustHold(old);
  // Read back instead of trusting the result: a conflict may come from our own write, whose reply was
  // lost.
  await target.replace(KEY_FILE, next, old, async () => lock?.confirm());
  await mustHold(next);
}
