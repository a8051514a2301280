/**
 * The secrets that `cairn node install` and `backup schedule` keep in /etc/cairn. The node cannot write
 * there, so each install seals them with the key that the node is to have (docs/reference/sealing.md).
 */
import { lstatSync } from "node:fs";
import { EngineError } from "../../../engine/base/errors.ts";
import { callAdminPort } from "../../../engine/calls/admin-client.ts";
import { namedNode, resolveCluster } from "../../../engine/client/cluster.ts";
import { isSealed, readSealRecord } from "../../../engine/config/seal/record.ts";
import { openText, sealText } from "../../../engine/config/seal/texts.ts";
import { hasSealedWord, type SealKey } from "../../../engine/config/seal/words.ts";
import { mustBeLasting } from "../../../engine/node/directory/seal.ts";
import { SECRET_PATH, SETTINGS_DIR } from "../../../engine/operations/install/choices.ts";
import { asOwnerOf } from "../../../engine/store/os/owner.ts";
import { isJobFile, resealJobFile } from "../../backup/job-files.ts";
import { TOKENS } from "./given.ts";
import { opensSealedFiles, readSmallFile } from "./service.ts";
import { entriesOf, type Survey } from "./survey.ts";
import type { ServiceSettings, Trial } from "./trial.ts";

export const SECRET_PATHS = [SECRET_PATH, ...TOKENS.map((name) => `${SETTINGS_DIR}/${name}`)];
const FINALIZE_MS = 10_000;

/** Whether the node may still go back to 0.10.0, which would not open these files. */
async function mayGoBack({ dir, member }: Survey): Promise<boolean> {
  if (member === null) return false;
  try {
    const own = namedNode(await resolveCluster(dir), member.name);
    return !opensSealedFiles(await callAdminPort(own, "GET /finalize", FINALIZE_MS));
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return isSealed(dir); // a stopped node that is sealed may be one of 0.10.0
  }
}

/** A job's file that no longer opens stays as it is. Its timer reports that, and the node does not need it. */
function jobText(key: SealKey | null, path: string, stored: string): string {
  try {
    return resealJobFile(key, path, stored);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return stored;
  }
}

/** Returns the text of each secret file that is to be written, by its path. Throws BAD_OPTION or SEAL_KEY. */
export async function secretTexts(
  found: Survey,
  { tokens, variables }: ServiceSettings,
  { seal }: Trial,
): Promise<Map<string, string>> {
  if (seal !== null && readSealRecord(found.dir)?.keyId !== seal.key.id)
    asOwnerOf(found.dir, () => mustBeLasting(SECRET_PATHS, seal, { ...process.env, ...variables }));
  const staysPlain = seal === null || (await mayGoBack(found));
  const texts = new Map<string, string>();
  const jobFiles = entriesOf(SETTINGS_DIR)
    .map((name) => `${SETTINGS_DIR}/${name}`)
    .filter(isJobFile);
  for (const path of [...SECRET_PATHS, ...jobFiles]) {
    const isFile = lstatSync(path, { throwIfNoEntry: false })?.isFile() === true;
    const stored = (isFile && readSmallFile(path)) || "";
    const token = tokens.get(path);
    if (token === undefined && stored === "") continue;
    const key = staysPlain && !hasSealedWord(stored) ? null : (seal?.key ?? null);
    const text = isJobFile(path)
      ? jobText(key, path, stored)
      : sealText(key, token === undefined ? openText(path, stored) : `${token}\n`);
    if (token !== undefined || text !== stored) texts.set(path, text);
  }
  return texts;
}
