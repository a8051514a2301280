/**
 * `cairn log scrub`: has running nodes check their copies of the log against the signed root, and
 * repair them (docs/operations.md). Each node does the work itself. This command starts it and
 * waits for the result, however long a large log takes.
 */
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { type ClientNode, namedNode } from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { mustBeMain } from "../../engine/client/log.ts";
import type { ScrubMode, ScrubResult } from "../../engine/log/api/scrub.ts";
import { askNode } from "../../engine/node/http/ask-node.ts";
import { pause } from "../../engine/node/os/pause.ts";
import { command } from "../cli/spec.ts";
import { countedEntries } from "./entries.ts";
import { logOption } from "./options.ts";

const ASK_EVERY_MS = 100;

type Row = {
  readonly node: string;
  readonly state: "intact" | "damaged" | "repaired" | "rebuilt" | "unknown";
  readonly size: number | null;
  readonly damageCount: number;
  readonly damage: readonly string[];
  readonly why: string | null;
  readonly repair: string | null;
  readonly error: { readonly code: string; readonly message: string } | null;
};

export const logScrub = command({
  name: "log scrub",
  summary: "Check each node's copy of the log for damage, and repair it",
  details:
    "A node reads every row of its log and proves every entry and tile against the signed root. It repairs what it finds in any case; --repair waits for that. Exits with 7 if damage was found, or with --repair if damage remains, and with 6 if a node did not answer.",
  args: [{ name: "node", optional: true, means: "the node to scrub (default: all)" }],
  options: [
    { name: "repair", form: "flag", means: "repair the damage from the other nodes" },
    {
      name: "rebuild",
      form: "flag",
      means: "replace the node's whole log with a copy from the others, even if some are down",
    },
    logOption,
  ],
  errors: ["STORE_CORRUPT", "UNAVAILABLE", "UNKNOWN_NODE", "NEEDS_ANSWER"],
  examples: ["cairn log scrub", "cairn log scrub --repair", "cairn log scrub b --json"],
  async run(ctx) {
    const { repair, rebuild } = ctx.options;
    if (rebuild && ctx.args.node === undefined)
      throw new EngineError("USAGE", "--rebuild needs the name of one node");
    const cluster = await wholeCluster(ctx.cluster);
    mustBeMain(ctx.options.log, cluster.name);
    const nodes = ctx.args.node === undefined ? cluster.nodes : [namedNode(cluster, ctx.args.node)];
    if (rebuild && !(await ctx.confirm(rebuildPlan(ctx.args.node)))) return;
    const mode = rebuild ? "rebuild" : repair ? "repair" : "check";
    const rows = await Promise.all(
      nodes.map((node) => scrubNode(node, mode, ctx.timeoutMs, ctx.signal)),
    );
    if (ctx.signal.aborted) return;
    await ctx.answer(rows, rows.flatMap(linesOf).join("\n"));
    if (rows.some(({ state }) => state === "damaged")) ctx.exitWith(errorTable.STORE_CORRUPT.exit);
    else if (rows.some(({ state, why }) => state === "unknown" || why !== null))
      ctx.exitWith(errorTable.UNAVAILABLE.exit);
  },
});

const rebuildPlan = (name: string | undefined): string =>
  `${name} moves its log/ to log.damaged/ and fetches every signed entry from the other nodes. If none has them, it keeps what is intact.\nAn entry that is damaged here and stored nowhere else is lost, even if it has a receipt.`;

async function scrubNode(
  node: ClientNode,
  mode: ScrubMode,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<Row> {
  const unknown: Row = {
    node: node.id,
    state: "unknown",
    size: null,
    damageCount: 0,
    damage: [],
    why: null,
    repair: null,
    error: null,
  };
  try {
    const { ticket } = await askNode(node, "POST /log/scrub", timeoutMs, { body: { mode } });
    for (; !signal.aborted; await pause(ASK_EVERY_MS, signal)) {
      const { result } = await askNode(node, "GET /log/scrub", timeoutMs, { query: { ticket } });
      if (result !== null) return rowOf(node.id, result);
    }
    return unknown;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    // Starting a scrub twice is harmless, so an unknown outcome only means a silent node.
    const code = error.code === "PAXOS_OUTCOME_UNKNOWN" ? "UNAVAILABLE" : error.code;
    return { ...unknown, error: { code, message: error.message } };
  }
}

function rowOf(node: string, result: Omit<ScrubResult, "rowCount">): Row {
  const { size, damageCount, damage, why, repair, isRepaired, isRebuilt } = result;
  const untouched = damage.length === 0 ? "intact" : "damaged";
  const state = isRebuilt ? "rebuilt" : isRepaired ? "repaired" : untouched;
  return { node, state, size, damageCount, damage, why, repair, error: null };
}

function linesOf({ node, state, size, damageCount, damage, why, repair, error }: Row): string[] {
  if (error !== null) return [`${node}: not scrubbed: ${error.code}: ${error.message}`];
  const counted = state === "damaged" ? "" : `, ${countedEntries(size ?? 0)}`;
  const next = state === "damaged" ? `; run \`${repair}\`` : "";
  return [
    `${node}: ${state}${counted}`,
    ...damage.map((detail) => `  ${detail}`),
    ...(damageCount > damage.length ? [`  and ${damageCount - damage.length} more`] : []),
    ...(why === null
      ? []
      : [`  not ${state === "damaged" ? "repaired" : "rebuilt"}: ${why}${next}`]),
  ];
}
