/**
 * The options of `cairn node run` that describe a node, each of which has a variable. They are those of the
 * table of settings, and those whose values `config.toml` does not keep.
 */
import { envVariableOf } from "../../base/option-variable.ts";
import { runtimeSettings } from "../../os/runtime-settings.ts";
import { plainEnvironment } from "../../os/self.ts";
import { SETTINGS, type SettingOptionName } from "./table.ts";

const text = <const Name extends string>(name: Name, value: string, description: string) =>
  ({ name, type: "string", value, description, hasVariable: true }) as const;
type TextOption<Name extends string> = ReturnType<typeof text<Name>>;

const SETTING_OPTIONS = SETTINGS.flatMap(({ option }) =>
  option === undefined
    ? []
    : text(option.name as SettingOptionName, option.value, option.description),
);

/** The option of one setting, for another command that starts nodes. */
export const settingOption = <Name extends SettingOptionName>(name: Name): TextOption<Name> =>
  SETTING_OPTIONS.find((each) => each.name === name) as TextOption<Name>;

/** The options that say which node this is, and where it runs. */
const PLACE_OPTIONS = [
  { ...text("dir", "DIR", "the node's directory"), default: "." },
  {
    name: "single",
    type: "flag",
    hasVariable: true,
    description: "be a cluster of one, which needs no peers and makes its own secret",
  },
  text("name", "NAME", "which of the peers this node is"),
  text(
    "peers",
    "[NAME=]HOST[:PORT],…",
    "every node, for an empty directory to found or join their cluster",
  ),
  text(
    "peers-file",
    "FILE",
    "the list of --peers, with commas or one on each line; a node follows it until it has a cluster",
  ),
  text(
    "secret-file",
    "FILE",
    "the secret that all nodes share, which is also the admin token by default",
  ),
  {
    name: "no-vote",
    type: "flag",
    hasVariable: true,
    description: "join a running cluster without a vote",
  },
  text("listen", "HOST", "the address on which the node listens (default: all)"),
  {
    name: "console",
    type: "flag",
    hasVariable: true,
    description: "serve the console on port 7107 (default: with --single)",
  },
  text("config", "FILE", "further settings, as in config.toml"),
] as const;

/** The options that declare the access that a node creates in its cluster. */
const ACCESS_OPTIONS = [
  text("s3-access-key", "ID", "an access key with all rights, which the node creates"),
  text("s3-access-key-file", "FILE", "the same from a file"),
  text("s3-secret-key-file", "FILE", "its secret"),
  text(
    "s3-buckets",
    "NAME[:WORD…],…",
    "buckets that the node creates; the words are public, versioned, audited and cors",
  ),
  text(
    "s3-identities-file",
    "FILE",
    "users, groups, policies, service accounts, issuers and roles that the node creates, in YAML or JSON",
  ),
  text(
    "s3-kubernetes-audience",
    "AUDIENCE",
    "in a pod: trust the service accounts' tokens for this audience, as the issuer kubernetes",
  ),
] as const;

export const startOptions = [
  ...PLACE_OPTIONS,
  ...SETTING_OPTIONS,
  text("seal-key-file", "FILE", "a key from outside the directory, which seals the node's secrets"),
  text("seal-key-command", "COMMAND", "instead of that file: a shell command that prints the key"),
  text("s3-public-acls", "on|off", "whether the buckets that the node creates honour ACLs"),
  ...ACCESS_OPTIONS,
] as const;

/**
 * The environment for the nodes of a local cluster. They take what describes one node from their
 * directories, so only the variables of the cluster's settings and of the seal key reach them.
 */
export function daemonEnvironment(): Record<string, string | undefined> {
  const own = SETTINGS.flatMap(({ owner, option }) => (owner === "cluster" ? [] : (option ?? [])));
  const withheld = [...PLACE_OPTIONS, ...ACCESS_OPTIONS, ...own]
    .map(envVariableOf)
    .flatMap((name) => [name, name.replace(/_FILE$/, "")]);
  const all = Object.entries({ ...runtimeSettings(), ...plainEnvironment() });
  return Object.fromEntries(all.filter(([name]) => !withheld.includes(name)));
}
