/**
 * `mc admin trace`, and the console's search in the record of requests. A key sees only the lines of S3,
 * since it has no rights in the other services.
 */
import { parseDuration } from "../../../base/units.ts";
import { catching, type Task, taskOf } from "../../../host/task.ts";
import { outcomeOf } from "../../../requests/filter.ts";
import { isOfS3Api, MINIO_S3_TRACE, minioTraceEntry } from "../../../requests/minio-forms.ts";
import { searchRequestIn } from "../../../requests/search.ts";
import type { RequestAccess } from "../../../requests/service.ts";
import type { TraceNews } from "../../../requests/trace.ts";
import { traceNewsText } from "../../../requests/words.ts";
import { asS3Error, notImplemented } from "../../protocol/errors.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { refuseExpiredKey } from "../auth/caller.ts";
import { refreshCaller } from "../events/reader.ts";
import { type AdminCall, type AdminOperation, invalidArgument } from "./admin-call.ts";

function requestsFor(admin: AdminCall): RequestAccess {
  admin.require("admin:ServerTrace");
  const { requests } = admin.call.services;
  if (requests === undefined) throw notImplemented("A record of requests in a simulation");
  return requests;
}

function* search(admin: AdminCall): Task<object> {
  const requests = requestsFor(admin);
  const asked = searchRequestIn(admin.call.query);
  return yield* taskOf(requests.search({ ...asked, filter: { ...asked.filter, service: "s3" } }));
}

/** A trace entry that `mc` prints as an error of that node. */
const noticeOf = (news: TraceNews, timeMs: number): object[] => {
  const error = traceNewsText(news);
  const time = new Date(timeMs).toISOString();
  return error === null ? [] : [{ type: 1, nodename: news.node, funcname: "trace", time, error }];
};

function* trace(admin: AdminCall): Task {
  const requests = requestsFor(admin);
  const { call } = admin;
  const { query } = call;
  const types = Number(query.get("types") ?? 0);
  if (query.get("s3") !== "true" && query.get("all") !== "true" && (types & MINIO_S3_TRACE) === 0)
    throw notImplemented("A trace of other calls than those of S3");
  const threshold = query.get("threshold") || "0";
  // Go writes fractions of a millisecond in these units.
  const slowMs = /^[\d.]+[nµu]s$/.test(threshold)
    ? 0
    : parseDuration(threshold.replace(/\.\d+ms$/, "ms"));
  if (slowMs === null) throw invalidArgument("The threshold must be a duration, such as 500ms.");
  const wantsErrors = query.get("err") === "true";
  const headers = {
    ...{ "content-type": "text/event-stream", "cache-control": "no-cache" },
    ...{ "x-accel-buffering": "no", "x-amz-request-id": call.id },
  };
  const rounds = requests.follow({ service: "s3", slowMs });
  function* stream(): Task {
    for (;;) {
      const { lines = [], news = [] } = (yield* taskOf(rounds.next())).value ?? {};
      // The trace ends with its client, its key and its right.
      yield* refuseExpiredKey(call);
      if (call.caller.key?.identity?.needsTime) yield* fetchAgreedTime(call);
      refreshCaller(call);
      admin.require("admin:ServerTrace");
      const shown = lines.filter(
        (line) => isOfS3Api(line) && (!wantsErrors || outcomeOf(line.status) !== "ok"),
      );
      const entries = [
        ...news.flatMap((each) => noticeOf(each, call.nowMs)),
        ...shown.map(minioTraceEntry),
      ];
      const text = entries.map((each) => `${JSON.stringify(each)}\n`).join("");
      call.request.sendAhead({ status: 200, headers }, text || " ");
      call.isAnswerBegun = true;
    }
  }
  try {
    yield* catching(stream(), (error) => {
      // An error ends a stream that has begun. The client then connects again, and is told why.
      if (!call.isAnswerBegun || asS3Error(error) === null) throw error;
    });
  } finally {
    void rounds.return();
  }
}

export const TRACE_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "GET trace": ["no content", trace],
};

export const CONSOLE_SEARCH: AdminOperation = ["json", search];
