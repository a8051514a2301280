/**
 * Bundler plugin that embeds LMDB's native addon. It replaces lmdb's loader package with `lmdb-addon.ts`, and resolves
 * the addon that this requires to the given file.
 */
import { join } from "node:path";
import type { BunPlugin } from "bun";

export function lmdbAddonPlugin(addon: string): BunPlugin {
  return {
    name: "lmdb-addon",
    setup(build) {
      build.onResolve({ filter: /^node-gyp-build-optional-packages$/ }, ({ importer }) =>
        /[/\\]lmdb[/\\]/.test(importer)
          ? { path: join(import.meta.dir, "lmdb-addon.ts") }
          : undefined,
      );
      build.onResolve({ filter: /^cairn:lmdb-addon$/ }, () => ({ path: addon }));
    },
  };
}
