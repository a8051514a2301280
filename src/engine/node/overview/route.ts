/**
 * Answers `GET /overview` and `GET /overview/findings`: asks every member's admin port and assesses the
 * answers. Callers share one round of requests, so the load on the cluster does not grow with their number.
 */

import { type AdminReply, fetchAdmin, parseAdminReply } from "../../calls/admin-client.ts";
import { trustOfNode } from "../../calls/client-trust.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { MemberConfig, NodeConfig } from "../../config/config.ts";
import { urlOf } from "../../config/security-config.ts";
import { assessHealth } from "../../health/assess.ts";
import { findingsIn, runDoctorChecks } from "../../health/findings.ts";
import type { DoctorFinding, Overview } from "../../health/overview.ts";
import { futureOf, toPromise } from "../../host/task.ts";
import type { HttpHandler, HttpRequest } from "../../http/types.ts";
import type { AdminAnswer, AdminNode } from "../../operations/admin-calls.ts";
import {
  gatherReports,
  REPORT_TIMEOUT_MS,
  type ReportRoute,
  type ReportSource,
  surveyNodes,
} from "../../operations/gather.ts";
import { withoutObjectKeys } from "../../s3/metadata/feed/failure.ts";

/** The minimum pause between two polls of all members for the cluster overview. */
const PAUSE_MS = 200;
/** The minimum pause between two runs of the `doctor` checks, in which each node probes every other for up to 4 s. */
const FINDINGS_PAUSE_MS = 2_000;
const DOCTOR_MS = 6_000;

type Route<T> = (request: HttpRequest) => Promise<T>;

/** Builds the handler of `GET /overview`. It queries this node through `local`, with the caller's credentials. */
export const overviewRoute = (node: NodeConfig, local: HttpHandler): Route<Overview> =>
  inRounds(PAUSE_MS, async (request) =>
    assessHealth(
      await toPromise(gatherReports(REAL_CLOCK, sourcesOf(node, local, request))),
      new Date(),
    ),
  );

export const findingsRoute = (
  node: NodeConfig,
  local: HttpHandler,
): Route<{ findings: DoctorFinding[] }> =>
  inRounds(FINDINGS_PAUSE_MS, async (request) => ({
    findings: findingsIn(
      runDoctorChecks(await toPromise(surveyNodes(REAL_CLOCK, sourcesOf(node, local, request)))),
    ),
  }));

function inRounds<T>(pauseMs: number, round: Route<T>): Route<T> {
  let shared: Promise<T> | null = null;
  let endedMs = Number.NEGATIVE_INFINITY;
  return (request) => {
    shared ??= Bun.sleep(Math.max(0, endedMs + pauseMs - performance.now()))
      .then(() => round(request))
      .finally(() => {
        shared = null;
        endedMs = performance.now();
      });
    return shared;
  };
}

/** Reads a node's status reports over HTTP with `get`, which throws an EngineError if no response arrives. */
export const httpReportSource = (
  node: AdminNode,
  get: (route: ReportRoute) => Promise<AdminReply>,
): ReportSource => ({
  id: node.id,
  admin: node.admin,
  *read(route) {
    return parseAdminReply(node, route, yield* futureOf(get(route)));
  },
});

/** A round is shared, so it may hold only what the caller with the fewest rights may see. */
const forReaders = (source: ReportSource): ReportSource => ({
  ...source,
  *read(route) {
    const answer = yield* source.read(route);
    if (route !== "GET /s3/status") return answer;
    return withoutObjectKeys(answer as AdminAnswer<"GET /s3/status">) as typeof answer;
  },
});

function sourcesOf(node: NodeConfig, local: HttpHandler, request: HttpRequest): ReportSource[] {
  const { clusterId, adminToken, readToken } = node;
  const sourceOf = (member: MemberConfig): ReportSource => {
    const admin = urlOf(node, member.admin);
    const callee = {
      id: member.name,
      admin,
      clusterId,
      token: adminToken,
      trust: trustOfNode(node),
    };
    const get = async (route: ReportRoute): Promise<AdminReply> => {
      const askMs = route === "GET /doctor" ? DOCTOR_MS : REPORT_TIMEOUT_MS;
      if (member.name === node.self.name) {
        const answer = await local(getRequest(request, route.slice("GET ".length), askMs));
        return { ...answer, headers: new Headers(answer.headers) };
      }
      // Try the read-only token first, and send the admin token only if the member rejects it.
      const reply = await fetchAdmin({ ...callee, token: readToken ?? adminToken }, route, askMs);
      return readToken !== null && reply.status === 403 ? fetchAdmin(callee, route, askMs) : reply;
    };
    return forReaders(httpReportSource(callee, get));
  };
  // This node comes first, so that its view counts when no other is better.
  return node.members
    .toSorted((a, b) => Number(b.name === node.self.name) - Number(a.name === node.self.name))
    .map(sourceOf);
}

const getRequest = (caller: HttpRequest, target: string, askMs: number): HttpRequest => ({
  method: "GET",
  target,
  stranger: caller.stranger,
  header: (name) => caller.header(name),
  body: () => Promise.resolve(new Uint8Array(0)),
  signal: AbortSignal.timeout(askMs),
});
