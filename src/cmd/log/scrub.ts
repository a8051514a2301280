/**
 * `cairn log scrub`: has running nodes check their copies of the log against the signed root, and
 * repair them (docs/operations.md). Each node does the work itself. This command starts it and
 * waits for the result, however long a large log takes.
 */

import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { namedNode } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { mustBeMainLog } from "../../engine/client/log/client.ts";
import {
  scrubErrorCode,
  scrubLines,
  scrubLogs,
  scrubModeOf,
} from "../../engine/operations/log/scrub.ts";
import { runOperation } from "../cli/operate.ts";
import { command } from "../cli/spec.ts";
import { logOption, nodeOption } from "./options.ts";

export const logScrub = command({
  name: "log scrub",
  summary: "Check each node's copy of the log for damage, and repair it",
  details:
    "A node reads every row of its log and proves every entry and tile against the signed root. It repairs what it finds in any case; --repair waits for that. Exits with 7 if damage was found, or with --repair if damage remains, and with 6 if a node did not answer.",
  args: [{ name: "node", optional: true, description: "the node to scrub (default: all)" }],
  options: [
    { name: "repair", type: "flag", description: "repair the damage from the other nodes" },
    {
      name: "rebuild",
      type: "flag",
      description:
        "replace the node's whole log with a copy from the others, even if some are down",
    },
    nodeOption,
    logOption,
  ],
  errors: ["STORE_CORRUPT", "UNAVAILABLE", "UNKNOWN_NODE", "NEEDS_ANSWER"],
  examples: ["cairn log scrub", "cairn log scrub --repair", "cairn log scrub b --json"],
  async run(ctx) {
    const { node = ctx.options.node } = ctx.args;
    if (node !== (ctx.options.node ?? node))
      throw new EngineError("BAD_OPTION", "the argument and --node name different nodes");
    const mode = scrubModeOf(node, ctx.options);
    const cluster = await discoverCluster(ctx.cluster);
    mustBeMainLog(ctx.options.log, cluster.name);
    const named = node === undefined ? null : namedNode(cluster, node);
    const rows = await runOperation(ctx, cluster, (deps) => scrubLogs(deps, named, mode));
    if (rows === null) return;
    await ctx.answer(rows, rows.flatMap(scrubLines).join("\n"));
    const code = scrubErrorCode(rows);
    if (code !== null) ctx.exitWith(errorTable[code].exit);
  },
});
