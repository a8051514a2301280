/**
 * `node run --single` (docs/deployment.md): a cluster of one, which needs no list of peers and no
 * secret. It knows itself by an address that stays the same under any host name.
 */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import type { ConfigValues, TomlTable } from "../../config/checked-edit.ts";
import { CONFIG_FILE } from "../../config/config.ts";
import { sealText } from "../../config/seal/texts.ts";
import { hasRunSingle } from "../../config/single-marker.ts";
import { mustBeSingleNode, singleListenHost } from "../../operations/join/single.ts";
import { type Endpoint, endpointText, LOOPBACK_HOST, parseEndpoint } from "../../os/endpoint.ts";
import { makeWritableFolder } from "../../os/make-folder.ts";
import { random } from "../../os/random.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { FIXED_PORTS } from "../directory/cluster-folder.ts";
import { applySeal } from "../directory/seal.ts";
import type { EventLog } from "../events/event-log.ts";
import {
  anyAddress,
  isAnyAddress,
  listenAddresses,
  listenOverrides,
  portOverrides,
} from "./listen.ts";
import { mergeConfigValues, readStoredConfig, type StartSettings } from "./settings.ts";

const TOKEN_FILE = "secret";
const SECRET_BYTES = 32;
export const DEFAULT_NODE_NAME = "a";

/**
 * Completes the settings with this node as the only peer. Without `events` it writes nothing. Throws
 * BAD_OPTION for a member of a larger cluster.
 */
export async function singleSettings(
  settings: StartSettings,
  events: EventLog | null,
): Promise<StartSettings> {
  const { dir } = settings;
  const isNew = !existsSync(join(dir, CONFIG_FILE));
  const stored = await readStoredConfig(dir);
  const members = [stored["member"] ?? []].flat().map((member) => member["name"]);
  mustBeSingleNode(dir, members);
  // The first `--single` start sets the default ports, even in a restored directory that has others.
  const isFirst = isNew || !hasRunSingle(dir);
  const listenHost = singleListenHost(settings.listenHost, isFirst, anyAddress);
  const values = mergeConfigValues(isFirst ? await usualPorts(listenHost) : {}, settings.values);
  const given = { ...settings, listenHost };
  const { listen = {} } = mergeConfigValues(
    { listen: stored["listen"] ?? {} },
    await listenOverrides(given, stored),
    values,
  );
  Object.assign(listen, portOverrides(settings.ports, listen)["listen"]);
  const name = settings.name ?? nodeId(String(stored["node"]?.["name"] ?? DEFAULT_NODE_NAME));
  const addressOf = (port: string): Endpoint => {
    const bound = parseEndpoint(String(listen[port]));
    if (bound === null) throw new EngineError("BAD_CONFIG", `listen.${port} must be HOST:PORT`);
    return isAnyAddress(bound.host) ? { ...bound, host: LOOPBACK_HOST } : bound;
  };
  const self = { name, peer: addressOf("peer"), admin: addressOf("admin"), log: addressOf("log") };
  const has = (token: string): boolean => (listen[token] ?? listen[`${token}File`]) !== undefined;
  const tokens: TomlTable = {};
  if (!has("adminToken") && events === null) tokens["adminToken"] = random(SECRET_BYTES).toHex();
  if (!has("adminToken") && events !== null)
    tokens["adminTokenFile"] = await keepSecret(settings, events);
  // The log token is random and never shown, since the admin token can add entries too.
  if (!has("logToken")) tokens["logToken"] = random(SECRET_BYTES).toHex();
  return { ...given, name, peers: [self], values: mergeConfigValues(values, { listen: tokens }) };
}

async function usualPorts(host: string | null): Promise<ConfigValues> {
  const self = { peer: { host: LOOPBACK_HOST, port: FIXED_PORTS[0] ?? 0 } };
  const addresses = Object.entries(await listenAddresses(self, [], host));
  return { listen: Object.fromEntries(addresses.map(([port, at]) => [port, endpointText(at)])) };
}

/** Creates the admin token's file if it is missing, and returns its name within the directory. */
async function keepSecret({ dir, seal }: StartSettings, events: EventLog): Promise<string> {
  const file = join(dir, TOKEN_FILE);
  if (existsSync(file)) return TOKEN_FILE;
  await makeWritableFolder("--dir", dir);
  await applySeal({ dir }, seal, events);
  await replaceFile(file, sealText(seal?.key ?? null, `${random(SECRET_BYTES).toHex()}\n`), 0o600);
  events.info("secret made, which is also the admin token", { file });
  return TOKEN_FILE;
}
