/** The programs that check the tree without running it. Each counts as one test. */

export type Check = readonly [name: string, ...command: string[]];

export const CHECKS: readonly Check[] = [
  ["lint", "node_modules/.bin/biome", "check", "--error-on-warnings"],
  ["types", "node_modules/.bin/tsc", "-p", "tsconfig.src.json"],
  ["types of the page", "node_modules/.bin/tsc", "-p", "src/engine/page"],
  ["types of the console", "node_modules/.bin/tsc", "-p", "src/engine/console"],
  ["dead code", "node_modules/.bin/knip", "--no-progress"],
];
