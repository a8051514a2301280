/**
 * `cairn backup prune`: removes the backups that no rule keeps (docs/backup.md).
 */
import {
  type CalendarSpan,
  KV_DATA_NAME,
  PERIOD_NAMES,
  type RetentionPolicy,
  type RetentionVerdict,
} from "../../engine/backup/repository/retention.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { shellQuote, sizeText } from "../../engine/base/text.ts";
import { type Context, command, type OptionSpec, type OptionValues } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import {
  fromOption,
  openBackupTarget,
  openRepository,
  passphraseFrom,
  passwordFileOption,
  repositoryArg,
  repositoryIn,
  TARGET_ERRORS,
} from "./options.ts";

const countOption = (name: string, spellings: readonly string[], description: string) =>
  ({ name, spellings, type: "count", value: "N", description }) as const;
const spanOption = (name: string, description: string) =>
  ({ name, type: "string", value: "SPAN", description }) as const;

/** Each option's name is `keep-` and that of its rule. */
export const keepOptions: readonly OptionSpec[] = [
  countOption("keep-last", ["keep", "l"], "keep the N newest backups"),
  countOption("keep-hourly", ["H"], "keep the newest of each of the last N hours that have one"),
  countOption("keep-daily", ["d"], "the same for days"),
  countOption("keep-weekly", ["w"], "the same for weeks, from Monday"),
  countOption("keep-monthly", ["m"], "the same for months"),
  countOption("keep-yearly", [], "the same for years"),
  spanOption("keep-within", "keep all within this span before the newest, such as 1y6m2d12h"),
  ...PERIOD_NAMES.map((name) =>
    spanOption(`keep-within-${name}`, `only the ${name} ones of those`),
  ),
];

const options = [
  fromOption,
  passwordFileOption,
  {
    name: "drop",
    type: "string",
    value: "KIND:NAME",
    many: true,
    description: "let the last copy of volume:NAME, bucket:NAME, cluster:ID or store:keys go",
  },
  {
    name: "drop-deleted",
    type: "flag",
    description: "let the last copy of every deleted volume and bucket go",
  },
  { name: "prune", type: "flag", description: "free the data too, which is the default" },
  {
    name: "dry-run",
    spellings: ["n"],
    type: "flag",
    description: "check and show the plan, but remove nothing",
  },
] as const;

const spec = command({
  name: "backup prune",
  spellings: ["backup forget"],
  finishesUnread: true,
  summary: "Remove old backups, and the data that only they need",
  details:
    "A backup stays if any --keep option keeps it, or if it has the last copy of a volume, a bucket or a cluster. Days are those of UTC. A script needs --yes, even while no backup is old enough to go.",
  args: [repositoryArg],
  options,
  errors: [...TARGET_ERRORS, "BACKUP_FULL", "NEEDS_ANSWER"],
  hints: {
    BACKUP_FULL:
      "free a little space on the target, which a prune needs too; the backups are unharmed",
  },
  examples: [
    "cairn backup prune /mnt/backup --keep-last 7 --yes",
    "cairn backup prune /mnt/backup --keep-daily 7 --keep-monthly 12 --dry-run",
  ],
  async run(ctx) {
    const { listPruneCandidates } = await import("../../engine/backup/candidates.ts");
    const { planPrune, prune } = await import("../../engine/backup/repository/prune.ts");
    const { applyRetention } = await import("../../engine/backup/repository/retention.ts");
    const policy = policyIn(ctx.options);
    const { options, timeoutMs, logLine } = ctx;
    const dryRun = options["dry-run"];
    // A prune is safe to interrupt at any step, so a signal simply ends the process.
    const target = await openBackupTarget(
      { timeoutMs, logLine },
      repositoryIn(ctx.options.from, ctx.args.repository),
    );
    const passphrase = await passphraseFrom(ctx.options["password-file"]);

    await using repository = await openRepository(target, dryRun ? "read" : "prune", passphrase);
    const blobs = await repository.openBlobs();
    const nowMs = Math.min(Date.now(), repository.lock?.takenMs ?? Date.now());
    const verdicts = applyRetention(await listPruneCandidates(repository, blobs), policy, nowMs);
    const kept = verdicts.filter(({ isKept }) => isKept).map(({ number }) => number);
    const removed = repository.numbers.filter((number) => !kept.includes(number));
    const lastCopies = verdicts.flatMap(({ number, lastCopies }) =>
      lastCopies.map((of) => ({ backup: number, of })),
    );
    for (const text of verdicts.flatMap(notesOn)) logLine(text);
    const share = `${removed.length} of the ${verdicts.length} backups in ${target.name}`;
    const numbers = removed.length === 0 ? "" : `: ${removed.join(", ")}`;
    // It asks even if no backup goes, or a job without --yes would work until the first one is old enough.
    if (!dryRun && !(await ctx.confirm(`This removes ${share}${numbers}.`))) return;
    const plan = await planPrune(repository, blobs, removed);
    const result = { removed, kept, lastCopies, dryRun, unneededBytes: plan.unneededBytes };
    if (dryRun)
      return ctx.answer(
        { ...result, freedBytes: 0, retainedBytes: 0 },
        `${tableOf(verdicts)}\nwould remove ${share}, and about ${sizeText(plan.unneededBytes)}`,
      );
    const { freedBytes, retainedBytes } = await prune(plan, logLine);
    const retained = `; the bucket keeps ${sizeText(retainedBytes)} as old versions until a lifecycle rule deletes them`;
    await ctx.answer(
      { ...result, freedBytes, retainedBytes },
      `removed ${removed.length} and kept ${kept.length} of the backups; freed ${sizeText(freedBytes)}${retainedBytes === 0 ? "" : retained}`,
    );
  },
});

