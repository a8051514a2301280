/**
 * Reads what `cairn node install` needs to know of this machine, and changes nothing.
 */

import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { hostname, networkInterfaces } from "node:os";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { shellQuote } from "../../../engine/base/text.ts";
import { CONFIG_FILE } from "../../../engine/config/config.ts";
import { readSealSetting } from "../../../engine/config/seal/setting.ts";
import { SEAL_KEY_VARIABLE } from "../../../engine/config/seal/sources.ts";
import { tokensInFile } from "../../../engine/config/security-config.ts";
import { type Peer, readStoredConfig } from "../../../engine/node/join/settings.ts";
import type { Variables } from "../../../engine/operations/install/choices.ts";
import {
  DEFAULT_DIR,
  ENV_PATH,
  type FoundNode,
  type ListedPeer,
  SECRET_PATH,
  UNIT_PATH,
} from "../../../engine/operations/install/choices.ts";
import { isLoopback } from "../../../engine/os/endpoint.ts";
import { resolveDirOption } from "../../../engine/os/make-folder.ts";
import { addressesOf } from "../../../engine/os/own-name.ts";
import { Refusal } from "../../cli/refusal.ts";
import { isRoot, mustBeUser } from "../unit.ts";
import { checkVariableLines, variablesIn } from "../variables-file.ts";
import type { InstallContext } from "./options.ts";
import { type InstalledUnit, parseUnit, readSmallFile, tryTool } from "./service.ts";

export type Survey = FoundNode & {
  readonly unit: InstalledUnit | null;
  readonly envText: string;
  readonly user: string;
  /** The user's ID, or null if there is no such user yet. */
  readonly uid: number | null;
};

export const ownerOf = (path: string): number | undefined =>
  statSync(path, { throwIfNoEntry: false })?.uid;

export const entriesOf = (dir: string): string[] =>
  existsSync(dir) ? readdirSync(dir).filter((name) => name !== "lost+found") : [];

/** Looks a user up. A numeric one needs no entry. */
export function idsOf(user: string): { uid: number; gid: number } | null {
  const numeric = /^\d+$/.test(user) ? user : null;
  const [uid, gid] = ["-u", "-g"].map((which) => tryTool("id", which, user) ?? numeric);
  return uid == null ? null : { uid: Number(uid), gid: Number(gid) };
}

export const OTHERS_ENTER = 0o001;

/** Throws BAD_OPTION if a node that is handed over lies below a folder that only root may enter. */
export function mustBeReachable({ dir, user, member, unit }: Survey): void {
  if (member === null || unit !== null || ownerOf(dir) !== 0 || isRoot(user)) return;
  for (let folder = dirname(dir); folder !== dirname(folder); folder = dirname(folder)) {
    const { uid, gid, mode } = statSync(folder);
    if (uid === 0 && gid === 0 && (mode & OTHERS_ENTER) === 0)
      throw new EngineError(
        "BAD_OPTION",
        `${user} could not reach ${dir}, since only root may enter ${folder}`,
        {
          hint: `run \`mv -T ${shellQuote(dir)} ${DEFAULT_DIR}\` and leave out --dir, or run \`chmod o+x ${shellQuote(folder)}\``,
        },
      );
  }
}

export async function surveyMachine(
  { options: asked, words }: InstallContext,
  given: Variables,
): Promise<Survey> {
  const unitText = readSmallFile(UNIT_PATH);
  const unit = unitText === null ? null : parseUnit(unitText);
  const envFile = unit === null ? ENV_PATH : unit.envFile;
  const envText = (envFile && readSmallFile(envFile)) ?? "";
  if (envFile !== null && envText !== "") checkVariableLines(envFile, readFileSync(envFile));
  const variables = variablesIn(envText);
  const usual = unit?.dir ?? (variables["CAIRN_DIR"] || DEFAULT_DIR);
  const dir = resolveDirOption("--dir", asked.dir ?? usual);
  const env = { ...variables, ...given };
  const [file, command] = [env["CAIRN_SEAL_KEY_FILE"], env["CAIRN_SEAL_KEY_COMMAND"]];
  // The stored settings open only with the service's seal key.
  if (file || command || env[SEAL_KEY_VARIABLE]) readSealSetting(dir, { file, command, env });
  const { node, cluster, listen = {} } = await readStoredConfig(dir);
  const member = node ? { name: String(node["name"]), cluster: String(cluster?.["id"]) } : null;
  const owner = ownerOf(dir);
  const ownerName =
    member === null || owner === 0 ? null : (tryTool("id", "-un", String(owner)) ?? String(owner));
  const user = asked.user ?? unit?.user ?? ownerName ?? "cairn";
  mustBeUser(user);
  if (asked.user === undefined && isRoot(user))
    throw new Refusal(
      "BAD_OPTION",
      "this machine's service runs as root, which only --user root keeps: to hand the node to the user cairn, first run `cairn node uninstall`",
      [[...words, "--user", "root"]],
    );
  const isSameUser = user === unit?.user || (isRoot(user) && isRoot(unit?.user ?? ""));
  if (unit !== null && (dir !== unit.dir || !isSameUser))
    throw new EngineError(
      "BAD_OPTION",
      `this machine's service runs in ${unit.dir} as ${unit.user}, not in ${dir} as ${user}: to change that, first run \`cairn node uninstall\``,
    );
  const ids = idsOf(user);
  const entries = entriesOf(dir);
  const inner = entries.find((name) => existsSync(join(dir, name, CONFIG_FILE)));
  if (member === null && inner !== undefined)
    throw new EngineError(
      "NODE_EXISTS",
      `${dir} holds the directory of a node: to install that one, give --dir ${shellQuote(join(dir, inner))}`,
    );
  // A node's directory of root's, such as a restored one, is handed over to the service's user.
  const isHandedOver = member !== null && owner === 0;
  if (entries.length > 0 && owner !== ids?.uid && !isHandedOver)
    throw new EngineError(
      "BAD_OPTION",
      `${dir} is not empty, and does not belong to ${user}: run \`chown -R ${user}: ${shellQuote(dir)}\`, or give its owner as --user, or an empty directory as --dir`,
    );
  const inFile = (path: unknown): string | undefined => {
    const tokens = path ? tokensInFile(resolve(dir, String(path))) : "";
    return typeof tokens === "string" ? undefined : tokens[0];
  };
  const secret = [
    inFile(variables["CAIRN_SECRET_FILE"]),
    variables["CAIRN_SECRET"],
    ...["joinToken", "adminToken"].map((key) => inFile(listen[`${key}File`]) ?? listen[key]),
    inFile(SECRET_PATH),
  ].find(Boolean);
  return {
    dir,
    unit,
    hasUnit: unit !== null,
    envText,
    variables,
    member,
    user,
    secret: secret === undefined ? null : String(secret),
    uid: ids?.uid ?? null,
  };
}

export const machineName = (): string => hostname().toLowerCase().replace(/\..*/, "");

export async function matchPeer({ name, peer: { host } }: Peer): Promise<ListedPeer> {
  if (host.replace(/\..*/, "") === machineName()) return { name, host, match: "name" };
  const own = Object.values(networkInterfaces()).flatMap((all) => all ?? []);
  const isOwn = (await addressesOf(host)).some(
    (each) => isLoopback(each) || own.some(({ address }) => address === each),
  );
  return { name, host, match: isOwn ? "address" : null };
}
