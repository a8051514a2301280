/**
 * The options and variables from which `cairn node run` starts a node (docs/deployment.md).
 */

import { resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { nodeId } from "../../engine/base/ids.ts";
import { envVariableOf } from "../../engine/base/option-variable.ts";
import type { ConfigValues, TomlTable } from "../../engine/config/checked-edit.ts";
import type { startOptions } from "../../engine/config/settings/start-options.ts";
import { SETTINGS } from "../../engine/config/settings/table.ts";
import {
  type ChosenPorts,
  NODE_PORT_NAMES,
  parseListenHost,
} from "../../engine/node/join/listen.ts";
import type { StartSettings } from "../../engine/node/join/settings.ts";
import {
  type EmptyVariable,
  judgeEmptyVariables,
} from "../../engine/operations/join/empty-variables.ts";
import { waiversOf } from "../../engine/operations/join/protection.ts";
import { parseEndpoint } from "../../engine/os/endpoint.ts";
import { resolveDirOption } from "../../engine/os/make-folder.ts";
import type { Presets } from "../../engine/s3/admin/presets.ts";
import type { Context } from "../cli/spec.ts";

const PORT_NAMES = [...NODE_PORT_NAMES, "console", "website"] as const;

/** The options whose setting an empty variable does not remove, since it protects the node. */
const GUARDED_OPTIONS = [
  { option: "secret-file", section: "listen", setting: "adminToken" },
  ...SETTINGS.flatMap(({ option, section, name, owner, isProtection }) =>
    option === undefined || !isProtection || owner === "cluster"
      ? []
      : { option: option.name, section, setting: name.replace(/File$/, "") },
  ),
] as { option: TextName; section: string; setting: string }[];

type Options = Context<typeof startOptions>["options"] & {
  readonly hasNoConsole?: boolean;
  /** The variable that holds the seal key, in place of CAIRN_SEAL_KEY. */
  readonly sealKeyVariable?: string | undefined;
  /** The variables to read in place of this process's. */
  readonly variables?: NodeJS.ProcessEnv;
};
type TextName = Extract<(typeof startOptions)[number], { type: "string" }>["name"];
/** One option's changes to a section of config.toml. An undefined value removes its key. */
type Change = readonly [section: string, table: TomlTable];

const variablesOf = ({ variables = process.env }: Options): NodeJS.ProcessEnv => variables;

/** An option's value: empty if the setting is to be removed, and undefined if it stays unchanged. */
function givenIn(options: Options, name: TextName): string | undefined {
  if (GUARDED_OPTIONS.some(({ option }) => option === name)) return options[name];
  return options[name] ?? (variablesOf(options)[envVariableOf({ name })] === "" ? "" : undefined);
}

/** The variable that holds a token itself, such as `CAIRN_SECRET` in place of `CAIRN_SECRET_FILE`. */
const valueVariableOf = (name: TextName): string => envVariableOf({ name }).replace(/_FILE$/, "");
const valueIn = (options: Options, name: TextName): string | undefined =>
  variablesOf(options)[valueVariableOf(name)]?.trim() || undefined;

const emptyVariablesOf = (options: Options): EmptyVariable[] =>
  GUARDED_OPTIONS.flatMap((guarded) => {
    const { option } = guarded;
    if ((options[option] ?? valueIn(options, option)) !== undefined) return [];
    const names = [envVariableOf({ name: option }), valueVariableOf(option)];
    const variable = names.find((name) => variablesOf(options)[name]?.trim() === "");
    return variable === undefined ? [] : { ...guarded, variable };
  });

const setsAny = (table: TomlTable): boolean =>
  Object.values(table).some((each) => each !== undefined);

/** The settings for a token, which comes from a file or a variable, never from the command line. */
function tokenValues(setting: string, file: string | undefined, value?: string): TomlTable {
  if (file === undefined && value === undefined) return {};
  if (value && !file) return { [setting]: value, [`${setting}File`]: undefined };
  const old = `old${setting.charAt(0).toUpperCase()}${setting.slice(1)}`;
  const path = file ? resolve(file) : undefined;
  return { [setting]: undefined, [old]: undefined, [`${setting}File`]: path };
}

type Judgement = ReturnType<typeof judgeEmptyVariables>;

function tokenChangesOf(options: Options, { verdicts, isSecretForJoining }: Judgement): Change[] {
  const token = (setting: string, option: TextName): TomlTable =>
    tokenValues(setting, options[option], valueIn(options, option));
  const keeps = (name: TextName): boolean =>
    verdicts.some(({ option, fate }) => option === name && fate === "kept");
  const admin = token("adminToken", "admin-token-file");
  const secret = token(isSecretForJoining ? "joinToken" : "adminToken", "secret-file");
  const hasToken =
    setsAny(secret) || setsAny(admin) || keeps("secret-file") || keeps("admin-token-file");
  if (options.peers !== undefined && !hasToken)
    throw new EngineError(
      "BAD_OPTION",
      "--peers needs --secret-file; `openssl rand -hex 32` makes a secret",
    );
  // An empty option removes the separate admin token. The cluster secret then replaces it, and is no
  // join token.
  const isUndone = Object.keys(admin).length > 0 && !setsAny(admin) && !keeps("secret-file");
  return [
    isUndone ? tokenValues("joinToken", "") : {},
    admin,
    secret,
    token("readToken", "read-token-file"),
    token("logToken", "log-token-file"),
  ].map((table) => ["listen", table]);
}

const AUTO_TLS_KEYS = ["auto", "names", "lifetimeMs"];
const OWN_TLS_KEYS = ["cert", "key", "ca"];

const removalOf = (keys: readonly string[]): TomlTable =>
  Object.fromEntries(keys.map((key) => [key, undefined]));

/** The changes by which one way to get a certificate takes the place of the other. */
function tlsModeValues({ tls: mode, "tls-cert": cert }: Options): TomlTable {
  if (mode && cert)
    throw new EngineError("BAD_OPTION", `--tls ${mode} and --tls-cert exclude each other`);
  if (mode === "auto") return { ...removalOf(OWN_TLS_KEYS), auto: true };
  if (mode === "off")
    return removalOf(SETTINGS.flatMap(({ section, name }) => (section === "tls" ? name : [])));
  if (mode) throw new EngineError("BAD_OPTION", `--tls is "${mode}", expected auto or off`);
  return mode === "" || cert ? removalOf(AUTO_TLS_KEYS) : {};
}

function changesOf(typed: Options, judgement: Judgement): Change[] {
  const options = { ...typed };
  for (const { option, fate } of judgement.verdicts)
    if (fate !== "kept") options[option as TextName] = "";
  const plain = SETTINGS.flatMap(({ section, name, option }): Change[] => {
    const given = option?.read && givenIn(options, option.name as TextName);
    if (option?.read === undefined || given === undefined) return [];
    const removed = [name, ...(option.dependents ?? [])];
    return [[section, given === "" ? removalOf(removed) : { [name]: option.read(given) }]];
  });
  return [
    // `portsOf` opens the port.
    ["listen", givenIn(options, "website-port") === "" ? removalOf(["website"]) : {}],
    ...tokenChangesOf(options, judgement),
    ["tls", tlsModeValues(options)],
    ...plain,
  ];
}

function portsOf(options: Options): ChosenPorts {
  const ports: Record<string, string> = {};
  for (const port of PORT_NAMES) {
    const given = options[`${port}-port`];
    // Kubernetes sets CAIRN_S3_PORT to such a URL if a Service is called cairn-s3.
    if (!given || given.startsWith("tcp://")) continue;
    if (!(parseEndpoint(given) ?? parseEndpoint(`localhost:${given}`))?.port)
      throw new EngineError("BAD_OPTION", `--${port}-port is "${given}", expected [HOST:]PORT`);
    ports[port] = given;
  }
  return ports;
}

async function withPeersFile(options: Options): Promise<Options> {
  const file = options["peers-file"];
  if (!file) return options;
  const { CONFIG_LIMIT, readText } = await import("../../engine/os/read-whole.ts");
  const peers = await readText(file, CONFIG_LIMIT).catch((cause: Error) => {
    throw new EngineError("BAD_OPTION", `--peers-file: ${cause.message}`, { cause });
  });
  const listed = peers
    .replace(/#.*/g, "")
    .split(/[\r\n,]/)
    .map((peer) => peer.trim())
    .filter((peer) => peer !== "");
  if (listed.length === 0)
    throw new EngineError("BAD_OPTION", `--peers-file ${file} lists no peer`);
  return { ...options, peers: listed.join() };
}

/** Builds a node's start settings from options and variables. Throws BAD_OPTION or BAD_CONFIG. */
export async function startSettingsOf(typed: Options): Promise<StartSettings> {
  const options = await withPeersFile(typed);
  const { mergeConfigValues, parsePeers, readConfigValues, readStoredConfig } = await import(
    "../../engine/node/join/settings.ts"
  );
  const { listen, "secret-file": secretFile } = options;
  if (options.single && options.peers !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      "--single and --peers exclude each other: leave out --single (CAIRN_SINGLE) to let the cluster grow",
    );
  const dir = resolveDirOption("--dir", options.dir);
  const { readSealSetting } = await import("../../engine/config/seal/setting.ts");
  const seal = readSealSetting(dir, {
    file: options["seal-key-file"],
    command: options["seal-key-command"],
    variable: options.sealKeyVariable,
    env: variablesOf(options),
  });
  const file = options.config ? await readConfigValues(options.config) : {};
  const empty = emptyVariablesOf(options);
  const judgement = judgeEmptyVariables(empty, {
    file,
    stored: empty.length === 0 ? {} : await readStoredConfig(dir),
    secret: secretFile ? resolve(secretFile) : valueIn(options, "secret-file"),
    givesAdminToken: Boolean(options["admin-token-file"] || valueIn(options, "admin-token-file")),
  });
  const changes = changesOf(options, judgement).filter(
    ([, table]) => Object.keys(table).length > 0,
  );
  const those = (sets: boolean): ConfigValues[] =>
    changes
      .filter(([, table]) => setsAny(table) === sets)
      .map(([section, table]) => ({ [section]: table }));
  const isClosed =
    options.hasNoConsole ||
    options["console-port"] === "" ||
    (!options.console && /^(0|false)$/.test(variablesOf(options)["CAIRN_CONSOLE"] ?? ""));
  const closing = isClosed ? { listen: { console: undefined } } : {};
  // An empty option does not override a setting in the config file.
  const values = mergeConfigValues(...those(false), file, ...those(true), closing);
  const emptied = Object.entries(typed).flatMap(([name, value]) => (value === "" ? name : []));
  return {
    dir,
    name: options.name === undefined ? null : nodeId(options.name),
    peers: options.peers === undefined ? null : parsePeers(options.peers),
    votes: !options["no-vote"],
    isSingle: options.single,
    listenHost: listen === undefined ? null : parseListenHost(listen),
    ports: portsOf(isClosed ? { ...options, "console-port": undefined } : options),
    values,
    seal,
    waivers: waiversOf(values, emptied),
    presetFiles: [options["s3-secret-key-file"], options["s3-identities-file"]].flatMap((path) =>
      path ? resolve(path) : [],
    ),
    emptyVariables: judgement.verdicts,
    isListenVariableEmpty: listen === undefined && variablesOf(options)["CAIRN_LISTEN"] === "",
  };
}

/** Whether to serve the console: with --console, or with --single unless CAIRN_CONSOLE or --config decides. */
export function wantsConsole(options: Options, { values }: StartSettings): boolean {
  const isNamed = "CAIRN_CONSOLE" in variablesOf(options) || "console" in (values["listen"] ?? {});
  return options.console || (options.single && !isNamed);
}

/** Whether new buckets honour ACLs. It takes MinIO's words for on and off too. Throws BAD_OPTION. */
export async function wantsPublicAcls(options: Options): Promise<boolean> {
  const { OFF, ON } = await import("../../engine/node/join/minio-openid.ts");
  const value = options["s3-public-acls"] || variablesOf(options)["CAIRN_S3_PUBLIC_ACLS"] || "off";
  if (ON.test(value) || OFF.test(value)) return ON.test(value);
  throw new EngineError(
    "BAD_OPTION",
    `CAIRN_S3_PUBLIC_ACLS or --s3-public-acls is ${JSON.stringify(value)}, expected on or off`,
  );
}

/** The S3 key, buckets and identities to create at startup, or undefined without any. Throws BAD_OPTION. */
export async function readS3Presets(
  options: Options,
  ofServer?: Presets,
): Promise<Presets | undefined> {
  const presets = ofServer ?? (await readKeyAndBuckets(options));
  const file = options["s3-identities-file"];
  const { CONFIG_LIMIT } = await import("../../engine/os/read-whole.ts");
  const { readOpened } = await import("../../engine/config/seal/texts.ts");
  const text = file
    ? await readOpened(file, CONFIG_LIMIT).catch((cause: Error) => {
        throw new EngineError("BAD_OPTION", `--s3-identities-file: ${cause.message}`, { cause });
      })
    : variablesOf(options)["CAIRN_S3_IDENTITIES"];
  const audience = options["s3-kubernetes-audience"];
  if (!text?.trim() && !audience) return presets;
  const others = { ...presets?.identities };
  if (audience)
    others.issuers = { ...others.issuers, kubernetes: { isKubernetes: true, audience } };
  const { parseIdentities } = await import("../../engine/s3/identity/settings.ts");
  const identities = parseIdentities(text?.trim() ? text : "{}", presets?.key?.accessKey, others);
  return { key: null, buckets: [], ...presets, identities };
}

async function readKeyAndBuckets(options: Options): Promise<Presets | undefined> {
  const { KEY_FILE_LIMIT } = await import("../../engine/os/read-whole.ts");
  const { readOpened } = await import("../../engine/config/seal/texts.ts");
  const { credentialsIn } = await import("../../engine/s3/identity/credentials.ts");
  const { parseBuckets } = await import("../../engine/s3/admin/presets.ts");
  const read = async (file?: string, value?: string): Promise<string | undefined> =>
    (file ? await readOpened(file, KEY_FILE_LIMIT) : value)?.trim() || undefined;
  const buckets = parseBuckets(options["s3-buckets"] ?? "");
  try {
    const accessKey = await read(options["s3-access-key-file"], options["s3-access-key"]);
    const secretKey = await read(
      options["s3-secret-key-file"],
      variablesOf(options)["CAIRN_S3_SECRET_KEY"],
    );
    // CAIRN_S3_SECRET_KEY alone creates no key, since it may be set only for `cairn s3 key create`.
    const isAsked = accessKey !== undefined || Boolean(options["s3-secret-key-file"]);
    const key = isAsked ? credentialsIn({ accessKey: accessKey ?? "", secretKey }) : null;
    return key === null && buckets.length === 0 ? undefined : { key, buckets };
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause);
    throw new EngineError("BAD_OPTION", `CAIRN_S3_ACCESS_KEY and CAIRN_S3_SECRET_KEY: ${why}`, {
      cause,
    });
  }
}
