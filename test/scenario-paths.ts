/** The scenarios of the protocols. `cli/` holds transcripts of the binary, which have another grammar. */
import { join } from "node:path";

export const scenarioPaths = (): string[] =>
  [...new Bun.Glob("fixtures/scenarios/*/*.txt").scanSync(join(import.meta.dir, ".."))]
    .filter((path) => !path.startsWith("fixtures/scenarios/cli/"))
    .sort();
