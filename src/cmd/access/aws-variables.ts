/**
 * The variables that keep the aws CLI and boto3 away from Amazon. Their releases before July 2023, such as
 * that of Debian 12, ignore AWS_ENDPOINT_URL. They do read botocore's own tables from AWS_DATA_PATH.
 */

import { existsSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { replaceFile } from "../../engine/os/replace-file.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import {
  botocoreFiles,
  endpointVariables,
  folderNameOf,
  SESSION_VARIABLES,
} from "../../engine/s3/api/client-settings.ts";
import { REGION } from "../../engine/s3/policy/keys.ts";

/** The endpoint if the cluster has none that can be reached. RFC 6761 says that it never resolves. */
export const NO_ENDPOINT = "http://no-s3-endpoint.invalid";

/** Writes the files for an S3 endpoint, which may be empty, and returns the variables. An empty one counts as unset. */
export async function awsVariables(
  s3: string,
  logLine: (text: string) => void,
): Promise<Record<string, string>> {
  const { env } = process;
  const endpoint = URL.canParse(s3) ? s3 : NO_ENDPOINT;
  const parent = join(stateFolder(), "aws");
  const folder = join(parent, folderNameOf(endpoint));
  for (const [name, text] of Object.entries(botocoreFiles(endpoint))) {
    const path = join(folder, name);
    await mkdir(dirname(path), { recursive: true, mode: 0o700 })
      .then(() => replaceFile(path, text, 0o644))
      .catch(() => {}); // another process may have written it meanwhile
    if (existsSync(path)) continue;
    logLine(`warning: cannot write ${path}, so an aws before 2.13 needs --endpoint-url`);
    break;
  }
  const own = env["AWS_DATA_PATH"]?.split(":").filter((each) => each && dirname(each) !== parent);
  const stale = SESSION_VARIABLES.filter((name) => name === "AWS_SESSION_TOKEN" || name in env);
  return {
    // Cairn accepts any region, and the shell's own may be meant for a backup's store.
    ...endpointVariables(endpoint, env["AWS_REGION"] || env["AWS_DEFAULT_REGION"] || REGION),
    ...("AWS_ENDPOINT_URL_S3" in env && { AWS_ENDPOINT_URL_S3: endpoint }),
    AWS_DATA_PATH: [folder, ...(own ?? [])].join(":"),
    ...Object.fromEntries(stale.map((name) => [name, ""])),
  };
}
