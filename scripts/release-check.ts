/**
 * `npm run release-check [-- STEP…]`: what must pass before a release (CONTRIBUTING.md). It builds the
 * last release from git, compares this tree with it, and runs both tiers of tests. Every step runs,
 * even after another has failed. The exit status is 0 only if all passed.
 *
 * `--ci-passed=HASH` says that CI has passed on this very commit, so the step `ci` does not repeat it.
 */
import { runUpgrade } from "../test/node/rolling.ts";
import { compareRequests } from "../test/release/requests.ts";
import { checkTreeIs } from "../test/release/tested-commit.ts";
import { checkVerbs } from "../test/release/verbs.ts";
import { buildLastRelease, RELEASE_BINARY, RELEASE_TREE } from "./built-release.ts";

const CI_PASSED = "--ci-passed=";

/** Each step returns the lines of its report, or throws. */
const STEPS: Readonly<Record<string, () => Promise<string[]> | string[]>> = {
  requests: () => compareRequests(RELEASE_BINARY),
  upgrade: () => runUpgrade(RELEASE_BINARY),
  verbs: () => checkVerbs(RELEASE_TREE),
  manual: () => runTier(["ci", "test/docs/"], { MANUAL_ROOT: RELEASE_TREE }),
  campaign: () => runTier(["campaign"]),
  ci: () => (testedHash === undefined ? runTier(["ci"]) : acceptCi(testedHash)),
};

const given = process.argv.slice(2);
const testedHash = given.findLast((word) => word.startsWith(CI_PASSED))?.slice(CI_PASSED.length);
const asked = given.filter((word) => !word.startsWith(CI_PASSED));
if (!asked.every((name) => Object.hasOwn(STEPS, name))) {
  process.stderr.write(
    `usage: npm run release-check [-- [${CI_PASSED}HASH] ${Object.keys(STEPS).join("|")} …]\n`,
  );
  process.exit(2);
}
// A wrong hash is reported at once, and not after the other steps.
if (testedHash !== undefined)
  await acceptCi(testedHash).catch((error: Error) => {
    process.stderr.write(`${error.message}\n`);
    process.exit(2);
  });
await buildLastRelease();

const verdicts: string[] = [];
for (const [name, run] of Object.entries(STEPS)) {
  if (asked.length > 0 && !asked.includes(name)) continue;
  process.stdout.write(`\n## ${name}\n`);
  const startMs = performance.now();
  let verdict = "passed";
  try {
    for (const line of await run()) process.stdout.write(`${line}\n`);
  } catch (error) {
    process.stdout.write(`${error instanceof Error ? error.message : String(error)}\n`);
    verdict = "FAILED";
    process.exitCode = 1;
  }
  verdicts.push(`${name}: ${verdict} in ${Math.round((performance.now() - startMs) / 1_000)} s\n`);
}
process.stdout.write(`\n${verdicts.join("")}`);

async function acceptCi(hash: string): Promise<string[]> {
  await checkTreeIs(hash, ".");
  return [`not run again: --ci-passed says that CI has passed on ${hash}`];
}

async function runTier(
  words: readonly string[],
  env: Record<string, string> = {},
): Promise<string[]> {
  const child = Bun.spawn([".ci/run", ...words], {
    env: { ...process.env, ...env },
    stdio: ["ignore", "inherit", "inherit"],
  });
  if ((await child.exited) !== 0) throw new Error(`.ci/run ${words.join(" ")} failed`);
  return [];
}
