/**
 * Bundler plugin that replaces every `mutant("…")` in the engine with `false`, so that the binary has no deliberate bugs
 * (docs/design/simulator.md). test/binary.test.ts searches the binary for their names. Line numbers are unchanged.
 */
import type { BunPlugin } from "bun";

const CALL = /\bmutant\("[^"\n]*"\)/g;

export const mutantPlugin: BunPlugin = {
  name: "mutants-off",
  setup(build) {
    build.onLoad({ filter: /[/\\]src[/\\]engine[/\\].*\.ts$/ }, async ({ path }) => ({
      contents: (await Bun.file(path).text()).replaceAll(CALL, "false"),
      loader: "ts",
    }));
  },
};
