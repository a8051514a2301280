/**
 * Bundles the page's script and styles from `src/engine/page`. This runs only in a source tree. The
 * build calls it once and replaces this module with the result (scripts/build-binary/page-plugin.ts).
 */
import { join } from "node:path";
import { invariant } from "../../base/invariant.ts";

export type PageBundle = { readonly script: string; readonly styles: string };

export async function pageBundle(): Promise<PageBundle> {
  const { outputs } = await Bun.build({
    entrypoints: [join(import.meta.dir, "../../page/main.tsx")],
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
