/**
 * Turns the ledger of settings into its row and back. Secret values are encrypted with the cluster secret.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { parseShaped } from "../../base/shape.ts";
import type { SettingsRow } from "../../paxos/services/settings-row.ts";
import type { Keyring } from "../../s3/policy/keys.ts";
import { type Random, seal } from "../../s3/protocol/cipher.ts";
import { SETTINGS_BYTES_MAX } from "../../wire/paxos-messages.ts";
import { type Ledger, ledgerSchema } from "./ledger.ts";

export type RowDeps = {
  isSecret(key: string): boolean;
  /** The cluster's secrets, which only a ledger with a secret value needs. Throws NOT_READY. */
  keyring(): Keyring;
  readonly random: Random;
};

function mapSecrets(
  ledger: Ledger,
  { isSecret }: RowDeps,
  change: (value: string, key: string) => string,
): Ledger {
  const settings = Object.entries(ledger.settings).map(([key, { state, statements }]) => {
    const changed = statements.map((each) =>
      isSecret(key) ? { ...each, value: change(each.value, key) } : each,
    );
    return [key, { state, statements: changed }] as const;
  });
  return { ...ledger, settings: Object.fromEntries(settings) };
}

/** Throws BAD_CONFIG if the ledger is too large. */
export function rowOf(ledger: Ledger, deps: RowDeps): SettingsRow {
  let secretId = "";
  const stored = mapSecrets(ledger, deps, (value, key) => {
    const keyring = deps.keyring();
    secretId = keyring.id;
    return seal(keyring.sealingKey("setting"), key, utf8(value), deps.random).toBase64();
  });
  const json = utf8(JSON.stringify(stored));
  if (json.length > SETTINGS_BYTES_MAX)
    throw new EngineError(
      "BAD_CONFIG",
      `the cluster's settings would take ${json.length} bytes, expected up to ${SETTINGS_BYTES_MAX}`,
    );
  return { version: ledger.version, secretId, json };
}

/** Returns null if none of the cluster's secrets has encrypted the row. Throws STORE_CORRUPT. */
export function ledgerOf(row: SettingsRow, deps: RowDeps): Ledger | null {
  const stored = parseShaped(ledgerSchema, fromUtf8(row.json));
  if (stored === null) throw new EngineError("STORE_CORRUPT", "the cluster's settings are damaged");
  let isWhole = true;
  const ledger = mapSecrets(stored, deps, (value, key) => {
    const plain = deps.keyring().open("setting", key, Uint8Array.fromBase64(value));
    isWhole &&= plain !== null;
    return plain === null ? value : fromUtf8(plain);
  });
  return isWhole ? ledger : null;
}
