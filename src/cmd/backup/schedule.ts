/**
 * `cairn backup schedule`: installs a systemd timer that backs up and prunes every night. The passphrase
 * and the credentials go into files that only root can read (docs/reference/backup-rules.md).
 */
import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { chosenToken } from "../../engine/client/addresses.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import { resolveAccess } from "../../engine/client/store-access.ts";
import type { PublishTarget } from "../../engine/config/publish-config.ts";
import { installedSealKey } from "../../engine/config/seal/keys.ts";
import { hasSealedWord } from "../../engine/config/seal/words.ts";
import {
  SETTINGS_DIR,
  UNIT_PATH,
  type Variables,
} from "../../engine/operations/install/choices.ts";
import { resolveDirOption } from "../../engine/os/make-folder.ts";
import { replaceFile } from "../../engine/os/replace-file.ts";
import { selfCommand } from "../../engine/os/self.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import { commandLineOf } from "../cli/refusal.ts";
import { type Context, command, type OptionSpec } from "../cli/spec.ts";
import { hasSystemd, opensSealedFiles, readSmallFile, runTool } from "../node/install/service.ts";
import { quoteUnitWord } from "../node/unit.ts";
import { withVariables } from "../node/variables-file.ts";
import { JOB_PREFIX, resealJobFile } from "./job-files.ts";
import {
  fromOption,
  initOption,
  noRepository,
  openBackupTarget,
  openRepository,
  PASSPHRASE_VARIABLE,
  passphraseFrom,
  passwordFileOption,
  repositoryArg,
  repositoryIn,
  scopeOptions,
  TARGET_ERRORS,
} from "./options.ts";
import { keepOptions, keepRulesIn } from "./prune.ts";

const PATH_VARIABLES = ["CAIRN_CA", "CAIRN_CERT", "CAIRN_KEY", "NODE_EXTRA_CA_CERTS"];
const PROXY_VARIABLE = /^(https?|no)_proxy$/i;

const options = [
  { ...fromOption, name: "to", spellings: ["from", "repo", "r"] },
  { name: "at", type: "string", value: "HH:MM", default: "03:00", description: "the local time" },
  passwordFileOption,
  initOption,
  ...scopeOptions,
  {
    name: "drill",
    type: "flag",
    description: "run `backup drill` on each new backup, before the prune",
  },
  {
    name: "drill-dir",
    type: "string",
    value: "DIR",
    description: "the drill's --dir, which implies --drill",
  },
  { name: "dry-run", type: "flag", description: "print the units, and change nothing" },
  { name: "delete", type: "flag", description: "remove the timer, and keep the backups" },
] as const;
type Scheduling = Context<typeof options, [typeof repositoryArg]>;

/** The name and the files of a repository's job. Each repository has its own. */
type Job = Readonly<Record<"name" | "place" | "service" | "timer" | "env" | "passphrase", string>>;

function jobOf(target: PublishTarget): Job {
  const place = target.kind === "dir" ? target.path : `s3://${target.bucket}/${target.prefix}`;
  const steps = place.split(/:?\/+/).filter((step) => step !== "");
  const name = [JOB_PREFIX, ...steps.map((step) => step.replace(/[^\w.]/g, "_"))].join("-");
  const [unit, setting] = [join(dirname(UNIT_PATH), name), join(SETTINGS_DIR, name)];
  return {
    name,
    place: place.replace(/\/$/, ""),
    service: `${unit}.service`,
    timer: `${unit}.timer`,
    env: `${setting}.env`,
    passphrase: `${setting}.passphrase`,
  };
}

/** The typed options of these, and --timeout, as words. */
const wordsOf = ({ given }: Scheduling, wanted: readonly Pick<OptionSpec, "name">[]): string[] =>
  given
    .filter(({ name }) => name === "timeout" || wanted.some((each) => each.name === name))
    .flatMap(({ name, value }) => {
      if (value === true) return [`--${name}`];
      return [`--${name}`, name === "timeout" ? `${value}ms` : String(value)];
    });

