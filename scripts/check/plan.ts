/**
 * Chooses the files that the short check runs. The quick files always run, and so do the slow ones
 * that are written for the changed code. What is remembered plays no part in the choice.
 */
import { kindOf } from "../tests/tiers.ts";
import type { Guard } from "./guards.ts";
import { isInput, type SourceTree } from "./inputs.ts";

const HAS_SCENARIOS =
  /^src\/engine\/(debugger|log|paxos|s3|sim|sync|volume)\/|^fixtures\/scenarios\/(?!cli\/)/;
/** The folders of `fixtures/scenarios` that belong to each service's code. */
const SCENARIO_FOLDERS: readonly (readonly [changed: RegExp, folders: readonly string[]])[] = [
  [/\/log\//, ["log", "merge", "promotion", "witness"]],
  [/\/(kv|paxos|sync|founding)\//, ["founding", "paxos", "sync"]],
  [/\/s3\//, ["erasure", "feed", "table"]],
  [/\/volume\//, ["volume"]],
];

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
  [HAS_SCENARIOS, "test/scenarios.long.test.ts"],
  [/^src\/.*\/backup\//, "test/backup/commands.long.test.ts"],
  [/^src\/.*\/console\//, "test/console/browser.ci.test.ts"],
  [/^src\/.*\/requests\//, "test/requests/record/cluster.ci.test.ts"],
  [/^src\/.*\/csi\//, "test/csi/driver.ci.test.ts"],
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
  /** These slow files read a changed file, and do not run. The nearest comes first. */
  readonly leftOut: readonly string[];
};

export function planFor(
  tree: SourceTree,
  files: readonly string[],
  { paths, guards }: Change,
  cpuSecondsOf: (file: string) => number,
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
  return {
    chosen: rated.filter((each) => chosen.has(each)).map(({ file }) => file),
    leftOut: rated.filter((each) => each.isAffected && !chosen.has(each)).map(({ file }) => file),
  };
}

/** The folders of scenarios that a change calls for. Null stands for all, since the code of no one service has changed. */
export function scenarioFoldersFor(paths: readonly string[]): string[] | null {
  const folders = paths.filter((path) => HAS_SCENARIOS.test(path)).map(foldersOf);
  if (folders.length === 0 || folders.some((each) => each.length === 0)) return null;
  return [...new Set(folders.flat())].sort();
}

function foldersOf(path: string): readonly string[] {
  const own = /^fixtures\/scenarios\/(\w+)\//.exec(path)?.[1];
  if (own !== undefined) return [own];
  return SCENARIO_FOLDERS.flatMap(([changed, folders]) => (changed.test(path) ? folders : []));
}

function sharedWordCount(one: string, other: string): number {
  const wordsOf = (path: string): Set<string> => new Set(path.split(".")[0]?.split(/[/-]/));
  return wordsOf(one).intersection(wordsOf(other)).difference(COMMON_WORDS).size;
}
