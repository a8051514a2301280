/**
 * Bundles the script and styles of the status page or the console. This runs only in a source tree. The
 * build calls it and replaces this module with the results (scripts/build-binary/page-plugin.ts).
 */
import { join } from "node:path";
import { invariant } from "../../base/invariant.ts";

/** Its folder in `src/engine`. */
export type PageName = "page" | "console";
export type PageBundle = { readonly script: string; readonly styles: string };

export async function pageBundle(name: PageName): Promise<PageBundle> {
  const { outputs } = await Bun.build({
    entrypoints: [join(import.meta.dir, `../../${name}/main.tsx`)],
    target: "browser",
    minify: true,
    // Stated here, since a tsconfig.json below node_modules is ignored.
    jsx: { runtime: "automatic", importSource: "preact", development: false },
  });
  const [script, styles] = [".js", ".css"].map((end) =>
    outputs.find(({ path }) => path.endsWith(end)),
  );
  invariant(script !== undefined && styles !== undefined, "the page has a script and styles");
  return { script: await script.text(), styles: await styles.text() };
}
