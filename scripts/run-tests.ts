/**
 * `npm test`: runs the build, and then the linter, the type checker, the dead-code check and the tests, even if another
 * step fails. It prints a line for each file, and failures in full, which are repeated at the end. The last line is
 * always `N passed, N failed` (and `, N skipped`), where each check counts as one test. The exit status is 0 only if
 * nothing failed. It remembers no result.
 *
 * `--tier ci` adds the slow files and the drills. `--tier campaign` runs only `*.campaign.test.ts` and the drills.
 * `--forbid-skips` makes a skipped test a failure, `--record-times` keeps what each file took, and `--verbose` prints
 * every test. Other arguments select test files by substring; of the checks only the build then runs.
 */
import { parseArgs } from "node:util";
import { CHECKS } from "./tests/checks.ts";
import { countsText, failuresText, totalOf } from "./tests/report.ts";
import { runAll } from "./tests/run-all.ts";
import { filesOfTier, TIER_NAMES } from "./tests/tiers.ts";
import { costText, recordedTimes, recordTimes, slowestFirst, timesOfTier } from "./tests/times.ts";

const { values, positionals } = parseArgs({
  options: {
    tier: { type: "string", default: "quick" },
    "forbid-skips": { type: "boolean", default: false },
    "record-times": { type: "boolean", default: false },
    verbose: { type: "boolean", default: false },
  },
  allowPositionals: true,
});
const { tier } = values;
if (!TIER_NAMES.includes(tier)) {
  const tiers = TIER_NAMES.join(", ");
  process.stderr.write(`--tier is ${JSON.stringify(tier)}, expected one of ${tiers}\n`);
  process.exit(2);
}

const isNamed = (file: string): boolean =>
  positionals.length === 0 || positionals.some((part) => file.includes(part));
const files = slowestFirst(filesOfTier(tier).filter(isNamed), recordedTimes());
const checks = positionals.length === 0 && tier !== "campaign" ? CHECKS : [];
const outcomes = await runAll({ tier, files, checks, isVerbose: values.verbose });
const total = totalOf(outcomes);
if (files.length === 0 && positionals.length > 0) {
  total.failed += 1;
  process.stderr.write(`no test file matches ${positionals.join(" ")}\n`);
}

if (values["record-times"]) recordTimes(timesOfTier(outcomes, tier));
process.stderr.write(`\n${costText(outcomes)}${failuresText(outcomes)}`);
process.exitCode = total.failed > 0 || (values["forbid-skips"] && total.skipped > 0) ? 1 : 0;
process.stdout.write(countsText(total));
