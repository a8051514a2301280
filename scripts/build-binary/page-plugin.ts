/**
 * Bundler plugin that puts the finished page into the binary, in place of the module that would bundle it from source.
 */
import type { BunPlugin } from "bun";
import { pageBundle } from "../../src/engine/node/page/bundle.ts";

export async function pagePlugin(): Promise<BunPlugin> {
  const bundle = await pageBundle(); // not in onLoad: one build cannot wait for another
  return {
    name: "page",
    setup(build) {
      build.onLoad({ filter: /[/\\]engine[/\\]node[/\\]page[/\\]bundle\.ts$/ }, () => ({
        contents: `export const pageBundle = async () => (${JSON.stringify(bundle)});`,
        loader: "js",
      }));
    },
  };
}
