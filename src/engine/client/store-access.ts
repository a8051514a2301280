/**
 * Finds the endpoint, key and region of another S3 store: in the settings, then in the environment, and
 * then in a profile of the aws CLI. With no default endpoint, data cannot go astray.
 */

import { homedir } from "node:os";
import { join } from "node:path";
import { EngineError, withSubject } from "../base/errors.ts";
import { endpointUrlSchema, type S3Access } from "../config/publish-config.ts";
import { CONFIG_LIMIT, readTextSync } from "../os/read-whole.ts";
import { stateFolder } from "../os/state-folder.ts";
import { fileError } from "../os/write-file.ts";
import { folderNameOf } from "../s3/api/client-settings.ts";
import type { S3Credentials } from "../s3/policy/keys.ts";
import { EXPORTED_VARIABLE } from "./addresses.ts";

/** In the host name of an endpoint, this stands for the bucket, which is then not in the path. */
const BUCKET_MARK = "{bucket}";
/** The settings by which a profile gets its key from elsewhere. */
const INDIRECT_SETTINGS = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

export type StoreAccess = S3Credentials & {
  /** The endpoint as it was given. */
  readonly url: string;
  readonly endpoint: URL;
  readonly namesBucket: boolean;
  readonly region: string;
  readonly sessionToken: string | null;
};

type Section = Map<string, string>;

/** The value of the first of these environment variables that is set and not empty. */
const fromEnvironment = (...names: readonly string[]): string | undefined =>
  names
    .map((name) => process.env[name]?.trim())
    .find((value) => value !== undefined && value !== "");

/**
 * The endpoint in the environment. For a cluster without a login or TLS, `cairn env` sets AWS_ENDPOINT_URL
 * only for the sake of aws. It then yields to the other variables, which the user may have changed since.
 */
function endpointInEnvironment(): string | undefined {
  const { AWS_ENDPOINT_URL: url = "", AWS_DATA_PATH: paths = "" } = process.env;
  const isForAws =
    !(EXPORTED_VARIABLE in process.env) &&
    paths.split(":").includes(join(stateFolder(), "aws", folderNameOf(url)));
  return fromEnvironment(
    "AWS_ENDPOINT_URL_S3",
    ...(isForAws ? [] : ["AWS_ENDPOINT_URL"]),
    "AWS_ENDPOINT",
    "S3_ENDPOINT",
  );
}

/** Throws BAD_OPTION, with `name` as its subject, if the endpoint or the key is missing. */
export function resolveAccess(name: string, bucket: string, given: Partial<S3Access>): StoreAccess {
  const wrong = (what: string): EngineError =>
    new EngineError("BAD_OPTION", withSubject(name, what));
  const ownKey = given.accessKey ?? fromEnvironment("AWS_ACCESS_KEY_ID");
  // A profile is taken whole or not at all, since it may be meant for another store than the key is.
  const profile: Section = ownKey === undefined ? readProfile(wrong) : new Map();
  const url = given.endpoint ?? endpointInEnvironment() ?? profile.get("endpoint_url");
  if (url === undefined) throw wrong("no endpoint; set AWS_ENDPOINT_URL");
  const endpoint = url.replace(BUCKET_MARK, bucket);
  if (endpointUrlSchema.parse(endpoint) === null)
    throw wrong(`the endpoint must be ${endpointUrlSchema.what}`);
  const accessKey = ownKey ?? profile.get("aws_access_key_id");
  const secretKey =
    ownKey === undefined
      ? profile.get("aws_secret_access_key")
      : (given.secretKey ?? fromEnvironment("AWS_SECRET_ACCESS_KEY"));
  if (accessKey === undefined || secretKey === undefined)
    throw wrong("no key; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE");
  // A session token belongs to one access key, and must not be sent with another.
  const isFromEnvironment = ownKey !== undefined && !given.accessKey;
  const sessionToken = isFromEnvironment
    ? fromEnvironment("AWS_SESSION_TOKEN")
    : profile.get("aws_session_token");
  const region =
    given.region ?? fromEnvironment("AWS_REGION", "AWS_DEFAULT_REGION") ?? profile.get("region");
  return {
    url,
    endpoint: new URL(endpoint),
    namesBucket: endpoint !== url,
    region: region ?? "us-east-1",
    accessKey,
    secretKey,
    sessionToken: sessionToken ?? null,
  };
}

/** The settings of the chosen profile, which are none if there is no default one. */
function readProfile(wrong: (what: string) => EngineError): Section {
  const name = fromEnvironment("AWS_PROFILE", "AWS_DEFAULT_PROFILE") ?? "default";
  const config = sectionsOf("AWS_CONFIG_FILE", "config");
  const profile: Section = new Map([
    ...((name === "default" && config.get(name)) || []),
    ...(config.get(`profile ${name}`) ?? []),
    ...(sectionsOf("AWS_SHARED_CREDENTIALS_FILE", "credentials").get(name) ?? []),
  ]);
  const shown = `the aws profile ${JSON.stringify(name)}`;
  if (profile.size === 0 && name !== "default") throw wrong(`${shown} does not exist`);
  const indirect = INDIRECT_SETTINGS.find((setting) => profile.has(setting));
  if (indirect !== undefined)
    throw wrong(
      `${shown} has ${indirect}, which only aws follows; set the variables that \`aws configure export-credentials --format env\` prints`,
    );
  const endpoint = config.get(`services ${profile.get("services")}`)?.get("s3.endpoint_url");
  return endpoint === undefined ? profile : profile.set("endpoint_url", endpoint);
}

/** Reads a file of the aws CLI. A setting that is nested in `s3 =` gets the name `s3.NAME`. */
function sectionsOf(variable: string, usualName: string): Map<string, Section> {
  const path =
    fromEnvironment(variable)?.replace(/^~(?=\/)/, homedir()) ?? join(homedir(), ".aws", usualName);
  let text: string | null;
  try {
    text = readTextSync(path, CONFIG_LIMIT);
  } catch (cause) {
    throw cause instanceof EngineError ? cause : fileError(path, cause);
  }
  const sections = new Map<string, Section>();
  let section: Section = new Map();
  let parent = "";
  for (const line of text?.split(/\r?\n/) ?? []) {
    const [, title] = /^\s*\[(.+?)\]/.exec(line) ?? [];
    if (title !== undefined) {
      [section, parent] = [new Map(), ""];
      sections.set(title.replace(/["']/g, "").replace(/\s+/g, " ").trim(), section);
    }
    const [, indent, name, value = ""] = /^(\s*)(\w+)\s*[=:]\s*(.*?)\s*$/.exec(line) ?? [];
    if (name === undefined) continue;
    if (indent === "") parent = value === "" ? `${name}.` : "";
    if (value !== "") section.set((parent + name).toLowerCase(), value);
  }
  return sections;
}
