/**
 * The rows that hold something sealed with the cluster secret, and the commands that change that
 * secret. The leader only compares and swaps: it opens nothing.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { RecordCodec } from "../../wire/record.ts";
import type { MetadataTxn } from "./change.ts";
import type { CommandOf } from "./commands.ts";
import { LeaderRefusal } from "./refusal.ts";
import {
  type Encryption,
  keyRow,
  objectRow,
  PREFIX_BYTES,
  prefixes,
  rowKeys,
  secretRow,
  uploadRow,
} from "./schema.ts";

/** The prefixes of rows with encrypted keys. A data key moves through them in this order, so scans miss none. */
export const SEALED_PREFIXES = [
  prefixes.accessKey,
  prefixes.upload,
  prefixes.current,
  prefixes.older,
];

type Sealed = { readonly sealed: Uint8Array; rowWith(sealed: Uint8Array): Uint8Array };

export const RAW: RecordCodec<Uint8Array> = { encode: (raw) => raw, decode: (raw) => raw };

/** Returns the key in a row that the cluster secret encrypts, with a way to replace it; or null without one. */
export function sealedKeyIn(key: Uint8Array, value: Uint8Array): Sealed | null {
  const prefix = SEALED_PREFIXES.find((each) => equalBytes(each, key.subarray(0, PREFIX_BYTES)));
  if (prefix === undefined) return null;
  if (prefix === prefixes.upload) return dataKeyIn(uploadRow, value);
  if (prefix !== prefixes.accessKey) return dataKeyIn(objectRow, value);
  const row = keyRow.decode(value);
  if (row.isRevoked) return null;
  return { sealed: row.sealed, rowWith: (sealed) => keyRow.encode({ ...row, sealed }) };
}

function dataKeyIn<Row extends { readonly encryption: Encryption | null }>(
  codec: RecordCodec<Row>,
  value: Uint8Array,
): Sealed | null {
  const row = codec.decode(value);
  if (row.encryption?.isCustomer !== false) return null;
  return {
    sealed: row.encryption.sealedKey,
    rowWith: (sealedKey) => codec.encode({ ...row, encryption: { isCustomer: false, sealedKey } }),
  };
}

/** Sets the cluster secret. The former root key becomes an ordinary key, unless it is revoked. */
export function setSecret(
  { rows, timeMs }: Pick<MetadataTxn, "rows" | "timeMs">,
  command: CommandOf<"set-secret">,
): void {
  const { replaces, oldRoot } = command;
  if ((rows.get(rowKeys.secret(), secretRow)?.id ?? null) !== replaces)
    throw new LeaderRefusal("PreconditionFailed");
  rows.put(rowKeys.secret(), secretRow.encode(command));
  if (oldRoot === null || rows.has(rowKeys.accessKey(oldRoot.accessKey))) return;
  const row = keyRow.encode({
    ...oldRoot,
    createdMs: timeMs,
    isRevoked: false,
    name: null,
    identity: null,
    limits: null,
  });
  rows.put(rowKeys.accessKey(oldRoot.accessKey), row);
}

/** Stores resealed keys. It skips a row that was replaced, deleted or revoked meanwhile. */
export function resealRows({ rows }: MetadataTxn, { items }: CommandOf<"reseal">): void {
  for (const { key, was, now } of items) {
    const value = rows.get(key, RAW);
    const found = value && sealedKeyIn(key, value);
    if (found && equalBytes(found.sealed, was)) rows.put(key, found.rowWith(now));
  }
}
