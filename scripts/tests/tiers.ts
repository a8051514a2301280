/** Which tier runs a file of tests. The word before `.test.ts` says so. */

const TIERS: Readonly<Record<string, readonly string[]>> = {
  quick: [""],
  ci: ["", "long", "ci", "drill"],
  campaign: ["campaign", "drill"],
};

export const TIER_NAMES: readonly string[] = Object.keys(TIERS);

/** The word before `.test.ts`, which is empty for a quick file. */
export const kindOf = (file: string): string =>
  /\.(long|ci|drill|campaign)\.test\.ts$/.exec(file)?.[1] ?? "";

/** The tier's files in the tree at `root`, in alphabetical order. */
export const filesOfTier = (tier: string, root = "."): string[] =>
  [...new Bun.Glob("test/**/*.test.ts").scanSync(root)]
    .filter((file) => TIERS[tier]?.includes(kindOf(file)))
    .sort();
