/** The scenarios of the protocols. `cli/` holds transcripts of the binary, which have another grammar. */
import { basename, dirname, join } from "node:path";

export const scenarioPaths = (): string[] =>
  [...new Bun.Glob("fixtures/scenarios/*/*.txt").scanSync(join(import.meta.dir, ".."))]
    .filter((path) => !path.startsWith("fixtures/scenarios/cli/"))
    .sort();

/** The scenarios to run. The short check names some folders in `SCENARIO_FOLDERS`. */
export function chosenScenarios(): string[] {
  const folders = process.env["SCENARIO_FOLDERS"];
  if (!folders) return scenarioPaths();
  return scenarioPaths().filter((path) => folders.split(",").includes(basename(dirname(path))));
}
