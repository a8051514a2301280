/**
 * The admin routes of a simulated node. Each calls what the real route calls.
 */

import { answerVolumes } from "../../admin/volumes.ts";
import { listUnfinished, unreachedOf } from "../../operations/report.ts";
import type { Handlers } from "./admin-transport.ts";
import { simulatedMetrics, simulatedS3Status, simulatedStatus } from "./reports.ts";
import type { RunningNode } from "./running-node.ts";

export const NODE_ROUTES: Handlers<RunningNode> = {
  "GET /health": (node) => node.health(),
  "GET /readyz": ({ readiness }) => readiness.check(),
  "GET /status": simulatedStatus,
  "GET /metrics": simulatedMetrics,
  "GET /s3/status": simulatedS3Status,
  "GET /events": () => ({ events: [] }),
  *"GET /peers"(node) {
    return { unreached: yield* node.inS3(({ ports }) => unreachedOf(ports, node.configured())) };
  },
  "GET /volumes": (node) => node.inVolumes(answerVolumes),
  "GET /unfinished": (node, { patienceMs }) => listUnfinished(node, patienceMs),
  "POST /drain/cancel": ({ reservations }, { body }) => reservations.cancel(body),
  "GET /finalize": ({ finalizer }) => finalizer.check(),
  "POST /finalize": ({ finalizer }) => finalizer.finalize(),
};
