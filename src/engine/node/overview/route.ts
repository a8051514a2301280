/**
 * Answers `GET /overview`: asks every member's admin port and assesses the answers. Callers share
 * one round of requests, so the load on the cluster does not grow with their number.
 */
import { assess } from "../../health/assess.ts";
import type { Overview } from "../../health/overview.ts";
import type { HttpHandler, HttpRequest } from "../../http/types.ts";
import type { Member, NodeConfig } from "../config/config.ts";
import { urlOf } from "../config/security-config.ts";
import { exchange, type Reply } from "../http/ask-node.ts";
import { ASK_MS, gather, type Source } from "./gather.ts";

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
      const { clusterId, adminToken, readToken } = node;
      const callee = {
        id: member.name,
        admin: urlOf(node, member.admin),
        clusterId,
        token: adminToken,
      };
      const get: Source["get"] = async (route): Promise<Reply> => {
        if (member.name === node.self.name) {
          const answer = await local(getRequest(request, route.slice("GET ".length)));
          return { ...answer, headers: new Headers(answer.headers) };
        }
        // The admin token goes only to a member that does not know the read-only one.
        const reply = await exchange({ ...callee, token: readToken ?? adminToken }, route, ASK_MS);
        return readToken !== null && reply.status === 403 ? exchange(callee, route, ASK_MS) : reply;
      };
      return { ...callee, get };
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
