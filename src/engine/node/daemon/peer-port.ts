/**
 * Routes each request on the peer port to the replica, to S3, to the volumes or to the log.
 */

import type { DaemonAnswer } from "../../assembly/assemble.ts";
import { EngineError } from "../../base/errors.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import { RecentCallers } from "../../operations/join/callers.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import type { Answer } from "../../wire/messages.ts";
import { type Listener, listenLinks } from "../link/listener.ts";
import { identityOf } from "../link/member-links.ts";
import type { Volumes } from "../volume/volumes.ts";
import type { OpenMember } from "./opened.ts";
import type { DaemonState } from "./state.ts";

export function listenOnPeerPort(
  daemon: DaemonState,
  { log, replica, traits }: OpenMember,
  volumes: () => Volumes | null,
): Promise<Listener> {
  const { node } = daemon;
  const callers = new RecentCallers(REAL_CLOCK);
  daemon.callers = callers;
  const reportedRefusals = new Set<string>();
  return listenLinks({
    ...bindAddressOf(node.listen.peer),
    identity: identityOf(node),
    allow: () => daemon.config.allowed(),
    onRequest: (from, body) => {
      if (from !== node.self.name) callers.heard(from);
      if (body.kind === "cluster.protections")
        return Promise.try(() => ({ kind: "cluster.protected", protections: traits.required() }));
      if (replica.handles(body)) return replica.request(from, body);
      if (daemon.requests.handles(body)) return daemon.requests.answer(body);
      if (daemon.s3.handles(body)) return daemon.s3.request(body);
      return log.request(from, body).then(wireAnswer);
    },
    moverOf: (use) => volumes()?.moverOf(use) ?? daemon.s3.moverOf(use),
    onRefused: ({ code, message: reason }) => {
      daemon.mark(`link.refused.${code}`, reason);
      if (code === "OLD_RELEASE" && !reportedRefusals.has(reason)) {
        reportedRefusals.add(reason);
        daemon.events.error("node refused", { detail: reason });
      }
      if (code === "HANDSHAKE_FAILED" || code === "PEER_UNKNOWN")
        daemon.events.access.log("access refused", { port: "peer", reason });
    },
  });
}

/** Rejects the log's `added` answer, which has no encoding in the peer protocol. */
function wireAnswer(answer: DaemonAnswer): Answer {
  if (answer.kind === "added")
    throw new EngineError("NOT_ALLOWED", "entries are added over HTTP, not by a peer");
  return answer;
}
