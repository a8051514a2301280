/**
 * `cairn s3 trace`: prints the requests of all nodes as they are answered.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { tryEachNode } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { streamLines } from "../../engine/client/line-stream.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../engine/operations/round-robin.ts";
import { traceNewsText } from "../../engine/requests/words.ts";
import { command } from "../cli/spec.ts";
import { filterOf, filterOptions, jsonOf, pathArgs, rowOf } from "./filter-options.ts";

export const s3Trace = command({
  name: "s3 trace",
  summary: "Follow the requests of all nodes until interrupted",
  details:
    "It shows reads too, whatever the record keeps. If its node stops, it goes on through another. It says when it misses lines. With --service, it shows the lines of another service than S3.",
  args: pathArgs,
  options: [
    ...filterOptions,
    {
      name: "limit",
      short: "n",
      type: "count",
      value: "N",
      description: "stop after this many lines",
    },
  ],
  errors: ["NOT_FOUND", "NOT_ALLOWED", "NOT_READY", "UNAVAILABLE", "BAD_OPTION"],
  examples: [
    "cairn s3 trace",
    "cairn s3 trace docs --outcome refused",
    "cairn s3 trace --slow 500ms",
  ],
  onlyReads: () => true,
  async run(ctx) {
    let { limit: leftCount = Number.POSITIVE_INFINITY } = ctx.options;
    if (leftCount < 1) throw new EngineError("BAD_OPTION", "--limit 0: expected at least 1");
    const query = {
      filter: JSON.stringify({ ...filterOf(ctx), service: ctx.options.service ?? "s3" }),
    };
    const cluster = await resolveCluster(ctx.cluster);
    while (!ctx.signal.aborted) {
      const { node, rounds, first } = await tryEachNode(cluster, {
        timeoutMs: ctx.timeoutMs,
        tryNext: IDEMPOTENT_RETRY_CODES,
        async ask(node, timeoutMs) {
          const rounds = streamLines(
            node,
            "GET /requests/trace",
            { query },
            { timeoutMs, signal: ctx.signal },
          );
          const first = await rounds.next();
          if (first.done && !ctx.signal.aborted)
            throw new EngineError("UNAVAILABLE", `${node.id} is stopping`);
          return { node, rounds, first };
        },
      });
      if (first.done) return;
      const followed = first.value.news.filter(({ problem }) => problem === null);
      ctx.logLine(
        `tracing ${followed
          .map((each) => each.node)
          .toSorted()
          .join(", ")}`,
      );
      try {
        for (
          let round: typeof first | IteratorReturnResult<unknown> = first;
          !round.done;
          round = await rounds.next()
        ) {
          for (const words of round.value.news.flatMap((each) => traceNewsText(each) ?? []))
            ctx.logLine(escapeLine(words));
          for (const line of round.value.lines) {
            await ctx.answer(jsonOf(line), rowOf(line).map(escapeLine).join("  ").trimEnd());
            if (--leftCount === 0) return;
          }
        }
      } catch (error) {
        if (!(error instanceof EngineError && IDEMPOTENT_RETRY_CODES.includes(error.code)))
          throw error;
      } finally {
        await rounds.return(undefined);
      }
      if (!ctx.signal.aborted)
        ctx.logLine(
          `the connection to ${node.id} has ended, so lines are missing until the trace goes on`,
        );
    }
  },
});
