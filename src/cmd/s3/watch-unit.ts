/**
 * `cairn s3 sync --unit`: prints a systemd service that runs the typed line with --watch. It holds no secret.
 */
import { userInfo } from "node:os";
import { resolve } from "node:path";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { selfCommand } from "../../engine/os/self.ts";
import { withoutSecret } from "../cli/refusal.ts";
import type { AnyContext } from "../cli/spec.ts";
import { quoteUnitWord } from "../node/unit.ts";
import { subscriptionName, type WatchRequest } from "./watch.ts";

const PATH_VARIABLES = [
  "AWS_CONFIG_FILE",
  "AWS_SHARED_CREDENTIALS_FILE",
  "CAIRN_CA",
  "CAIRN_CERT",
  "CAIRN_KEY",
  "NODE_EXTRA_CA_CERTS",
  "XDG_STATE_HOME",
];
const PLAIN_VARIABLES = ["AWS_REGION", "AWS_DEFAULT_REGION", "AWS_PROFILE"];
const STORE_SECRETS = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const OWN_SECRETS = ["CAIRN_S3_KEY", "CAIRN_TOKEN"];

const withValueReplaced = (words: readonly string[], value: string, by: string): string[] =>
  words.map((word, at) => {
    if (word === value && words[at - 1]?.startsWith("-")) return by;
    const isJoined = word.startsWith("-") && word.slice(word.indexOf("=")) === `=${value}`;
    return isJoined ? word.slice(0, -value.length) + by : word;
  });

export async function printWatchUnit(
  ctx: AnyContext,
  places: Pick<WatchRequest, "from" | "to">,
): Promise<void> {
  const { env } = process;
  const stem = subscriptionName(places);
  const [name, envFile] = [`cairn-${stem}.service`, `/etc/cairn/${stem}.env`];
  const cluster = (await resolveCluster(ctx.cluster)).name;
  const named = ctx.given.find((option) => option.name === "cluster")?.value;
  const added = [
    ...(ctx.options["watch"] === true ? [] : ["--watch"]),
    ...(named === undefined ? ["--cluster", cluster] : []),
  ];
  const given = ctx.words.filter((word) => !["--unit", "--units", "--json"].includes(word));
  // A service does not run in this directory, so it gets the full path.
  const isPath = typeof named === "string" && resolve(named) === cluster;
  const typed = isPath ? withValueReplaced(given, named, cluster) : given;
  const words = selfCommand(...typed.toSpliced(2, 0, ...added).map(withoutSecret));
  const hasTypedToken =
    ctx.cluster !== undefined && withoutSecret(ctx.cluster, 1, ["--cluster"]) !== ctx.cluster;
  const hasStore = places.from.store !== undefined || places.to.store !== undefined;
  const hasProfile = Boolean(env["AWS_PROFILE"]) && !env["AWS_ACCESS_KEY_ID"];
  const secrets = [
    ...(hasStore && !hasProfile ? STORE_SECRETS : []),
    ...OWN_SECRETS.filter((each) => env[each] || (each === "CAIRN_TOKEN" && hasTypedToken)),
  ];
  const settings = [...PATH_VARIABLES, ...PLAIN_VARIABLES].flatMap((each) => {
    const value = env[each];
    if (!value) return [];
    const full = PATH_VARIABLES.includes(each) ? resolve(value) : value;
    return `Environment=${quoteUnitWord(`${each}=${full}`)}\n`;
  });
  if (secrets.length > 0)
    settings.push(`# Sets ${secrets.join(", ")}.\nEnvironmentFile=${envFile}\n`);
  const unit = `[Unit]
Description=Cairn copy ${stem}
Wants=network-online.target
After=network-online.target cairn.service

[Service]
User=${userInfo().uid}
${settings.join("")}ExecStart=:${words.map(quoteUnitWord).join(" ")}
Restart=on-failure
RestartSec=10
# 2 is a wrong option. 5 means that the subscription was deleted, or taken over with other options. 143 is a clean stop on SIGTERM.
RestartPreventExitStatus=2 5
SuccessExitStatus=143
NoNewPrivileges=yes

[Install]
WantedBy=multi-user.target
`;
  await ctx.answer({ name, unit }, unit);
  const filling =
    secrets.length > 0 ? `, set ${secrets.join(", ")} in ${envFile} with mode 600,` : "";
  ctx.logLine(`save this as /etc/systemd/system/${name}${filling} and enable it`);
}
