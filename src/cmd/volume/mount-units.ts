/**
 * `cairn volume attach --units`: prints a systemd service that attaches a volume, a unit that mounts it,
 * and a service that lets a shutdown end. They are wrapped in a shell script that installs them, and
 * nothing is installed here.
 */

import { dirname, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import {
  devicePath,
  isResumableCommand,
  lockPath,
  mountablePath,
} from "../../engine/client/attach/device.ts";
import {
  formatNodesOption,
  NodeAddresses,
  rosterFromUrls,
} from "../../engine/client/attach/nodes.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { hasLogin } from "../../engine/client/login/logins.ts";
import { selfCommand } from "../../engine/os/self.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import type { Context } from "../cli/spec.ts";
import { quoteUnitWord, unitNameOf } from "../node/unit.ts";

const DROP_INS = "remote-fs.target.d";
const TLS_VARIABLES = ["CAIRN_CA", "CAIRN_CERT", "CAIRN_KEY"];

type UnitContext = Pick<Context, "cluster" | "answer">;

/** The options that name the cluster in the systemd unit. It holds no token, so admin URLs give way to NBD ports. */
async function clusterWords(
  ctx: UnitContext,
  nodes: string | undefined,
  trust: Trust,
): Promise<string[]> {
  if (nodes !== undefined) return ["--nodes", formatNodesOption(await rosterFromUrls(nodes))];
  const cluster = await resolveCluster(ctx.cluster, trust);
  if (cluster.isPartial !== true || cluster.login !== undefined) return ["--cluster", cluster.name];
  const addresses = new NodeAddresses(ctx.cluster, trust, { usesToken: false });
  await addresses.refresh();
  if (addresses.silent.length === 0) return ["--nodes", formatNodesOption(addresses.roster)];
  const names = addresses.silent.join(", ");
  throw new EngineError("UNAVAILABLE", `no answer from ${names}; name the nodes with --nodes`);
}

export async function printUnits(
  ctx: UnitContext,
  name: string,
  dir: string,
  nodes: string | undefined,
): Promise<void> {
  if (dir === "/") throw new EngineError("BAD_OPTION", "--units cannot mount the root directory");
  const [service, mount] = [`cairn-volume-${name}.service`, `${unitNameOf(dir)}.mount`];
  const guard = `cairn-device-${name}.service`;
  const abandon = selfCommand("volume", "attach", name, "--abandon").map(quoteUnitWord).join(" ");
  const hasJob = (type: string): string => `systemctl list-jobs ${service} | grep -q " ${type} "`;
  const trust = new Trust();
  const words = selfCommand("volume", "attach", name, ...(await clusterWords(ctx, nodes, trust)));
  const variables = TLS_VARIABLES.flatMap((each) => {
    // A unit that names a node's directory finds the authority there.
    const path =
      process.env[each] || (each === "CAIRN_CA" && words.includes("--nodes") && trust.caPath());
    return path ? `Environment=${quoteUnitWord(`${each}=${resolve(path)}`)}\n` : [];
  });
  // A service has no home directory in which to look for the login.
  if (words.includes("--cluster") && hasLogin(words.at(-1) ?? ""))
    variables.push(`Environment=${quoteUnitWord(`XDG_STATE_HOME=${dirname(stateFolder())}`)}\n`);
  const units = {
    [service]: `[Unit]
Description=Cairn volume ${name}
Wants=network-online.target ${mount} ${guard}
StartLimitIntervalSec=0
# A node on this machine stops only after the volume is unmounted.
After=network-online.target cairn.service
RequiresMountsFor=${quoteUnitWord(dirname(dir))}

[Service]
# A start ends when the device exists, however long the cluster takes.
Type=notify
TimeoutStartSec=infinity
# A stop waits for the unmount and the last flush, since a kill would lose writes.
# At a shutdown, the process itself gives up if those are stuck.
TimeoutStopSec=infinity
# The bare directory becomes immutable, so that nothing is written there while the mount is missing.
ExecStartPre=-:sh -c 'mkdir -p "$0" && mountpoint -q "$0" || chattr +i "$0"' ${quoteUnitWord(dir)}
ExecStart=:${words.map(quoteUnitWord).join(" ")}
# At a restart, the process leaves the mounted device to its successor.
RestartKillSignal=SIGUSR2
# A stop unmounts first. If the device cannot be resumed, as before Linux 5.14, a restart unmounts and mounts again.
ExecStop=-:sh -c 'if ${hasJob("stop")} || ! (${isResumableCommand(name)}); then systemctl stop "$0"; if ${hasJob("restart")}; then systemctl start --no-block "$0"; fi; fi' ${quoteUnitWord(dir)}
# 7 is a dead device. Its mount and that mount's services stop, and it needs an operator.
ExecStopPost=-:sh -c '[ "$EXIT_STATUS" != 7 ] || systemctl stop --no-block "$0"' ${quoteUnitWord(dir)}
${variables.join("")}Restart=always
RestartSec=2
RestartPreventExitStatus=7 143
SuccessExitStatus=143
KillMode=mixed
OOMScoreAdjust=-1000
`,
    [mount]: `[Unit]
Description=File system on the Cairn volume ${name}
# A stronger dependency would unmount at each restart of the service.
Wants=${service}
After=${service}
AssertPathExists=${devicePath(name)}

[Mount]
What=${mountablePath(name)}
Where=${dir.replaceAll("%", "%%")}
Options=_netdev,nofail
TimeoutSec=infinity

[Install]
WantedBy=remote-fs.target
`,
    [guard]: `[Unit]
Description=Device of the Cairn volume ${name}

[Service]
Type=oneshot
RemainAfterExit=yes
# At a shutdown, the device fails once no process serves it. Its unmount would wait for ever otherwise.
ExecStop=:flock ${lockPath(name)} true
ExecStop=:${abandon}
TimeoutStopSec=infinity
`,
  };
  const dropIns = {
    [`${DROP_INS}/cairn-volume-${name}.conf`]: `[Unit]
# What needs remote file systems starts after the mount, and stops before it.
After=${mount}
# Logins are among that, and must not wait for ever for the cluster.
JobTimeoutSec=90
`,
  };
  const files = Object.entries({ ...units, ...dropIns }).map(
    ([unit, text]) => `cat > '/etc/systemd/system/${unit}' <<'END'\n${text}END\n`,
  );
  const script = `set -e\nmkdir -p /etc/systemd/system/${DROP_INS}\n${files.join("")}systemctl daemon-reload\nsystemctl enable --now '${mount}'`;
  await ctx.answer({ name, dir, units, dropIns }, script);
}
