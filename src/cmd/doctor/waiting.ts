/**
 * `cairn debug waiting`: lists the requests and the background work that wait at each node, in the words of the REPL's `waiting`.
 */

import type { owedSchema, waitSchema } from "../../engine/admin/answers.ts";
import type { ReceivedJson } from "../../engine/base/shape.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { timeSpanText } from "../../engine/base/waits.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { namedNode, requestEach, throwIfAllFailed } from "../../engine/client/cluster.ts";
import { discoverCluster, listedCluster } from "../../engine/client/discover.ts";
import { command } from "../cli/spec.ts";

export type NodeWaitRow = ReceivedJson<typeof waitSchema> & {
  readonly node: string;
  readonly key?: string | null;
};

export function waitLine({ node, request, key, waitedMs, text }: NodeWaitRow): string {
  const named = key == null ? request : `${request} ${JSON.stringify(key)}`;
  const age = waitedMs === null ? "" : `, after ${timeSpanText(waitedMs)}`;
  return escapeLine(`${named} at ${node}${age}: ${text}`);
}

export type NodeOwedRow = ReceivedJson<typeof owedSchema> & { readonly node: string };

export const owedLine = ({ node, job, subject, text }: NodeOwedRow): string =>
  escapeLine(`${job} of ${subject} at ${node}: ${text}`);

export const waitingCommand = command({
  name: "debug waiting",
  summary: "Show what each open request and each background job waits for",
  details:
    "Lists requests to the store, the log and volumes, S3's transfers and commits, and a store sync. Each node lists at most 100, the longest wait first. A request that a node has passed on also appears at the leader or the owner. Then come the repairs, conversions, garbage, resyncs and unsigned entries that the node owes, at most 20 for each job. It needs the admin token, since it shows keys.",
  args: [{ name: "node", optional: true, description: "the node's name; by default all nodes" }],
  options: [],
  errors: ["UNAVAILABLE", "NOT_FOUND", "UNKNOWN_NODE"],
  examples: ["cairn debug waiting", "cairn debug waiting b --json"],
  async run(ctx) {
    const { node: name } = ctx.args;
    const nodes =
      name === undefined
        ? (await listedCluster(ctx.cluster)).nodes
        : [namedNode(await discoverCluster(ctx.cluster), name)];
    const answers = await requestEach(
      nodes,
      (node) => callAdminPort(node, "GET /waiting", ctx.timeoutMs),
      ctx.logLine,
    );
    throwIfAllFailed(answers);
    const rows = answers.map(({ node: { id }, value, error }) =>
      error === null
        ? { id, ...value }
        : { id, error: { code: error.code, message: error.message } },
    );
    const lines = answers.flatMap(({ node: { id }, value, error }) => {
      if (error !== null) return escapeLine(`${id} gave no list: ${error.message}`);
      const own = [
        ...value.requests.map((row) => waitLine({ ...row, node: id })),
        ...(value.backlog ?? []).map((row) => owedLine({ ...row, node: id })),
      ];
      if (value.isPartial || value.backlog === undefined) return [...own, `more may wait at ${id}`];
      return own.length === 0 ? `nothing waits at ${id}` : own;
    });
    await ctx.answer(rows, lines.join("\n"));
  },
});
