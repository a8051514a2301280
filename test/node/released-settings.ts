/**
 * The directories of `fixtures/formats/settings-v1`. The released binaries wrote them, each started on
 * loopback with TLS and tokens. The files that their configs name are made again here.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Prng, pickRandom } from "../../src/engine/base/prng.ts";
import { startOptions } from "../../src/engine/config/settings/start-options.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import type { Variables } from "./started-with.ts";

export const RELEASED = [
  "0.4.0-files",
  "0.4.0-values",
  "0.5.0-files",
  "0.5.0-values",
  "0.5.0-single",
];
const TLS_FILES = ["tls-cert", "tls-key", "tls-ca", "tls-client-ca"];
const TOKENS = ["secret", "read-token", "log-token", "admin-token"];
const FIXTURES = join(import.meta.dir, "../../fixtures/formats/settings-v1");
const FIRST_PORT = 27_101;

const variableOf = (name: string): string => `CAIRN_${name.toUpperCase().replaceAll("-", "_")}`;
const VARIABLES = [...startOptions.map(({ name }) => name), ...TOKENS, "s3-secret-key"].map(
  variableOf,
);
export const ALL_EMPTY: Variables = Object.fromEntries(VARIABLES.map((name) => [name, ""]));

/** `variables` are those with which the release was started. */
export async function releasedNode(name: string, ports: readonly number[] = []) {
  const folder = await emptyFolder();
  const path = (file: string): string => join(folder.path, file);
  await Bun.$`tar --no-same-owner -xzf ${FIXTURES}/${name}.tar.gz -C ${folder.path}`;
  const config = readFileSync(path("node/config.toml"), "utf8")
    .replaceAll("/tmp/cairn-settings", folder.path)
    .replace(/(?<=127\.0\.0\.1:)\d+/g, (port) => String(ports[Number(port) - FIRST_PORT] ?? port));
  const variables: Variables = name.endsWith("single")
    ? { CAIRN_SINGLE: "1", CAIRN_CONSOLE: "0" }
    : { CAIRN_NAME: "a", CAIRN_PEERS: `a=127.0.0.1:${ports[0] ?? FIRST_PORT}` };
  variables["CAIRN_LISTEN"] = "127.0.0.1";
  for (const file of TLS_FILES) variables[variableOf(file)] = path(file);
  for (const token of TOKENS.filter((each) => config.includes(each))) {
    if (name.endsWith("files")) variables[variableOf(`${token}-file`)] = path(token);
    else variables[variableOf(token)] = `${token}-of-the-fixture`;
  }
  const reset = (): void => {
    writeFileSync(path("node/config.toml"), config);
    for (const file of [...TLS_FILES, ...TOKENS])
      writeFileSync(path(file), `${file}-of-the-fixture`, { mode: 0o600 });
  };
  reset();
  return {
    dir: path("node"),
    path,
    variables,
    reset,
    [Symbol.asyncDispose]: () => folder[Symbol.asyncDispose](),
  };
}

/** Each variable of `node run` is as it was, empty or absent. */
export function drawVariables(rng: Prng, former: Variables): Variables {
  const drawn = VARIABLES.map((name) => [name, pickRandom(rng, [former[name] ?? null, "", null])]);
  const variables: Variables = Object.fromEntries(drawn.filter(([, value]) => value !== null));
  // A list of peers is refused without a name, or without any mention of the secret.
  if (!variables["CAIRN_NAME"] || !("CAIRN_SECRET" in variables)) delete variables["CAIRN_PEERS"];
  return variables;
}
