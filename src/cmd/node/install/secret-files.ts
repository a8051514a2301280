/**
 * The secrets that `cairn node install` keeps in /etc/cairn. The node cannot write there, so each install
 * seals them with the key that the node is to have (docs/reference/sealing.md).
 */
import { lstatSync } from "node:fs";
import { EngineError } from "../../../engine/base/errors.ts";
import { callAdminPort } from "../../../engine/calls/admin-client.ts";
import { namedNode, resolveCluster } from "../../../engine/client/cluster.ts";
import { isSealed, readSealRecord } from "../../../engine/config/seal/record.ts";
import { openText, sealText } from "../../../engine/config/seal/texts.ts";
import { hasSealedWord } from "../../../engine/config/seal/words.ts";
import { mustBeLasting } from "../../../engine/node/directory/seal.ts";
import { SECRET_PATH, SETTINGS_DIR } from "../../../engine/operations/install/choices.ts";
import { asOwnerOf } from "../../../engine/store/os/owner.ts";
import { TOKENS } from "./given.ts";
import { readSmallFile } from "./service.ts";
import type { Survey } from "./survey.ts";
import type { ServiceSettings, Trial } from "./trial.ts";

export const SECRET_PATHS = [SECRET_PATH, ...TOKENS.map((name) => `${SETTINGS_DIR}/${name}`)];
/** The first format of the `cluster` service whose releases all open these files. */
const SEALED_FILES_FORMAT = 10;
const FINALIZE_MS = 10_000;

/** Whether the node may still go back to 0.10.0, which would not open these files. */
async function mayGoBack({ dir, member }: Survey): Promise<boolean> {
  if (member === null) return false;
  try {
    const own = namedNode(await resolveCluster(dir), member.name);
    const { isFinalized, release } = await callAdminPort(own, "GET /finalize", FINALIZE_MS);
    return !isFinalized || release < SEALED_FILES_FORMAT;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return isSealed(dir); // a stopped node that is sealed may be one of 0.10.0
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
  for (const path of SECRET_PATHS) {
    const isFile = lstatSync(path, { throwIfNoEntry: false })?.isFile() === true;
    const stored = (isFile && readSmallFile(path)) || "";
    const token = tokens.get(path);
    if (token === undefined && stored === "") continue;
    const key = staysPlain && !hasSealedWord(stored) ? null : (seal?.key ?? null);
    const text = sealText(key, token === undefined ? openText(path, stored) : `${token}\n`);
    if (token !== undefined || text !== stored) texts.set(path, text);
  }
  return texts;
}
