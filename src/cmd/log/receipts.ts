/**
 * Verifies the receipts that `cairn log add` receives against the keys in a local node directory,
 * if there is one. A node may have changed keys since that directory was written, so a receipt
 * under an unknown key is still printed, with one warning per node. A receipt that claims a known
 * key and fails verification is rejected.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { nodeId } from "../../engine/base/ids.ts";
import { type LogAccess, localMergeConfig } from "../../engine/client/log/client.ts";
import { parseNote, signaturesOf, verifyNote } from "../../engine/log/format/note.ts";
import type { MergeConfig } from "../../engine/log/merge/config.ts";
import {
  checkReceiptFields,
  type ReceiptSigner,
  type ReceiptSubject,
  receiptVkey,
} from "../../engine/log/merge/storage/check-receipt.ts";

/** Verifies a storage node's receipt for an entry. Throws LOG_ENCODING, LOG_SIGNATURE or LOG_PROOF. */
export type ReceiptCheck = (
  receipt: Readonly<Record<string, unknown>>,
  entry: ReceiptSubject,
) => void;
type Opened = ReceiptSigner & { readonly note: string; readonly text: string };

export async function openReceiptCheck(
  { cluster }: Pick<LogAccess, "cluster">,
  notify: (text: string) => void,
): Promise<ReceiptCheck> {
  const keys = await localMergeConfig(cluster).catch((error: unknown) => {
    if (error instanceof EngineError) return null; // another user's directory: no key is known
    throw error;
  });
  const strangers = new Set<unknown>();
  let opened: Opened | null = null; // up to 256 receipts share a note: it is verified once
  return (receipt, entry) => {
    const { storage, note } = receipt;
    if (keys === null || strangers.has(storage)) return;
    if (opened?.note !== note) opened = openNote(keys, String(storage), String(note));
    if (opened !== null) {
      const { text } = opened;
      checkReceiptFields(receipt, entry, opened, () => text);
      return;
    }
    strangers.add(storage);
    notify(
      `receipts from ${storage} are not verified: their key is not in the local node's config`,
    );
  };
}

/** Verifies a receipt's signed note. Returns null if no signature claims to be by the known key. */
function openNote(
  { origin, receiptKeys }: Pick<MergeConfig, "origin" | "receiptKeys">,
  storage: string,
  note: string,
): Opened | null {
  const publicKey = Object.hasOwn(receiptKeys, storage) ? receiptKeys[storage] : undefined;
  if (publicKey === undefined) return null;
  const signer = { origin, storage: nodeId(storage), publicKey };
  const vkey = receiptVkey(signer);
  return signaturesOf(parseNote(note), vkey).length === 0
    ? null
    : { ...signer, note, text: verifyNote(note, vkey) };
}
