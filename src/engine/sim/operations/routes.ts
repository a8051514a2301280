/**
 * The admin routes of a simulated node. Each calls what the real route calls.
 */

import type { machineSchema } from "../../admin/answers.ts";
import { membersJson } from "../../admin/operate.ts";
import { volumeTasks } from "../../admin/volumes.ts";
import type { SentJson } from "../../base/shape.ts";
import type { Task } from "../../host/task.ts";
import { listUnfinished, unreachableMembers } from "../../operations/report.ts";
import { nonVotersOf } from "../../paxos/cluster/cluster-map.ts";
import { adminNodeOf, type SimAdminHandlers } from "./admin-transport.ts";
import { simulatedMetrics, simulatedStatus } from "./reports.ts";
import type { RunningNode } from "./running-node.ts";

export const doctorAnswerOf = (node: RunningNode): SentJson<typeof machineSchema> => ({
  receivedMs: node.timeMs(),
  answeredMs: node.timeMs(),
  peers: node.configured().map((id) => ({
    id,
    address: adminNodeOf(id).admin,
    error: node.reachOf(id) === "answers" ? null : "it does not answer",
    cause: undefined,
    dropsLargePackets: false,
  })),
  exposedFiles: [],
  settings: undefined,
  failingWebhooks: [],
  lostClaims: undefined,
  sealGaps: null,
  openPorts: [],
  waiting: undefined,
  backlog: undefined,
  hasTls: false,
  hasLogToken: false,
  allowsPlainNbd: false,
  memoryLimit: { bytes: 0, source: "machine" },
  transitBytes: 0,
  logKind: undefined,
  access: undefined,
  providers: undefined,
  ...outlookOf(node),
});

function outlookOf(node: RunningNode): Pick<SentJson<typeof machineSchema>, "start" | "takeover"> {
  const { log } = node.services;
  const {
    startedFrom = "directory",
    startRefusal: code,
    hasWitnessPolicy,
  } = node.world.setupOf(node.self);
  const refusal = code && { code, text: `the real node would exit with ${code}` };
  const error = node.takeoverRefusal();
  return {
    start: { from: startedFrom, refusal, changesSettings: false, onEmptyDir: null },
    takeover: {
      isAutomatic: log.config(node.self).failover === "auto",
      hasKey: log.keyHolders.has(node.self),
      hasPolicy: hasWitnessPolicy !== false,
      needsPolicy: log.needsWitnesses,
      reachesWitnesses: undefined,
      policyHashes: undefined,
      refusal: error && { code: error.code, text: error.message },
    },
  };
}

export const NODE_ROUTES: SimAdminHandlers<RunningNode> = {
  "GET /health": (node) => node.health(),
  "GET /readyz": ({ readiness }) => readiness.check(),
  "GET /status": simulatedStatus,
  "GET /metrics": simulatedMetrics,
  "GET /s3/status": ({ s3Admin }) => s3Admin.status(),
  "GET /doctor": doctorAnswerOf,
  "GET /events": () => ({ events: [] }),
  *"GET /peers"(node) {
    return {
      unreached: yield* node.inS3(({ deps }) => unreachableMembers(deps, node.configured())),
    };
  },
  "GET /volumes": (node, call) =>
    node.inVolumes((lane) => volumeTasks(lane)["GET /volumes"](call) as Task<never>),
  "GET /unfinished": (node, { timeoutMs }) => listUnfinished(node, timeoutMs),
  "POST /drain/wait": ({ stopNotice }, { body }) => stopNotice.repeat(body),
  "POST /drain/let-go": ({ stopNotice }) => stopNotice.letGo(),
  "POST /drain/cancel": ({ reservations }, { body }) => reservations.cancel(body),
  *"GET /members"({ ask, replica }, { timeoutMs }) {
    const answer = yield* ask({ kind: "cluster.read" }, timeoutMs);
    return membersJson(answer, nonVotersOf(replica.map()));
  },
  *"POST /members/zone"({ zones }, { body }) {
    yield* zones.set(body.id, body.zone);
    return body;
  },
  "POST /disks/use": ({ disks }, { body }) => disks.accept(body.dir),
  "GET /finalize": ({ finalizer }) => finalizer.check(),
  "POST /finalize": ({ finalizer }) => finalizer.finalize(),
};
