/**
 * `mc admin trace`, and the console's search in the record of requests. A key sees only the lines of S3,
 * since it has no rights in the other services, and none of an object that its policies deny it.
 */
import { parseDuration } from "../../../base/units.ts";
import { catching, type Task, taskOf } from "../../../host/task.ts";
import { matchesFilter, outcomeOf } from "../../../requests/filter.ts";
import type { RequestLine } from "../../../requests/line.ts";
import { isOfS3Api, MINIO_S3_TRACE, minioTraceEntry } from "../../../requests/minio-forms.ts";
import { searchRequestIn } from "../../../requests/search.ts";
import type { RequestAccess } from "../../../requests/service.ts";
import type { TraceNews } from "../../../requests/trace.ts";
import { traceNewsText } from "../../../requests/words.ts";
import type { Action } from "../../policy/actions.ts";
import type { Policy } from "../../policy/statement.ts";
import { asS3Error, notImplemented } from "../../protocol/errors.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { PolicyJudge } from "../access/judge.ts";
import { formerNamesOf } from "../access/kept-names.ts";
import { refuseExpiredKey } from "../auth/caller.ts";
import { findBucket, type S3Call } from "../call.ts";
import { refreshCaller } from "../events/reader.ts";
import { type AdminCall, type AdminOperation, invalidArgument } from "./admin-call.ts";

function requestsFor(admin: AdminCall): RequestAccess {
  admin.require("admin:ServerTrace");
  const { requests } = admin.call.services;
  if (requests === undefined) throw notImplemented("A record of requests in a simulation");
  return requests;
}

const denialsOf = ({ caller }: S3Call): Policy => caller.key?.identity?.denies ?? [];

/** Leaves out each line that names what a Deny forbids the caller to list or to read, also as a copy's source. */
function undeniedLines(call: S3Call, lines: readonly RequestLine[]): readonly RequestLine[] {
  const denials = denialsOf(call);
  if (denials.length === 0) return lines;
  const isDenied = (name: string | undefined, key = ""): boolean => {
    if (!name) return false;
    const judge = new PolicyJudge(
      call,
      name,
      call.peek((rows) => findBucket(rows, name)),
    );
    const denies = (action: Action, judgedAs: string): boolean =>
      judge.effectOf({ action, key, judgedAs }, denials) === "deny";
    return (
      denies("ListBucket", key) ||
      [key, ...formerNamesOf(key)].some((each) => denies("GetObject", each))
    );
  };
  return lines.filter(({ bucket, object, detail = "" }) => {
    const [, sourceBucket, sourceKey] = /^from=([^/]*)\/(.*)$/s.exec(detail) ?? [];
    return !isDenied(bucket, object) && !isDenied(sourceBucket, sourceKey);
  });
}

function* search(admin: AdminCall): Task<object> {
  const requests = requestsFor(admin);
  const asked = searchRequestIn(admin.call.query);
  const { call } = admin;
  // The cursor of a search by name would give away hidden names, one letter at a time.
  const unnamed = denialsOf(call).length > 0 && { object: undefined, isPrefix: undefined };
  const filter = { ...asked.filter, service: "s3" } as const;
  const page = yield* taskOf(requests.search({ ...asked, filter: { ...filter, ...unnamed } }));
  const lines = page.lines.filter((line) => matchesFilter(filter, line));
  return { ...page, lines: undeniedLines(call, lines) };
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
      const shown = undeniedLines(call, lines).filter(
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
