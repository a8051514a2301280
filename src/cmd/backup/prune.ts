/**
 * `cairn backup prune`: removes the backups that no rule keeps (docs/backup.md).
 */
import {
  KV_DATA_NAME,
  type RetentionPolicy,
  type RetentionVerdict,
} from "../../engine/backup/repository/retention.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { shellQuote, sizeText } from "../../engine/base/text.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { fromOption, openRepository, openTargetOption, TARGET_ERRORS } from "./options.ts";

const options = [
  fromOption,
  { name: "keep", type: "count", value: "N", description: "keep the N newest backups" },
  {
    name: "keep-daily",
    type: "count",
    value: "N",
    description: "keep the newest backup of each of the last N days that have one",
  },
  {
    name: "keep-weekly",
    type: "count",
    value: "N",
    description: "the same for weeks, from Monday",
  },
  { name: "keep-monthly", type: "count", value: "N", description: "the same for months" },
  {
    name: "drop",
    type: "string",
    value: "KIND:NAME",
    many: true,
    description: "let the last copy of volume:NAME, bucket:NAME or store:keys go",
  },
  {
    name: "drop-deleted",
    type: "flag",
    description: "let the last copy of every deleted volume and bucket go",
  },
  { name: "dry-run", type: "flag", description: "check and show the plan, but remove nothing" },
] as const;

export const backupPrune = command({
  name: "backup prune",
  finishesUnread: true,
  summary: "Remove old backups, and the data that only they need",
  details:
    "A backup stays if any --keep option keeps it, or if it has the last copy of a volume or bucket. Days are those of UTC.",
  args: [],
  options,
  errors: [...TARGET_ERRORS, "BACKUP_FULL", "NEEDS_ANSWER"],
  hints: {
    BACKUP_FULL:
      "free a little space on the target, which a prune needs too; the backups are unharmed",
  },
  examples: [
    "cairn backup prune --from dir:/mnt/backup --keep 7 --yes",
    "cairn backup prune --from dir:/mnt/backup --keep-daily 7 --keep-monthly 12 --dry-run",
  ],
  async run(ctx) {
    const { listPruneCandidates } = await import("../../engine/backup/candidates.ts");
    const { planPrune, prune } = await import("../../engine/backup/repository/prune.ts");
    const { applyRetention } = await import("../../engine/backup/repository/retention.ts");
    const policy = policyIn(ctx);
    const { options, timeoutMs, logLine } = ctx;
    const dryRun = options["dry-run"];
    // A prune is safe to interrupt at any step, so a signal simply ends the process.
    const target = await openTargetOption({ options, timeoutMs, logLine }, "from");
    await using repository = await openRepository(target, dryRun ? "read" : "prune");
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
    const question = `This removes ${share}: ${removed.join(", ")}.`;
    if (!dryRun && removed.length > 0 && !(await ctx.confirm(question))) return;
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

function policyIn({ options: given }: Context<typeof options>): RetentionPolicy {
  const names = ["keep", "keep-daily", "keep-weekly", "keep-monthly"] as const;
  if (names.every((name) => given[name] === undefined))
    throw new EngineError(
      "USAGE",
      "--keep, --keep-daily, --keep-weekly or --keep-monthly is required: which backups stay",
    );
  const zero = names.find((name) => given[name] === 0);
  if (zero !== undefined) throw new EngineError("BAD_OPTION", `--${zero} 0: expected at least 1`);
  const wrong = given.drop.find(
    (name) => name !== KV_DATA_NAME && !/^(volume|bucket):./.test(name),
  );
  if (wrong !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      `--drop ${JSON.stringify(wrong)}: expected volume:NAME or bucket:NAME`,
    );
  const [last = 0, daily = 0, weekly = 0, monthly = 0] = names.map((name) => given[name]);
  return { last, daily, weekly, monthly, dropped: given.drop, dropsDeleted: given["drop-deleted"] };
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
