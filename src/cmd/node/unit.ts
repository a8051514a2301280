/**
 * `cairn node unit`: prints a systemd service that runs a node with this binary. It only prints;
 * installing and enabling the unit is left to the operator.
 */
import { existsSync, statSync } from "node:fs";
import { userInfo } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { namedFolder } from "../../engine/node/os/make-folder.ts";
import { selfCommand } from "../../engine/node/os/self.ts";
import { command } from "../cli/spec.ts";

const USER = /^(?:[a-zA-Z_][\w-]{0,30}|\d{1,10})$/;

export const nodeUnit = command({
  name: "node unit",
  summary: "Print a systemd unit that runs a node",
  details: "Run it on the node's machine: the unit holds the paths of this binary and of --dir.",
  args: [],
  options: [
    { name: "dir", form: "string", value: "DIR", default: ".", means: "the node's directory" },
    {
      name: "user",
      form: "string",
      value: "USER",
      means: "the user that the node runs as (default: the directory's owner)",
    },
  ],
  errors: ["BAD_OPTION"],
  examples: ["cairn node unit --dir /var/lib/cairn/a > /etc/systemd/system/cairn.service"],
  async run(ctx) {
    const dir = namedFolder("--dir", ctx.options.dir);
    const user = ctx.options.user ?? String(existsSync(dir) ? statSync(dir).uid : userInfo().uid);
    if (!USER.test(user))
      throw new EngineError(
        "BAD_OPTION",
        `--user ${JSON.stringify(user)} is not a user name or ID`,
      );
    if (!existsSync(join(dir, "config.toml")))
      ctx.note(`${dir} has no config.toml yet; the service cannot start without one`);
    const { loadSettings } = await import("../../engine/node/config/config.ts");
    // The start reports a config that cannot be read.
    const disks = (await loadSettings(dir).catch(() => null))?.data.dirs ?? [];
    const unit = unitText(selfCommand("node", "run", "--dir", dir), user, disks);
    await ctx.answer({ dir, user, unit }, unit);
  },
});

/** The node waits for its data disks to be mounted, but also runs without one. */
function unitText(words: readonly string[], user: string, disks: readonly string[]): string {
  const wanted = disks.map((disk) => `WantsMountsFor=${quoted(disk)}\n`).join("");
  return `[Unit]
Description=Cairn storage node
Wants=network-online.target
After=network-online.target
RequiresMountsFor=${quoted(words.at(-1) ?? "")}
${wanted}
[Service]
# A start ends when the node serves, or has waited 5 s for other nodes. Copying a store takes longer.
Type=notify
TimeoutStartSec=infinity
User=${user}
# The colon stops systemd from expanding $VARIABLES in the paths.
ExecStart=:${words.map(quoted).join(" ")}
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
NoNewPrivileges=yes
# Do not add MemoryDenyWriteExecute: it silently turns off the JIT compiler.

[Install]
WantedBy=multi-user.target
`;
}

/** One word of a unit file, as in systemd.syntax(7). */
export function quoted(word: string): string {
  if (/[\p{Cc}\\]/u.test(word))
    throw new EngineError(
      "BAD_OPTION",
      `a path in a unit file cannot contain a backslash or control character: ${JSON.stringify(word)}`,
    );
  if (/^[\w./-]+$/.test(word)) return word;
  return `"${word.replaceAll('"', '\\"').replaceAll("%", "%%")}"`;
}
