/**
 * `cairn volume attach --units`: prints a systemd service that attaches a volume, and a unit that mounts
 * it. They stand in a shell script that installs them, and nothing is installed here.
 */
import { resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { mountablePath } from "../../engine/client/attach/device.ts";
import { givenRoster, NodeAddresses, nodesOption } from "../../engine/client/attach/nodes.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { selfCommand } from "../../engine/node/os/self.ts";
import type { Context } from "../cli/spec.ts";
import { quoted, unitNameOf } from "../node/unit.ts";

const TLS_VARIABLES = ["CAIRN_CA", "CAIRN_CERT", "CAIRN_KEY"];

type Asked = Pick<Context, "cluster" | "answer">;

/** Addresses stand in for admin ports, so that the unit holds no token. */
async function clusterWords(ctx: Asked, nodes: string | undefined): Promise<string[]> {
  if (nodes !== undefined) return ["--nodes", nodesOption(await givenRoster(nodes))];
  const cluster = await resolveCluster(ctx.cluster);
  if (cluster.isPartial !== true) return ["--cluster", cluster.name];
  const addresses = new NodeAddresses(ctx.cluster);
  await addresses.refresh();
  if (addresses.silent.length === 0) return ["--nodes", nodesOption(addresses.roster)];
  const names = addresses.silent.join(", ");
  throw new EngineError("UNAVAILABLE", `no answer from ${names}; name the nodes with --nodes`);
}

export async function printUnits(
  ctx: Asked,
  name: string,
  dir: string,
  nodes: string | undefined,
): Promise<void> {
  if (dir === "/") throw new EngineError("BAD_OPTION", "--units cannot mount the root directory");
  const [service, mount] = [`cairn-volume-${name}.service`, `${unitNameOf(dir)}.mount`];
  const words = selfCommand("volume", "attach", name, ...(await clusterWords(ctx, nodes)));
  const variables = TLS_VARIABLES.flatMap((each) => {
    const path = process.env[each];
    return path ? `Environment=${quoted(`${each}=${resolve(path)}`)}\n` : [];
  });
  quoted(dir); // refuses what a unit file cannot hold
  const units = {
    [service]: `[Unit]
Description=Cairn volume ${name}
Wants=network-online.target ${mount}
# A node on this machine stops only after the volume is unmounted.
After=network-online.target cairn.service

[Service]
# A start ends when the device exists, however long the cluster takes.
Type=notify
TimeoutStartSec=infinity
# A stop waits for the unmount and the last flush, since a kill would lose writes.
TimeoutStopSec=infinity
ExecStart=:${words.map(quoted).join(" ")}
${variables.join("")}Restart=on-failure
RestartSec=5
SuccessExitStatus=143
KillMode=mixed
OOMScoreAdjust=-1000
`,
    [mount]: `[Unit]
Description=File system on the Cairn volume ${name}
BindsTo=${service}
After=${service}

[Mount]
What=${mountablePath(name)}
Where=${dir.replaceAll("%", "%%")}
# With nofail, logins do not wait for the cluster.
Options=_netdev,nofail
TimeoutSec=infinity

[Install]
WantedBy=remote-fs.target
`,
  };
  const files = Object.entries(units).map(
    ([unit, text]) => `cat > '/etc/systemd/system/${unit}' <<'END'\n${text}END\n`,
  );
  const script = `set -e\n${files.join("")}systemctl daemon-reload\nsystemctl enable --now '${mount}'`;
  await ctx.answer({ name, dir, units }, script);
}