function unitsOf(ctx: Scheduling, job: Job, create: readonly string[]): Record<string, string> {
  const passphrase = ["--password-file", job.passphrase];
  const prune = ["backup", "prune", job.place, ...wordsOf(ctx, keepOptions), "--yes"];
  const lineOf = (words: readonly string[]): string =>
    selfCommand(...words, ...passphrase)
      .map(quoteUnitWord)
      .join(" ");
  const given = ctx.options["drill-dir"];
  const dirs = given === undefined ? [] : [resolveDirOption("--drill-dir", given)];
  const drill = [
    "backup",
    "drill",
    job.place,
    ...wordsOf(ctx, []),
    ...dirs.flatMap((dir) => ["--dir", dir]),
  ];
  const lines = [create, ...(ctx.options.drill || dirs.length > 0 ? [drill] : []), prune];
  const mounts = [job.place, ...dirs]
    .filter((path) => path.startsWith("/"))
    .map((path) => `RequiresMountsFor=${quoteUnitWord(path)}\n`)
    .join("");
  return {
    [job.service]: `[Unit]
Description=Cairn backup to ${quoteUnitWord(job.place)}
Wants=network-online.target
After=network-online.target cairn.service
${mounts}
[Service]
# If a line fails, the unit fails, so nothing is pruned after a failed backup.
Type=oneshot
EnvironmentFile=${job.env}
${lines.map((words) => `ExecStart=:${lineOf(words)}`).join("\n")}
NoNewPrivileges=yes
`,
    [job.timer]: `[Unit]
Description=Nightly Cairn backup to ${quoteUnitWord(job.place)}

[Timer]
OnCalendar=*-*-* ${ctx.options.at}
# A night that the machine has missed is made up for.
Persistent=true

[Install]
WantedBy=timers.target
`,
  };
}

/** All that the job needs from this environment to reach the cluster and the repository. */
function variablesOf(cluster: ClientCluster, target: PublishTarget): Variables {
  const inherited = Object.entries(process.env).flatMap(([name, value]) => {
    if (value && PATH_VARIABLES.includes(name)) return [[name, resolve(value)]];
    return value && PROXY_VARIABLE.test(name) ? [[name, value]] : [];
  });
  const isByAddress = cluster.isPartial === true && cluster.login === undefined;
  const store = target.kind === "dir" ? null : resolveAccess(target.name, target.bucket, {});
  if (store?.sessionToken)
    throw new EngineError("BAD_OPTION", "the bucket's key is a temporary one, which would expire", {
      hint: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a lasting key, and unset AWS_SESSION_TOKEN",
    });
  return {
    ...Object.fromEntries(inherited),
    CAIRN_CLUSTER: cluster.name,
    CAIRN_TOKEN: (isByAddress ? cluster.nodes[0]?.token : chosenToken()) ?? "",
    XDG_STATE_HOME: dirname(stateFolder()),
    ...(store !== null && {
      AWS_ENDPOINT_URL: store.url,
      AWS_REGION: store.region,
      AWS_ACCESS_KEY_ID: store.accessKey,
      AWS_SECRET_ACCESS_KEY: store.secretKey,
    }),
  };
}

/** Returns the passphrase, once it has opened the repository. A new repository gets its first backup. */
async function provenPassphrase(
  ctx: Scheduling,
  job: Job,
  create: readonly string[],
  variables: Variables,
): Promise<string> {
  const { KEY_FILE } = await import("../../engine/backup/repository/keys.ts");
  const { timeoutMs, logLine } = ctx;
  const target = await openBackupTarget({ timeoutMs, logLine }, repositoryIn(job.place));
  const isNew = (await target.read(KEY_FILE)) === null;
  if (isNew && existsSync(job.timer))
    throw new EngineError("NOT_FOUND", `${job.place} has a timer, but no repository`, {
      hint: "mount its disk; to begin a new repository there, first run this line with --delete",
    });
  if (isNew && !ctx.options.init) throw noRepository(ctx, target);
  const isStored = existsSync(job.passphrase) && !process.env[PASSPHRASE_VARIABLE];
  const file = ctx.options["password-file"] ?? (isStored ? job.passphrase : undefined);
  const passphrase = await (await passphraseFrom(file))(isNew);
  if (passphrase !== passphrase.trim())
    throw new EngineError("BAD_OPTION", "a file cannot keep a passphrase with a space at its ends");
  if (!isNew) await openRepository(target, null, async () => passphrase);
  const env = { ...variables, [PASSPHRASE_VARIABLE]: passphrase };
  const first = selfCommand(...create, "--init");
  if (isNew && (await Bun.spawn(first, { env, stdio: ["ignore", 2, 2] }).exited))
    throw new EngineError("FAILED", "the first backup failed, so no timer was installed");
  return passphrase;
}

