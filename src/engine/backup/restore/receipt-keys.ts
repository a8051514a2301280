/**
 * Gathers the receipt keys that a restored cluster vouches for, so that the receipts of the old one stay
 * checkable (docs/design/log.md).
 */
import { EngineError } from "../../base/errors.ts";
import {
  openReceiptKeys,
  RECEIPT_KEYS_FILE,
  receiptKeyListsIn,
} from "../../log/format/receipt-keys.ts";
import type { LogSource } from "../../log/format/verify.ts";
import { memberReceiptKeys } from "../../operations/log/receipt-key-list.ts";
import { vkeyIn } from "../log.ts";
import { damageOrRethrow, type OpenBackup } from "../repository/repository.ts";
import { receiptKeysIn } from "../settings.ts";
import type { BackupList } from "./newer-log.ts";

/**
 * Unites the keys of the backup, of every later backup of its log and of the published copy, oldest first.
 * A later backup counts even if its entries are not used, since its nodes may have given receipts.
 */
export async function gatherReceiptKeys(
  backup: OpenBackup,
  repository: BackupList,
  copy: LogSource | undefined,
  logLine: (text: string) => void,
): Promise<string[]> {
  const { origin, key } = backup.manifest.log;
  const vkey = vkeyIn(backup.manifest.log);
  const keys: string[] = [];
  const skip = (where: string, error: unknown): void => {
    // A server's passing failure ends the restore, which would otherwise lose keys that exist.
    if (!(error instanceof EngineError) || error.row.retryable) throw error;
    logLine(`warning: a list of receipt keys in ${where} is not used: ${error.message}`);
  };
  const addLists = (where: string, text: string): void => {
    for (const note of receiptKeyListsIn(text).toReversed())
      try {
        keys.push(...openReceiptKeys(note, vkey));
      } catch (error) {
        skip(where, error);
      }
  };
  for (const number of repository.numbers.filter((each) => each >= backup.number)) {
    const manifest =
      number === backup.number
        ? backup.manifest
        : await repository.manifest(number).catch(damageOrRethrow);
    if (manifest instanceof Error) continue;
    const { log, config } = manifest;
    if (log.origin !== origin || log.key !== key) continue;
    if (log.receiptKeys !== undefined) addLists(`backup ${number}`, log.receiptKeys);
    keys.push(...memberReceiptKeys({ origin, receiptKeys: receiptKeysIn(config) }));
  }
  try {
    const bytes = await copy?.read(RECEIPT_KEYS_FILE);
    if (bytes != null) addLists("the published copy", new TextDecoder().decode(bytes));
  } catch (error) {
    skip("the published copy", error);
  }
  return [...new Set(keys)];
}