export const backupPrune = { ...spec, options: [...keepOptions, ...options] };

/** Reads a span as restic writes it, where `m` is a month. */
function spanOf(option: string, text: string): CalendarSpan {
  const count = (unit: string): number => Number(new RegExp(`(\\d+)${unit}`).exec(text)?.[1] ?? 0);
  if (!/^(\d{1,5}([ymwdh])(?!.*\2))+$/.test(text) || !/[1-9]/.test(text))
    throw new EngineError(
      "BAD_OPTION",
      `--${option} ${JSON.stringify(text)}: expected years, months, days and hours, such as 30d or 1y6m2d12h`,
    );
  const hours = count("h") + 24 * (count("d") + 7 * count("w"));
  return { months: 12 * count("y") + count("m"), hours };
}

/** Reads the --keep options, as pairs of a rule and its limit. Throws unless there is one. */
export function keepRulesIn(given: OptionValues): unknown[][] {
  const rules = keepOptions.flatMap(({ name }) => {
    const value = given[name];
    if (value === 0) throw new EngineError("BAD_OPTION", `--${name} 0: expected at least 1`);
    const limit = typeof value === "string" ? spanOf(name, value) : value;
    return limit === undefined ? [] : [[name.slice("keep-".length), limit]];
  });
  if (rules.length === 0)
    throw new EngineError(
      "USAGE",
      "say which backups stay, with --keep-last, --keep-daily or another --keep option",
    );
  return rules;
}

function policyIn(given: Context<typeof options>["options"] & OptionValues): RetentionPolicy {
  const rules = keepRulesIn(given);
  const wrong = given.drop.find(
    (name) => name !== KV_DATA_NAME && !/^(volume|bucket|cluster):./.test(name),
  );
  if (wrong !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      `--drop ${JSON.stringify(wrong)}: expected volume:NAME, bucket:NAME or cluster:ID`,
    );
  return { ...Object.fromEntries(rules), dropped: given.drop, dropsDeleted: given["drop-deleted"] };
}

const timeOf = ({ timeMs }: RetentionVerdict): string =>
  timeMs === null ? "damaged" : `${new Date(timeMs).toISOString().slice(0, 19)}Z`;

function notesOn(verdict: RetentionVerdict): string[] {
  const { number, isMisdated, lastCopies } = verdict;
  const notes = lastCopies.map(
    (name) =>
      `backup ${number} stays, because it has the last copy of ${name}; --drop ${shellQuote(name)} lets that go`,
  );
  if (isMisdated)
    notes.push(
      `backup ${number} stays, because its time ${timeOf(verdict)} is out of order or in the future: check the clocks`,
    );
  return notes;
}

const reasonsOf = ({ rules, isMisdated, lastCopies }: RetentionVerdict): string[] => [
  ...rules,
  ...(isMisdated ? ["doubtful time"] : []),
  ...lastCopies.map((name) => `last copy of ${name}`),
];

const tableOf = (verdicts: readonly RetentionVerdict[]): string =>
  formatTable([
    ["BACKUP", "TIME", "PLAN", "REASON"],
    ...verdicts.map((each) => [
      each.number,
      timeOf(each),
      each.isKept ? "keep" : "remove",
      reasonsOf(each).join(", "),
    ]),
  ]);
