/** Finds the names of marks in the sources of the simulated protocols. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { messageKinds } from "../../src/engine/debugger/grammar/words.ts";

const ENGINE = join(import.meta.dir, "..", "..", "src", "engine");
const FOLDERS =
  "log/merge paxos sync volume s3/metadata s3/chunks s3/service s3/audit assembly operations sim debugger".split(
    " ",
  );
const sourcesIn = (folder: string): string[] => [
  ...new Bun.Glob(`${folder}/**/*.ts`).scanSync(ENGINE),
];
/** Names that the sources put together: `paxos.${why}`. */
const COMPUTED: Readonly<Record<string, string>> = {
  paxos:
    "stranger synchronizing quiet leased behind promised epoch rank gap stale trimmed not-leader resigned unfit busy",
  storage: "open full",
  sync: "expired drained",
  volume: "applied already stale badsum nospace",
};

export function marksInSources(): string[] {
  const found = Object.entries(COMPUTED).flatMap(([prefix, names]) =>
    names.split(" ").map((name) => `${prefix}.${name}`),
  );
  for (const file of FOLDERS.flatMap(sourcesIn)) {
    const text = readFileSync(join(ENGINE, file), "utf8");
    for (const { 1: name = "", index } of text.matchAll(/"([a-z]+\.[a-z][a-z0-9-]*)"/g)) {
      const before = text.slice(Math.max(0, index - 60), index);
      const isMarked = /(mark(Of)?\(\s*(\w+,\s*)?|"mark",\s+name: )$/.test(before);
      // The merge also passes the names of marks around.
      const isPassed = file.startsWith("log/merge/") && !messageKinds().includes(name);
      if (isMarked || isPassed) found.push(name);
    }
  }
  return [...new Set(found)].sort();
}
