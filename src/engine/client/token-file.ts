/**
 * A token in a file that may be replaced while a command runs, as Kubernetes does with a Secret.
 */
import { EngineError } from "../base/errors.ts";
import { readText } from "../os/read-whole.ts";

const TOKEN_LIMIT = { of: "a token file", bytesMax: 4_096 };

/** Puts the file's token into CAIRN_TOKEN, if there is a file. Returns whether the token is new. */
export async function loadTokenFile(path: string | undefined): Promise<boolean> {
  if (path === undefined) return false;
  const token = (await readText(path, TOKEN_LIMIT)).trim();
  if (token === "") throw new EngineError("BAD_OPTION", `--token-file ${path} is empty`);
  if (token === process.env["CAIRN_TOKEN"]) return false;
  process.env["CAIRN_TOKEN"] = token;
  return true;
}
