/**
 * Chooses the files that the short check runs. The quick files always run, and so do the slow ones
 * that are written for the changed code. Other slow files that read a changed file follow, the nearest
 * first, for as long as the budget lasts. What is remembered plays no part in the choice.
 */
import { kindOf } from "../tests/tiers.ts";
import type { Guard } from "./guards.ts";
import { isInput, type SourceTree } from "./inputs.ts";

/** The check's share of the ci tier's CPU time. Unlike seconds, it means the same whichever machine recorded the times. */
const BUDGET_SHARE = 1 / 4;
/** Two minutes on two cores are never worth saving. */
const BUDGET_SECONDS_MIN = 240;

export const budgetOf = (tierSeconds: number): number =>
  Math.max(BUDGET_SECONDS_MIN, BUDGET_SHARE * tierSeconds);

/** A changed path that matches calls for the test, if the test reads it. */
export const SUBJECTS: readonly (readonly [changed: RegExp, file: string])[] = [
  [/^src\/.*\/log\//, "test/sim/log-seeds.ci.test.ts"],
  [/^src\/.*\/(kv|paxos|sync|store|founding)\//, "test/sim/kv-seeds.ci.test.ts"],
  [/^src\/.*\/s3\//, "test/sim/s3-seeds.ci.test.ts"],
  [/^src\/.*\/volume\//, "test/sim/volume-seeds.ci.test.ts"],
  [/^src\/.*\/(slow\/|progress\.ts)/, "test/sim/slow-seeds.ci.test.ts"],
  [/^src\/engine\//, "test/sim/node-seeds.ci.test.ts"],
  [/^src\/engine\/(debugger\/life|health|operations)\//, "test/sim/life-seeds.ci.test.ts"],
  [/^src\/(?!engine\/(sim|debugger)\/).*\blog\//, "test/faults/kill.drill.test.ts"],
  [/^src\/(?!engine\/(sim|debugger)\/).*\bkv\//, "test/kv/etcd/history.drill.test.ts"],
  [/^src\/(?!engine\/(sim|debugger)\/).*\bs3\//, "test/s3/faults.ci.test.ts"],
  [/^src\/(?!engine\/(sim|debugger)\/).*\bvolume\//, "test/volume/failover.drill.test.ts"],
  [
    /^src\/engine\/(assembly|base|calls|config|host|node|operations|os|paxos|store|sync|wire)\//,
    "test/interop/history.drill.test.ts",
  ],
  [
    /^src\/engine\/(debugger|log|paxos|s3|sim|sync|volume)\/|^fixtures\/scenarios\/(?!cli\/)/,
    "test/scenarios.long.test.ts",
  ],
  [/^test\/mutants\//, "test/mutants/seeds.long.test.ts"],
  [/^test\/mutants\//, "test/mutants/tests.long.test.ts"],
  [/^fixtures\/tours\//, "test/repl/tours.long.test.ts"],
  [/^src\/cmd\/|^fixtures\/scenarios\/cli\//, "test/transcripts.long.test.ts"],
  [/^(README|docs\/[\w-]+)\.md$/, "test/docs/examples.long.test.ts"],
];
/** These words of a path say nothing about its subject. */
const COMMON_WORDS = new Set(["src", "engine", "test", "fixtures", "docs", "scripts"]);

export type Change = {
  readonly paths: readonly string[];
  readonly guards: readonly Guard[];
};

export type Plan = {
  /** The likeliest to fail comes first. */
  readonly chosen: readonly string[];
  /** These slow files read a changed file, and do not run. */
  readonly leftOut: readonly string[];
};

/** `budgetSeconds` is the CPU time that all files together may take. */
export function planFor(
  tree: SourceTree,
  files: readonly string[],
  { paths, guards }: Change,
  { cpuSecondsOf, budgetSeconds }: { cpuSecondsOf(file: string): number; budgetSeconds: number },
): Plan {
  const rated = files
    .map((file) => {
      const inputs = tree.inputsOf(file);
      const read = paths.filter((path) => isInput(inputs, path));
      const own = guards.filter((guard) => guard.file === file);
      const claims = [
        SUBJECTS.some(([changed, its]) => its === file && read.some((path) => changed.test(path))),
        own.length > 0,
        paths.includes(file),
        own.some(({ isRewritten }) => isRewritten),
      ];
      const nearness = read.map(
        (path) =>
          sharedWordCount(file, path) +
          Number(inputs.imports.has(path)) +
          Number(tree.importsOf(file).includes(path)),
      );
      return {
        file,
        isAffected: read.length > 0,
        claim: claims.lastIndexOf(true) + 1,
        nearness: Math.max(0, ...nearness),
        seconds: cpuSecondsOf(file),
      };
    })
    .sort((a, b) => b.claim - a.claim || b.nearness - a.nearness || a.seconds - b.seconds);

  const chosen = new Set(rated.filter(({ file, claim }) => claim > 0 || kindOf(file) === ""));
  let spent = [...chosen].reduce((sum, { seconds }) => sum + seconds, 0);
  for (const each of rated) {
    if (chosen.has(each) || each.nearness === 0) continue;
    if (spent + each.seconds > budgetSeconds) continue;
    chosen.add(each);
    spent += each.seconds;
  }
  return {
    chosen: rated.filter((each) => chosen.has(each)).map(({ file }) => file),
    leftOut: rated.filter((each) => each.isAffected && !chosen.has(each)).map(({ file }) => file),
  };
}

function sharedWordCount(one: string, other: string): number {
  const wordsOf = (path: string): Set<string> => new Set(path.split(".")[0]?.split(/[/-]/));
  return wordsOf(one).intersection(wordsOf(other)).difference(COMMON_WORDS).size;
}
