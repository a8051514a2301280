/**
 * The files in /etc/cairn that hold the secrets of a nightly backup. They open every backup, so they are
 * sealed with the key of the machine's node (docs/reference/sealing.md).
 */
import { dirname } from "node:path";
import { openText, sealText } from "../../engine/config/seal/texts.ts";
import { type SealKey, sealWord } from "../../engine/config/seal/words.ts";
import { SETTINGS_DIR } from "../../engine/operations/install/choices.ts";
import { variablesIn, withVariables } from "../node/variables-file.ts";

export const JOB_PREFIX = "cairn-backup";
const SECRET_VARIABLES = ["CAIRN_TOKEN", "AWS_SECRET_ACCESS_KEY"];

export const isJobFile = (path: string): boolean =>
  dirname(path) === SETTINGS_DIR &&
  path.startsWith(`${SETTINGS_DIR}/${JOB_PREFIX}-`) &&
  /\.(env|passphrase)$/.test(path);

/** Returns the text of a job's file, sealed with this key or in the clear. Throws like `openText`. */
export function resealJobFile(key: SealKey | null, path: string, text: string): string {
  if (!path.endsWith(".env")) return sealText(key, openText(path, text));
  const variables = variablesIn(text);
  const changes = SECRET_VARIABLES.map((name) => {
    const secret = openText(path, variables[name] ?? "");
    return [name, key === null || secret === "" ? secret : sealWord(key, secret)];
  });
  return withVariables(text, Object.fromEntries(changes));
}

/** Opens the sealed variables that systemd has read from a job's file. Throws like `openText`. */
export function openJobVariables(): void {
  for (const name of SECRET_VARIABLES) {
    const value = process.env[name];
    if (value) process.env[name] = openText(`${SETTINGS_DIR}/${JOB_PREFIX}-*.env`, value);
  }
}
