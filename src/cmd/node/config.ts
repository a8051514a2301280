/**
 * `cairn config show`: prints a node's effective settings and where each came from.
 */
import { resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

export const configShow = command({
  name: "config show",
  summary: "Print a node's effective settings",
  args: [],
  options: [
    {
      name: "dir",
      type: "string",
      value: "DIR",
      description:
        "the node's directory (default: the one named by --cluster, then the current directory)",
    },
    { name: "origin", type: "flag", description: "show where each setting came from" },
  ],
  errors: ["BAD_CONFIG", "NOT_FOUND", "IDENTITY_MODE", "MERGE_QUORUM_IMPOSSIBLE"],
  examples: ["cairn config show --dir ./cluster/a --origin"],
  async run(ctx) {
    const { loadNode } = await import("../../engine/config/config.ts");
    const { settingOf } = await import("../../engine/config/settings/table.ts");
    const { settings } = await loadNode(resolve(ctx.options.dir ?? (await folderOf(ctx.cluster))));
    const isShown = ctx.options.origin;
    const rows = settings.map(({ key, value, origin }) => ({
      key,
      value: settingOf(key)?.isSecret ? "…" : value,
      ...(isShown ? { origin } : {}),
    }));
    const text = formatTable(
      rows.map(({ key, value, origin }) => [
        key,
        JSON.stringify(value),
        ...(origin ? [origin] : []),
      ]),
    );
    await ctx.answer(rows, text);
  },
});

/** The node directory to read: --cluster if it names one, else the current directory. */
async function folderOf(cluster: string | undefined): Promise<string> {
  if (cluster === undefined) return ".";
  const { hasConfig } = await import("../../engine/node/directory/replace.ts");
  const dir = [cluster, "."].find(hasConfig);
  if (dir === undefined)
    throw new EngineError(
      "NOT_FOUND",
      "no node directory in --cluster, CAIRN_CLUSTER or the current directory; pass one with --dir",
    );
  return dir;
}
