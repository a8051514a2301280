/**
 * The options and variables from which `cairn node run` starts a node (docs/deployment.md).
 */
import { resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { nodeId } from "../../engine/base/ids.ts";
import type { StartSettings } from "../../engine/node/join/settings.ts";
import { namedFolder } from "../../engine/node/os/make-folder.ts";
import type { Context } from "../cli/spec.ts";

const text = <const Name extends string>(name: Name, value: string, means: string) =>
  ({ name, form: "string", value, means, hasVariable: true }) as const;

export const startOptions = [
  { ...text("dir", "DIR", "the node's directory"), default: "." },
  text("name", "NAME", "which of the peers this node is"),
  text(
    "peers",
    "NAME=HOST[:PORT],…",
    "every node, for an empty directory to found or join their cluster",
  ),
  text(
    "secret-file",
    "FILE",
    "the secret that all nodes share, which is also the admin token by default",
  ),
  {
    name: "no-vote",
    form: "flag",
    hasVariable: true,
    means: "join a running cluster without a vote",
  },
  text("listen", "HOST", "the address on which a new node listens (default: all)"),
  text(
    "zone",
    "NAME",
    "the rack or site that the node is in; the first use of zones ends the way back to an earlier release",
  ),
  text("data-dirs", "DIR,…", "further directories for chunks and mirrors"),
  text("admin-token-file", "FILE", "an admin token that is not the secret"),
  text("read-token-file", "FILE", "the token for status and metrics"),
  text("log-token-file", "FILE", "the token for adding log entries"),
  text("tls-cert", "FILE", "the node's certificate"),
  text("tls-key", "FILE", "its private key"),
  text("tls-ca", "FILE", "the authorities of the other nodes' certificates"),
  text("tls-client-ca", "FILE", "the authorities whose client certificates are required"),
  text("config", "FILE", "further settings, as in config.toml"),
] as const;

type Options = Context<typeof startOptions>["options"];
type Table = Record<string, unknown>;

const defined = (table: Table): Table =>
  Object.fromEntries(Object.entries(table).filter(([, value]) => value !== undefined));

/** A token is given as a file, or else in a variable: a command line is no place for one. */
function tokenValues(setting: string, file: string | undefined, variable: string): Table | null {
  const value = process.env[variable]?.trim() || undefined;
  if (file === undefined && value === undefined) return null;
  const old = `old${setting.charAt(0).toUpperCase()}${setting.slice(1)}`;
  if (file === undefined) return { [setting]: value, [`${setting}File`]: undefined };
  return { [setting]: undefined, [old]: undefined, [`${setting}File`]: resolve(file) };
}

/** Throws BAD_OPTION, BAD_CONFIG. */
export async function startSettingsOf(options: Options): Promise<StartSettings> {
  const { merged, parsePeers, readValues } = await import("../../engine/node/join/settings.ts");
  const path = (name: `tls-${"cert" | "key" | "ca" | "client-ca"}`): string | undefined =>
    options[name] && resolve(options[name]);
  const admin = tokenValues("adminToken", options["admin-token-file"], "CAIRN_ADMIN_TOKEN");
  const secret = tokenValues(
    admin ? "joinToken" : "adminToken",
    options["secret-file"],
    "CAIRN_SECRET",
  );
  if (options.peers !== undefined && (secret ?? admin) === null)
    throw new EngineError(
      "BAD_OPTION",
      "--peers needs --secret-file; `openssl rand -hex 32` makes a secret",
    );
  const sections = {
    node: defined({ zone: options.zone }),
    data: defined({
      dirs: options["data-dirs"]?.split(",").map((dir) => namedFolder("--data-dirs", dir)),
    }),
    listen: {
      ...admin,
      ...secret,
      ...tokenValues("readToken", options["read-token-file"], "CAIRN_READ_TOKEN"),
      ...tokenValues("logToken", options["log-token-file"], "CAIRN_LOG_TOKEN"),
    },
    tls: defined({
      cert: path("tls-cert"),
      key: path("tls-key"),
      ca: path("tls-ca"),
      clientCa: path("tls-client-ca"),
    }),
  };
  const given = Object.entries(sections).filter(([, table]) => Object.keys(table).length > 0);
  const file = options.config === undefined ? {} : await readValues(options.config);
  return {
    dir: namedFolder("--dir", options.dir),
    name: options.name === undefined ? null : nodeId(options.name),
    peers: options.peers === undefined ? null : parsePeers(options.peers),
    votes: !options["no-vote"],
    listenHost: options.listen ?? null,
    values: merged(file, Object.fromEntries(given)),
  };
}