function mustControlSystemd({ words }: Scheduling): void {
  if (!hasSystemd())
    throw new EngineError("FAILED", "this machine has no systemd", {
      hint: "--dry-run shows the commands, which any other scheduler can run",
    });
  if (process.geteuid?.() !== 0)
    throw new EngineError("NOT_ALLOWED", "only root can change a timer", {
      hint: `-E keeps your login and your variables: sudo -E ${commandLineOf(words)}`,
    });
}

async function removeJob(ctx: Scheduling, job: Job): Promise<void> {
  const { name } = job;
  if (!existsSync(job.timer))
    throw new EngineError("NOT_FOUND", `${job.place} has no timer`, {
      hint: "`systemctl list-timers 'cairn-backup*'` lists the timers",
    });
  if (ctx.options["dry-run"]) return ctx.answer({ name }, `would remove ${name}.timer`);
  mustControlSystemd(ctx);
  runTool("systemctl", "disable", "--now", `${name}.timer`);
  for (const path of [job.service, job.env, job.timer]) await rm(path, { force: true });
  runTool("systemctl", "daemon-reload");
  await ctx.answer({ name }, `removed ${name}.timer; the backups and ${job.passphrase} stay`);
}

const spec = command({
  name: "backup schedule",
  finishesUnread: true,
  summary: "Back up and prune every night, with a systemd timer",
  details:
    "Run it as root, where `cairn backup create` works. With --init, it begins the repository by a first backup at once. The passphrase and the credentials are saved in /etc/cairn, for root alone, and are sealed if the machine's node is. Run it again, with the whole line, to change the time or the rules.",
  args: [repositoryArg],
  options,
  errors: TARGET_ERRORS,
  examples: [
    "cairn backup schedule /mnt/backup --init --keep-daily 14 --keep-monthly 6",
    "cairn backup schedule s3://backups/cairn --keep-last 30 --at 01:30 --password-file ./passphrase",
    "cairn backup schedule /mnt/backup --keep-daily 14 --drill --drill-dir /mnt/scratch",
    "cairn backup schedule /mnt/backup --delete",
  ],
  async run(ctx) {
    const { at } = ctx.options;
    const target = repositoryIn(ctx.options.to, ctx.args.repository);
    const job = jobOf(target);
    const { name, place } = job;
    if (ctx.options.delete) return removeJob(ctx, job);
    keepRulesIn(ctx.options);
    if (!/^([01]?\d|2[0-3]):[0-5]\d$/.test(at))
      throw new EngineError(
        "BAD_OPTION",
        `--at ${JSON.stringify(at)}: expected a time such as 03:00`,
      );
    const create = ["backup", "create", place, ...wordsOf(ctx, scopeOptions)];
    const units = unitsOf(ctx, job, create);
    const shown = Object.entries(units).map(([path, text]) => `# ${path}\n${text}`);
    if (ctx.options["dry-run"]) return ctx.answer({ name, at, units }, shown.join("\n"));
    mustControlSystemd(ctx);
    const cluster = await resolveCluster(ctx.cluster);
    // Only the admin token may ask this.
    const formats = await requestCluster(cluster, "GET /finalize", ctx.timeoutMs);
    const wasSealed = hasSealedWord(readSmallFile(job.passphrase) ?? "");
    const key = wasSealed || opensSealedFiles(formats) ? installedSealKey() : null;
    const variables = variablesOf(cluster, target);
    const environment = withVariables("", variables);
    const passphrase = await provenPassphrase(ctx, job, create, variables);
    await mkdir(SETTINGS_DIR, { recursive: true });
    const { erasingFormer } = await import("../../engine/node/directory/seal.ts");
    const secrets = { [job.passphrase]: `${passphrase}\n`, [job.env]: environment };
    for (const [path, text] of Object.entries(secrets))
      await erasingFormer(path, () => replaceFile(path, resealJobFile(key, path, text), 0o600));
    for (const [path, text] of Object.entries(units)) await replaceFile(path, text, 0o644);
    runTool("systemctl", "daemon-reload");
    runTool("systemctl", "enable", "--now", `${name}.timer`);
    await ctx.answer(
      { name, at, units },
      `${name}.timer backs up to ${place} every day at ${at}, and then prunes`,
    );
    const kept =
      key === null ? job.passphrase : `what \`cairn secret show ${job.passphrase}\` prints`;
    ctx.logLine(
      `keep a copy of ${kept} on another machine, since nothing can be restored without it\n\`systemctl status ${name}\` shows the last night, and \`systemctl start ${name}\` runs one now`,
    );
  },
});

export const backupSchedule = { ...spec, options: [...keepOptions, ...options] };
