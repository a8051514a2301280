/**
 * The admin routes of a simulated node. Each calls what the real route calls.
 */

import { shownMembers } from "../../admin/operate.ts";
import { answerVolumes } from "../../admin/volumes.ts";
import { listUnfinished, unreachedOf } from "../../operations/report.ts";
import { nonVotersOf } from "../../paxos/cluster-map.ts";
import type { Handlers } from "./admin-transport.ts";
import { simulatedMetrics, simulatedStatus } from "./reports.ts";
import type { RunningNode } from "./running-node.ts";

export const NODE_ROUTES: Handlers<RunningNode> = {
  "GET /health": (node) => node.health(),
  "GET /readyz": ({ readiness }) => readiness.check(),
  "GET /status": simulatedStatus,
  "GET /metrics": simulatedMetrics,
  "GET /s3/status": ({ s3Admin }) => s3Admin.status(),
  "GET /events": () => ({ events: [] }),
  *"GET /peers"(node) {
    return { unreached: yield* node.inS3(({ ports }) => unreachedOf(ports, node.configured())) };
  },
  "GET /volumes": (node) => node.inVolumes(answerVolumes),
  "GET /unfinished": (node, { patienceMs }) => listUnfinished(node, patienceMs),
  "POST /drain/cancel": ({ reservations }, { body }) => reservations.cancel(body),
  *"GET /members"({ ask, replica }, { patienceMs }) {
    const answer = yield* ask({ kind: "cluster.read" }, patienceMs);
    return shownMembers(answer, nonVotersOf(replica.map()));
  },
  *"POST /members/zone"({ zones }, { body }) {
    yield* zones.set(body.id, body.zone);
    return body;
  },
  "POST /disks/use": ({ disks }, { body }) => disks.accept(body.dir),
  "GET /finalize": ({ finalizer }) => finalizer.check(),
  "POST /finalize": ({ finalizer }) => finalizer.finalize(),
};
