/**
 * `cairn node unit`: prints a systemd service that runs a node with this binary. It only prints;
 * `cairn node install` also installs and starts it.
 */

import { existsSync, realpathSync, statSync } from "node:fs";
import { userInfo } from "node:os";
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import { utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { decodeText } from "../../engine/base/text.ts";
import { PRIVILEGED_PORTS } from "../../engine/os/endpoint.ts";
import { resolveDirOption } from "../../engine/os/make-folder.ts";
import { CONFIG_LIMIT, readBytes } from "../../engine/os/read-whole.ts";
import { selfCommand } from "../../engine/os/self.ts";
import { Refusal } from "../cli/refusal.ts";
import { command } from "../cli/spec.ts";
import { checkVariableLines, variablesIn } from "./variables-file.ts";

const USER = /^(?:[a-zA-Z_][\w-]{0,30}|\d{1,10})$/;

export const nodeUnit = command({
  name: "node unit",
  summary: "Print a systemd unit that runs a node",
  details:
    "`cairn node install` writes this unit and does the rest of the set-up too.\nRun it on the node's machine: the unit holds the paths of this binary and of --dir.\nFor a start from settings, put the variables of `node run` into the file of --env-file. The node then replaces itself if its directory is lost. The directory may be empty, but must belong to the user.",
  args: [],
  options: [
    {
      name: "dir",
      type: "string",
      value: "DIR",
      default: ".",
      description: "the node's directory",
    },
    {
      name: "user",
      type: "string",
      value: "USER",
      description:
        "the user that the node runs as (default: the directory's owner, unless that is root)",
    },
    {
      name: "env-file",
      type: "string",
      value: "FILE",
      description: "a file of variables such as CAIRN_PEERS, which systemd reads at each start",
    },
  ],
  errors: ["BAD_OPTION"],
  examples: [
    "cairn node unit --dir /var/lib/cairn/a > /etc/systemd/system/cairn.service",
    "cairn node unit --dir /var/lib/cairn --user cairn --env-file /etc/cairn/env",
  ],
  async run(ctx) {
    const dir = resolveDirOption("--dir", ctx.options.dir);
    const user = ctx.options.user ?? String(existsSync(dir) ? statSync(dir).uid : userInfo().uid);
    mustBeUser(user);
    if (ctx.options.user === undefined && isRoot(user))
      throw new Refusal(
        "BAD_OPTION",
        `the node would run as root: name a user, to whom ${dir} must then belong`,
        ["cairn", "root"].map((each) => [...ctx.words, "--user", each]),
      );
    const given = ctx.options["env-file"];
    const envFile = given === undefined ? null : resolveDirOption("--env-file", given);
    // The environment file may be readable only by root, or may not exist yet.
    const bytes = envFile && (await readBytes(envFile, CONFIG_LIMIT).catch(() => null));
    if (envFile && bytes) checkVariableLines(envFile, bytes);
    const variables = variablesIn(bytes ? decodeText(bytes) : "");
    if (resolveDirOption("CAIRN_DIR", variables["CAIRN_DIR"] || dir) !== dir)
      throw new EngineError("BAD_OPTION", `${envFile} has another CAIRN_DIR than --dir ${dir}`);
    if (!existsSync(dir))
      ctx.logLine(`${dir} does not exist yet; create it, and give it to the user`);
    else if (!existsSync(join(dir, "config.toml")) && envFile === null)
      ctx.logLine(
        `${dir} has no config.toml yet; the service needs one, or settings in --env-file`,
      );
    const { loadSettings } = await import("../../engine/config/config.ts");
    // An unreadable config is ignored here. The node reports it when it starts.
    const settings = await loadSettings(dir).catch(() => null);
    const configured = settings?.data.dirs ?? [];
    const ports = [
      ...Object.values(settings?.listen ?? {}).flatMap((at) => at?.port ?? []),
      ...Object.entries(variables).flatMap(([name, value = ""]) =>
        /^CAIRN_\w+_PORT$/.test(name) ? Number(value.replace(/.*:/, "")) : [],
      ),
    ];
    const { sealKeyFilesOf } = await import("../../engine/config/key-files.ts");
    const disks = [
      ...(variables["CAIRN_DATA_DIRS"]?.split(",") ?? configured),
      ...(variables["CAIRN_SEAL_KEY_FILE"]
        ? [variables["CAIRN_SEAL_KEY_FILE"]]
        : sealKeyFilesOf(dir)),
    ].filter(isAbsolute);
    const words = selfCommand("node", "run", "--dir", dir);
    const unit = unitText({ words, dir, user, disks, envFile, ports });
    await ctx.answer({ dir, user, unit }, unit);
  },
});

export const isRoot = (user: string): boolean => /^(root|0+)$/.test(user);

export function mustBeUser(user: string): void {
  if (!USER.test(user))
    throw new EngineError("BAD_OPTION", `--user ${JSON.stringify(user)} is not a user name or ID`);
}

/** Turns a path into a unit name, as `systemd-escape --path` does. */
export const unitNameOf = (dir: string): string =>
  dir
    .slice(1)
    .replace(/^\.|[^\w:./]+/g, (text) => utf8(text).toHex().replace(/../g, "\\x$&"))
    .replaceAll("/", "-");

/** Resolves the links in a path, whose last parts need not exist yet. systemd names mounts by their real paths. */
export function realPathOf(given: string): string {
  const path = resolve(given);
  if (existsSync(path)) return realpathSync(path);
  return join(realPathOf(dirname(path)), basename(path));
}

/** The mount units that the path may lie on. systemd ignores those that do not exist. */
const mountsOf = (path: string): string[] =>
  dirname(path) === path ? [] : [...mountsOf(dirname(path)), `${unitNameOf(path)}.mount`];

type UnitParts = {
  /** The command line that runs the node. */
  readonly words: readonly string[];
  readonly dir: string;
  readonly user: string;
  /** The paths that may be on further disks: the data directories, and the seal key's file. */
  readonly disks: readonly string[];
  readonly envFile: string | null;
  /** The ports that the node listens on. */
  readonly ports: readonly number[];
};

/** Renders the systemd unit. It waits for the further disks to be mounted, but starts the node even if one is missing. */
export function unitText({ words, dir, user, disks, envFile, ports }: UnitParts): string {
  // `WantsMountsFor` would say the same, but only from systemd 256 on.
  const mounts = [...new Set(disks.flatMap((disk) => mountsOf(realPathOf(disk))))].join(" ");
  const wanted = mounts === "" ? "" : `Wants=${mounts}\nAfter=${mounts}\n`;
  // `EnvironmentFile` does not accept quotes.
  const environment = envFile === null ? "" : `EnvironmentFile=${escaped(envFile)}\n`;
  const isPrivileged = ports.some((port) => port > 0 && port < PRIVILEGED_PORTS);
  const capability = isPrivileged ? "AmbientCapabilities=CAP_NET_BIND_SERVICE\n" : "";
  return `[Unit]
Description=Cairn storage node
Wants=network-online.target
After=network-online.target
RequiresMountsFor=${[...new Set([dir, realPathOf(dir)])].map(quoteUnitWord).join(" ")}
${wanted}
[Service]
# A start ends when the node serves, or has waited 5 s for other nodes. Copying a store takes longer.
Type=notify
TimeoutStartSec=infinity
User=${user}
${environment}# The colon stops systemd from expanding $VARIABLES in the paths.
ExecStart=:${words.map(quoteUnitWord).join(" ")}
# Reloads the TLS certificate.
ExecReload=kill -HUP $MAINPID
Restart=on-failure
RestartSec=2
# 2 is a configuration error, which a restart does not fix. 143 is a clean stop on SIGTERM.
RestartPreventExitStatus=2
SuccessExitStatus=143
# The node stops its own child processes.
KillMode=mixed
LimitNOFILE=65536
# The binary unpacks its LMDB addon here, so /tmp may be mounted noexec.
CacheDirectory=%N
Environment=BUN_TMPDIR=%C/%N
UnsetEnvironment=BUN_OPTIONS BUN_BE_BUN
${capability}NoNewPrivileges=yes
# Do not add MemoryDenyWriteExecute: it silently turns off the JIT compiler.

[Install]
WantedBy=multi-user.target
`;
}

/** Quotes one word of a unit file, as systemd.syntax(7) describes. */
export const quoteUnitWord = (word: string): string =>
  /^[\w./-]+$/.test(word) ? word : `"${escaped(word).replaceAll('"', '\\"')}"`;

function escaped(word: string): string {
  if (/[\p{Cc}\\]/u.test(word))
    throw new EngineError(
      "BAD_OPTION",
      `a path in a unit file cannot contain a backslash or control character: ${JSON.stringify(word)}`,
    );
  return word.replaceAll("%", "%%");
}
