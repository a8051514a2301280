/**
 * A node's copy of the cluster's settings, from which it starts without a majority
 * (docs/design/settings.md). It is sealed as a whole if the node is.
 */
import { join } from "node:path";
import { unlessFailed } from "../../base/errors.ts";
import { parseShaped } from "../../base/shape.ts";
import { type Ledger, ledgerSchema } from "../../operations/settings/ledger.ts";
import { CONFIG_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { sealKeyOfDir } from "../seal/keys.ts";
import { openText, sealText } from "../seal/texts.ts";

export const SETTINGS_COPY_FILE = "settings.copy";

/** Returns null if the node has no copy, or one that does not open. A running node then writes a new one. */
export function readSettingsCopy(dir: string): Ledger | null {
  const path = join(dir, SETTINGS_COPY_FILE);
  const text = unlessFailed(() => openText(path, readTextSync(path, CONFIG_LIMIT) ?? ""));
  return text ? parseShaped(ledgerSchema, text) : null;
}

export const writeSettingsCopy = (dir: string, ledger: Ledger): Promise<void> =>
  replaceFile(
    join(dir, SETTINGS_COPY_FILE),
    sealText(sealKeyOfDir(dir), `${JSON.stringify(ledger)}\n`),
    0o600,
  );
