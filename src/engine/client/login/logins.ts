/**
 * A user's saved logins (docs/reference/access.md). Each is a private folder with a cluster's
 * addresses and token, and with its authority as a file that other programs can read too.
 */

import { existsSync } from "node:fs";
import { mkdir, readdir, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import {
  flag,
  optional,
  orNull,
  type ReceivedJson,
  schemaErrorIn,
  text,
  texts,
} from "../../base/shape.ts";
import { shellQuote } from "../../base/text.ts";
import type { ClusterAccess } from "../../calls/client-trust.ts";
import { parseObject } from "../../calls/http-answer.ts";
import { AUTHORITY_FILE } from "../../config/auto-tls-files.ts";
import { CONFIG_LIMIT, readBytes, readText } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { stateFolder } from "../../os/state-folder.ts";

const LOGIN_FILE = "login.json";
/** The file with the chosen login's name. No login's name begins with a dot. */
const CURRENT_FILE = ".current";
/** After this time, the next command asks the cluster for its members. */
const FOLLOW_MS = 3_600_000;
export const LOGIN_NAME = /^\w[\w.-]{0,252}$/;

const savedLogin = {
  /** The URLs of admin ports. */
  addresses: texts,
  token: orNull(text),
  /** Whether the user gave the authority, which is then replaced only by one that it vouches for. */
  isPinned: flag,
  /** The addresses that the members had when they were last asked. */
  members: optional(texts),
};
export type Login = ReceivedJson<typeof savedLogin> & { readonly name: string };

const loginsFolder = (): string => join(stateFolder(), "logins");
export const loginFolder = (name: string): string => join(loginsFolder(), name);
export const hasLogin = (name: string): boolean =>
  LOGIN_NAME.test(name) && existsSync(join(loginFolder(name), LOGIN_FILE));

export async function loginNames(): Promise<string[]> {
  return (await readdir(loginsFolder()).catch(() => [])).filter(hasLogin).sort();
}

/** Throws NOT_FOUND unless a login has this name. */
async function mustHaveLogin(name: string): Promise<void> {
  if (hasLogin(name)) return;
  const names = await loginNames();
  const known = names.length === 0 ? "there are none" : `the logins are ${names.join(", ")}`;
  throw new EngineError("NOT_FOUND", `no login is called ${JSON.stringify(name)}; ${known}`);
}

/** Reads a login. Throws NOT_FOUND, or BAD_CONFIG, whose message never quotes the file. */
export async function readLogin(name: string): Promise<Login> {
  await mustHaveLogin(name);
  const path = join(loginFolder(name), LOGIN_FILE);
  const fields = parseObject(await readBytes(path, CONFIG_LIMIT));
  const login = { ...fields, name } as Login;
  if (schemaErrorIn(savedLogin, fields) !== null || login.addresses.length === 0)
    throw new EngineError("BAD_CONFIG", `${path} is damaged: log in again`);
  return login;
}

/** Reads all logins that are intact. */
export async function readLogins(): Promise<Login[]> {
  const all = await Promise.all(
    (await loginNames()).map((name) => readLogin(name).catch(() => [])),
  );
  return all.flat();
}

/** Saves a login with its authority as PEM, or without one if public authorities vouch for the cluster. */
export async function saveLogin(login: Login, authority: string | null): Promise<void> {
  const { name } = login;
  await mkdir(loginFolder(name), { recursive: true, mode: 0o700 });
  const path = join(loginFolder(name), AUTHORITY_FILE);
  await (authority === null ? rm(path, { force: true }) : replaceFile(path, authority, 0o600));
  await writeLogin(login);
}

const writeLogin = ({ name, ...saved }: Login): Promise<void> =>
  replaceFile(join(loginFolder(name), LOGIN_FILE), `${JSON.stringify(saved)}\n`, 0o600);

/** Whether it is time to ask for the members again. */
export const isLoginDue = (name: string): Promise<boolean> =>
  stat(join(loginFolder(name), LOGIN_FILE)).then(
    ({ mtimeMs }) => Math.abs(Date.now() - mtimeMs) > FOLLOW_MS,
    () => false,
  );

/** The command that makes this login again. */
export function loginCommandOf({ name, addresses: [first = ""] }: Login): string {
  const address = first.replace(/^https:\/\//, "").replace(/:7102$/, "");
  return `cairn login ${shellQuote(address)}${name === address ? "" : ` --name ${name}`}`;
}

export async function currentLoginName(): Promise<string | null> {
  const name = await readText(join(loginsFolder(), CURRENT_FILE), CONFIG_LIMIT).catch(() => "");
  return hasLogin(name.trim()) ? name.trim() : null;
}

export async function chooseLogin(name: string): Promise<void> {
  await mustHaveLogin(name);
  await replaceFile(join(loginsFolder(), CURRENT_FILE), `${name}\n`, 0o600);
}

/** Removes a login. No other becomes the current one, since commands would then change their cluster unnoticed. */
export async function deleteLogin(name: string): Promise<void> {
  await mustHaveLogin(name);
  await rm(loginFolder(name), { recursive: true });
}

/** Serialises this process's changes of a login, since several nodes may answer at once. */
let changing = Promise.resolve();

/** Changes a saved login, and its authority if one is given. If it cannot be written, a later command tries again. */
export function changeLogin(
  name: string,
  changesOf: (login: Login) => Partial<Login>,
  authority?: string,
): Promise<void> {
  const change = async (): Promise<void> => {
    const login = await readLogin(name);
    const changed = { ...login, ...changesOf(login) };
    await (authority === undefined ? writeLogin(changed) : saveLogin(changed, authority));
  };
  changing = changing.then(change).catch(() => {});
  return changing;
}

/** Moves an address of a login to HTTPS, so that its token is no longer sent there in clear text. */
function secureAddress(name: string, origin: string, authority: string): Promise<void> {
  const plain = origin.replace(/^https:/, "http:");
  return changeLogin(
    name,
    ({ addresses }) => ({ addresses: addresses.map((each) => (each === plain ? origin : each)) }),
    authority,
  );
}

/** The file with a login's authority, or null if it has none. */
export function savedAuthorityPath(name: string): string | null {
  const path = join(loginFolder(name), AUTHORITY_FILE);
  return existsSync(path) ? path : null;
}

export function accessOfLogin({ name, addresses, token, isPinned }: Login): ClusterAccess {
  const origins = isPinned ? [] : addresses.filter((each) => each.startsWith("https:"));
  return {
    tls: null,
    onSecured: (origin, authority) => secureAddress(name, origin, authority),
    lookup: { origins, token: token ?? "", path: savedAuthorityPath(name) },
  };
}
