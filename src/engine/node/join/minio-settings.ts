/**
 * Translates MinIO's options, variables and folders for `node run --single` (docs/reference/server.md).
 * It writes nothing, so a refusal leaves the directory as it was.
 */

import { existsSync, readdirSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { CONFIG_FILE } from "../../config/config.ts";
import { WEBHOOK_VARIABLES, webhooksFromVariables } from "../../config/webhook-config.ts";
import { type Endpoint, endpointText, LOOPBACK_HOST, parseEndpoint } from "../../os/endpoint.ts";
import { KEY_FILE_LIMIT, readText } from "../../os/read-whole.ts";
import { type Presets, parseBuckets } from "../../s3/admin/presets.ts";
import type { MinioMode } from "../../s3/api/call.ts";
import { credentialsIn } from "../../s3/identity/credentials.ts";
import { REGION, type S3Credentials } from "../../s3/policy/keys.ts";
import { isBucketName } from "../../s3/protocol/request.ts";
import { FIXED_PORTS } from "../directory/cluster-folder.ts";
import { anyAddress, NODE_PORT_NAMES, parseListenHost, portOf } from "./listen.ts";
import { chosenDir } from "./minio-drive.ts";
import { OFF, ON, OPENID_VARIABLES, openIdFromVariables } from "./minio-openid.ts";
import { minioDataWarning } from "./start.ts";

type Variables = Readonly<Record<string, string | undefined>>;
type Options = Record<"address" | "console-address" | "certs-dir", string | undefined>;
type Flags = { readonly quiet: boolean };
export type MinioTranslation = {
  readonly words: readonly string[];
  readonly hasNoConsole: boolean;
  readonly sealKeyVariable: string | undefined;
  readonly presets: Presets;
  readonly mode: MinioMode;
  readonly warnings: readonly string[];
};

/** The options that `cairn server` shares with `node run`. */
const SHARED_OPTIONS = ["tls", "tls-names", "website-port", "website-domain"] as const;
type SharedOptions = { readonly [name in (typeof SHARED_OPTIONS)[number]]?: string | undefined };

const S3_PORT = 9_000;
const KNOWN =
  /^MINIO_((ROOT_USER|ROOT_PASSWORD|ACCESS_KEY|(KMS_)?SECRET_KEY)(_FILE)?|(CONSOLE_)?ADDRESS|(API|CONSOLE)_PORT_NUMBER|SITE_REGION|REGION(_NAME)?|DOMAIN|BROWSER|DEFAULT_BUCKETS|API_CORS_ALLOW_ORIGIN|SCHEME|ARGS|VOLUMES|ENDPOINTS)$/;
/** MinIO's security settings: a pattern for `NAME=VALUE`, and a description of the feature that it requests. */
const PROTECTIONS: readonly (readonly [RegExp, string])[] = [
  [/^MINIO_(KMS(?!_SECRET_KEY(_FILE)?=)|SSE)_/, "encryption by a key service, or of every object"],
  [
    /^MINIO_(IDENTITY(?!_OPENID_)|POLICY_(PLUGIN|OPA)|IAM_(OPA|JWKS))_/,
    "access control by another service",
  ],
  [/^MINIO_AUDIT_(?!WEBHOOK_)/, "an audit log in another service than a webhook"],
  [/^MINIO_AUDIT_WEBHOOK_CLIENT_/, "a client certificate for the audit webhook"],
  [/^MINIO_WORM=/, "a lock on every object"],
  [/^MINIO_(DISTRIBUTED_|STORAGE_CLASS_\w+=EC:[1-9]|VOLUMES=.*(\.\.\.|\S \S))/, "several drives"],
  [/^MINIO_CONFIG(_ENV_FILE)?=/, "the settings in a file of MinIO's"],
];
/** The variables that give the seal key. MinIO's static key serves as one. */
const SEAL_VARIABLES = [
  "MINIO_KMS_SECRET_KEY",
  "MINIO_KMS_SECRET_KEY_FILE",
  "CAIRN_SEAL_KEY",
  "CAIRN_SEAL_KEY_FILE",
  "CAIRN_SEAL_KEY_COMMAND",
];
const SECRETS_FOLDER = "/run/secrets";
/** The variables that MinIO's image defines. Each counts only if its file exists. */
const IMAGE_FILES: Variables = {
  MINIO_ROOT_USER_FILE: "access_key",
  MINIO_ROOT_PASSWORD_FILE: "secret_key",
  MINIO_ACCESS_KEY_FILE: "access_key",
  MINIO_SECRET_KEY_FILE: "secret_key",
  MINIO_KMS_SECRET_KEY_FILE: "kms_master_key",
  MINIO_CONFIG_ENV_FILE: "config.env",
};
/** Matches the node's own folders, whose names could be mistaken for buckets. */
const OWN_FOLDER = /^(store|log|small|chunks|volumes|merge)$/;
const OWN_FILE = /^(secret|single|identity|replacing|recheck|last-backup|receipt-keys)$/;
/** Matches the placeholder files with which Git keeps an otherwise empty folder. */
const PLACEHOLDER = /^\.(gitkeep|keep|gitignore)$/;

function refuse(why: string): never {
  throw new EngineError("BAD_OPTION", why);
}

/** Translates a MinIO command line and environment into Cairn's options. Throws BAD_OPTION. */
export async function translateMinio(
  drives: readonly string[],
  options: Options & SharedOptions & Flags,
  variables: Variables,
): Promise<MinioTranslation> {
  const env = withoutAbsentFiles(variables);
  const warnings: string[] = [];
  const dir = chosenDir(drives, env, warnings);
  const foreign = minioDataWarning(dir);
  if (foreign !== null) refuse(foreign);
  const names = Object.keys(env).filter((name) => name.startsWith("MINIO_") && env[name]);
  for (const name of names) mustAskNoProtection(name, env[name] ?? "");
  if (!env["CAIRN_TLS_CERT"] && options.tls !== "auto") rejectMinioTls(options["certs-dir"], env);
  // The node reads the webhooks itself, but only after it has prepared its directory.
  for (const purpose of ["NOTIFY", "AUDIT"] as const) webhooksFromVariables(env, purpose);
  const understood = [KNOWN, WEBHOOK_VARIABLES, OPENID_VARIABLES];
  const ignored = names.filter((name) => !understood.some((each) => each.test(name))).sort();
  const identities = openIdFromVariables(env);
  if (env["CAIRN_S3_ACCESS_KEY"]) ignored.push("CAIRN_S3_ACCESS_KEY");
  const isDomainUrl = /^https?:\/\//i.test(env["MINIO_DOMAIN"] ?? "");
  if (isDomainUrl) warnings.push("MINIO_DOMAIN is a URL instead of a domain, and has no effect");
  if (ignored.length > 0) warnings.push(`these variables have no effect: ${ignored.join()}`);
  const checked = (name: string, expected: string, ...forms: RegExp[]): string | undefined => {
    const value = env[name] || undefined;
    if (value === undefined || forms.some((form) => form.test(value))) return value;
    return refuse(`${name} is ${JSON.stringify(value)}, expected ${expected}`);
  };
  const host = isDomainUrl ? null : checked("MINIO_DOMAIN", "one domain", /^[a-z0-9.-]+(:\d+)?$/i);
  const domain = host?.replace(/:\d+$/, "") ?? env["CAIRN_S3_DOMAIN"];
  const region = ["MINIO_REGION", "MINIO_SITE_REGION", "MINIO_REGION_NAME"]
    .map((name) => checked(name, "a region", /^[\w-]+$/))
    .find(Boolean);
  const origins = checked("MINIO_API_CORS_ALLOW_ORIGIN", "one * per origin", /^(?!.*\*[^,]*\*)/);
  const words = ["node", "run", "--single", `--dir=${dir}`, ...listenWords(options, env)];
  words.push(`--s3-domain=${domain?.toLowerCase() ?? ""}`);
  for (const name of SHARED_OPTIONS)
    if (options[name] !== undefined) words.push(`--${name}=${options[name]}`);
  // Like the other ports, this one closes when nothing names it any more.
  if (options["website-port"] === undefined && !env["CAIRN_WEBSITE_PORT"])
    words.push("--website-port=");
  if (options.quiet) words.push("--log-level=warn");
  const [sealKeyVariable, ...others] = SEAL_VARIABLES.filter((name) => env[name]);
  if (others.length > 0) refuse(`${sealKeyVariable} and ${others[0]} exclude each other`);
  const sealKeyFile = env["MINIO_KMS_SECRET_KEY_FILE"];
  if (sealKeyFile) words.push(`--seal-key-file=${secretPathOf(sealKeyFile)}`);
  const buckets = bucketsOf(env, warnings);
  const folders = bucketFoldersIn(dir, warnings);
  return {
    words,
    sealKeyVariable,
    hasNoConsole: OFF.test(checked("MINIO_BROWSER", "on or off", ON, OFF) ?? "on"),
    presets: { key: await rootUserOf(env), buckets, identities, server: { folders } },
    mode: {
      region: region ?? REGION,
      origins: (origins ?? "*").toLowerCase().split(/\s*,\s*/),
      serviceHost:
        env["KUBERNETES_SERVICE_HOST"] && domain ? `minio.${domain.toLowerCase()}` : null,
    },
    warnings,
  };
}

/** Returns the path of a file that a `_FILE` variable names. Docker's secrets come first. */
function secretPathOf(file: string): string {
  const secret = resolve(SECRETS_FOLDER, file);
  return existsSync(secret) ? secret : file;
}

const withoutAbsentFiles = (env: Variables): Variables =>
  Object.fromEntries(
    Object.entries(env).filter(
      ([name, file = ""]) => file !== IMAGE_FILES[name] || existsSync(secretPathOf(file)),
    ),
  );

function mustAskNoProtection(name: string, value: string): void {
  if (name === "MINIO_API_ROOT_ACCESS" && !ON.test(value))
    refuse(`${name} turns the root user off, which this node cannot do`);
  const [, what] = PROTECTIONS.find(([pattern]) => pattern.test(`${name}=${value}`)) ?? [];
  if (what !== undefined && !OFF.test(value))
    refuse(`${name} asks for ${what}, which this node would not give`);
}

/** Lists a folder, or returns null if this user may not read it. */
function entriesOf(folder: string): string[] | null {
  try {
    return readdirSync(folder);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EACCES" ? null : [];
  }
}

/**
 * Throws BAD_OPTION if MinIO would enable TLS, as it does when it finds a certificate. Its image looks
 * below /root, and Bitnami's in /certs.
 */
function rejectMinioTls(given: string | undefined, env: Variables): void {
  const fix = "set CAIRN_TLS_CERT, CAIRN_TLS_KEY and CAIRN_TLS_CA, or CAIRN_TLS=auto";
  if (/^https$/i.test(env["MINIO_SCHEME"] ?? "")) refuse(`MINIO_SCHEME asks for TLS: ${fix}`);
  const usual = [`${env["HOME"]}/.minio/certs`, "/root/.minio/certs", "/certs"];
  for (const folder of given ? [given] : usual) {
    const entries = entriesOf(folder);
    if (entries?.includes("public.crt")) refuse(`${folder}/public.crt asks for TLS: ${fix}`);
    if (entries === null && (given || existsSync(dirname(folder))))
      refuse(`${folder} cannot be read, and may ask for TLS: remove it, or ${fix}`);
  }
}

function listenWords(options: Options, env: Variables): string[] {
  const addressOf = (option: keyof Options, ...names: string[]): Endpoint | undefined => {
    const name = names.find((each) => env[each] && !env[each].startsWith("tcp://"));
    const [source, text] = options[option]
      ? [`--${option}`, options[option]]
      : [name, env[name ?? ""]];
    if (text === undefined) return undefined;
    const [, port] = /^:?(\d+)$/.exec(text) ?? [];
    const at = parseEndpoint(port ? endpointText({ host, port: Number(port) }) : text);
    return at?.port ? at : refuse(`${source} is "${text}", expected [HOST]:PORT`);
  };
  const host = parseListenHost(env["CAIRN_LISTEN"] || anyAddress());
  const s3 = addressOf("address", "MINIO_ADDRESS", "MINIO_API_PORT_NUMBER", "CAIRN_S3_PORT");
  const names = ["MINIO_CONSOLE_ADDRESS", "MINIO_CONSOLE_PORT_NUMBER", "CAIRN_CONSOLE_PORT"];
  const at = s3 ?? { host, port: S3_PORT };
  const console = addressOf("console-address", ...names) ?? { ...at, port: at.port + 1 };
  return [
    `--listen=${env["CAIRN_LISTEN"] || "127.0.0.1"}`,
    `--s3-port=${endpointText(at)}`,
    `--console-port=${endpointText(console)}`,
    ...otherPortWords(env),
  ];
}

/** Builds the options for all ports but S3. All are given, so that unsetting a variable restores the default. */
function otherPortWords(env: Variables): string[] {
  const host = parseListenHost(env["CAIRN_LISTEN"] || LOOPBACK_HOST);
  const first = { host, port: FIXED_PORTS[0] ?? 0 };
  return NODE_PORT_NAMES.filter((name) => name !== "s3").map((name) => {
    const given = env[`CAIRN_${name.toUpperCase()}_PORT`]?.replace(/^tcp:\/\/.*/, "");
    const port = Number(given || portOf(first, name));
    const at = endpointText({ host: name === "nbd" ? LOOPBACK_HOST : host, port });
    return `--${name}-port=${Number.isNaN(port) ? given : at}`;
  });
}

/** Reads MinIO's root credentials. As in MinIO, `_FILE` variables win, and the legacy names are a fallback. The secrets of its image come last. */
async function rootUserOf(env: Variables): Promise<S3Credentials> {
  const isSet = (name: string): boolean => Boolean(env[name] || env[`${name}_FILE`]);
  const newer = ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"] as const;
  const older = ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"] as const;
  const names = !newer.some(isSet) && older.some(isSet) ? older : newer;
  const read = async (name: string): Promise<string> => {
    const usual = join(SECRETS_FOLDER, IMAGE_FILES[`${name}_FILE`] ?? "");
    const file = env[`${name}_FILE`] || (!env[name] && existsSync(usual) && usual);
    if (!file) return env[name]?.trim() || refuse(`${name} is not set, and has no default`);
    return (await readText(secretPathOf(file), KEY_FILE_LIMIT)).trim();
  };
  try {
    const key = { accessKey: await read(names[0]), secretKey: await read(names[1]) };
    return credentialsIn(key) ?? key;
  } catch (error) {
    return refuse(`${names.join(" and ")}: ${(error as Error).message}`);
  }
}

/** Parses Bitnami's `MINIO_DEFAULT_BUCKETS`: `NAME[:POLICY],…`, with the policies of `mc anonymous set`. */
function bucketsOf(env: Variables, warnings: string[]): Presets["buckets"] {
  const items = [...new Set(env["MINIO_DEFAULT_BUCKETS"]?.match(/[^\s,;]+/g))].map((item) => {
    const [, name = "", policy] =
      /^(.*?)(?::(none|private|download|upload|public))?$/.exec(item) ?? [];
    if (!isBucketName(name)) refuse(`MINIO_DEFAULT_BUCKETS has "${item}", expected NAME[:POLICY]`);
    if (policy === "upload" || policy === "public")
      warnings.push(`anonymous writes to ${name} need \`mc anonymous set ${policy}\``);
    return policy === "download" || policy === "public" ? `${name}:public` : name;
  });
  return parseBuckets([...items, env["CAIRN_S3_BUCKETS"]].join());
}

function bucketFoldersIn(dir: string, warnings: string[]): string[] {
  const folders = (entriesOf(dir) ?? []).filter(
    (name) => isBucketName(name) && existsSync(`${dir}/${name}/`),
  );
  const names = folders.filter((name) =>
    entriesOf(join(dir, name))?.every((entry) => PLACEHOLDER.test(entry)),
  );
  const full = folders.filter((name) => !names.includes(name));
  if (full.length > 0 && !existsSync(join(dir, CONFIG_FILE)))
    warnings.push(`these folders are not empty, and do not become buckets: ${full.join()}`);
  const taken = names.find((name) => OWN_FILE.test(name));
  if (taken !== undefined)
    refuse(`the node needs the name ${dir}/${taken}: list that bucket in MINIO_DEFAULT_BUCKETS`);
  const hasRun = existsSync(join(dir, "lock.node"));
  return names.filter((name) => !(hasRun && OWN_FOLDER.test(name))).sort();
}
