/**
 * The routes that search and follow the requests of all members.
 */
import { EngineError } from "../base/errors.ts";
import { jsonAnswer, NO_STORE } from "../http/types.ts";
import { errorLine, jsonLine } from "../kv/api/line.ts";
import { parseFilter } from "../requests/filter.ts";
import { searchRequestIn } from "../requests/search.ts";
import type { RequestAccess } from "../requests/service.ts";
import type { TraceRound } from "../requests/trace.ts";
import type { AdminHandlers, RoutesBelow } from "./admin.ts";

const TRACED_LINES_MAX = 200;

export const requestHandlers = (
  access: RequestAccess,
): AdminHandlers<RoutesBelow<"/requests">> => ({
  "GET /requests": async ({ query }) =>
    jsonAnswer(200, (await access.search(searchRequestIn(query))) as never),
  "GET /requests/trace": ({ query, request }) => ({
    status: 200,
    headers: { ...NO_STORE, "content-type": "application/jsonl" },
    body: new Uint8Array(0),
    stream: traceLines(access.follow(parseFilter(query.get("filter"))), request.signal),
  }),
});

/** Each round gives at least one line of JSON, which shows the client that the node is there. */
async function* traceLines(
  rounds: AsyncIterable<TraceRound>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  try {
    for await (const { lines, news } of rounds) {
      if (signal.aborted) return;
      yield jsonLine({ news, lines: lines.splice(0, TRACED_LINES_MAX) });
      while (lines.length > 0)
        yield jsonLine({ news: [], lines: lines.splice(0, TRACED_LINES_MAX) });
    }
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    yield errorLine(error);
  }
}
