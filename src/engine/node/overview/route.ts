/**
 * Answers `GET /overview`: asks every member's admin port and assesses the answers. Callers share
 * one round of requests, so the load on the cluster does not grow with their number.
 */
import { EngineError } from "../../base/errors.ts";
import { assess } from "../../health/assess.ts";
import type { Overview } from "../../health/overview.ts";
import type { HttpHandler, HttpRequest } from "../../http/types.ts";
import type { Member, NodeConfig } from "../config/config.ts";
import { urlOf } from "../config/security-config.ts";
import { ASK_MS, bodyOf, gather, getFrom, type Source } from "./gather.ts";

/** The least time between the end of one round and the start of the next. */
const PAUSE_MS = 200;

/** `local` answers this node's own admin routes. It gets the credentials of the caller. */
export function overviewRoute(
  node: NodeConfig,
  local: HttpHandler,
): (request: HttpRequest) => Promise<Overview> {
  let shared: Promise<Overview> | null = null;
  let endedMs = Number.NEGATIVE_INFINITY;
  return (request) => {
    const sourceOf = (member: Member): Source => {
      const admin = urlOf(node, member.admin);
      const get =
        member.name === node.self.name
          ? async (target: string) => {
              const { status, body } = await local(getRequest(request, target));
              return bodyOf(admin, status, body);
            }
          : (path: string) => askMember(node, admin, path);
      return { id: member.name, admin, get };
    };
    // This node comes first, so that its view counts when no other is better.
    const members = node.members.toSorted(
      (a, b) => Number(b.name === node.self.name) - Number(a.name === node.self.name),
    );
    shared ??= Bun.sleep(Math.max(0, endedMs + PAUSE_MS - performance.now()))
      .then(() => gather(members.map(sourceOf)))
      .then((gathered) => assess(gathered, new Date()))
      .finally(() => {
        shared = null;
        endedMs = performance.now();
      });
    return shared;
  };
}

const getRequest = (caller: HttpRequest, target: string): HttpRequest => ({
  method: "GET",
  target,
  header: (name) => caller.header(name),
  body: () => Promise.resolve(new Uint8Array(0)),
  signal: AbortSignal.timeout(ASK_MS),
});

/** Sends the admin token only to a member that does not know the read-only one. */
async function askMember(node: NodeConfig, admin: string, path: string): Promise<string> {
  const { readToken, adminToken, clusterId } = node;
  try {
    if (readToken !== null)
      return await getFrom({ admin, clusterId, token: readToken }, path, ASK_MS);
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "NOT_ALLOWED") throw error;
  }
  return getFrom({ admin, clusterId, token: adminToken }, path, ASK_MS);
}
