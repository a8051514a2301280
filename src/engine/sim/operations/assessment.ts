/**
 * What `cairn status` and `cairn doctor` would say of a world now. They are the real gathering and the
 * real assessment, but no event runs: where a real node would ask a peer, the peer's state is read, if
 * the node can reach it.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { Assessment } from "../../health/assess.ts";
import { findingSummaries, findingsIn, runDoctorChecks } from "../../health/findings.ts";
import type { DoctorFinding } from "../../health/overview.ts";
import { spawn, type Task } from "../../host/task.ts";
import type { AdminAnswer } from "../../operations/admin-calls.ts";
import {
  fetchAssessment,
  type ReportRoute,
  type ReportSource,
  surveyNodes,
} from "../../operations/gather.ts";
import { unfinishedOpsOn } from "../../operations/report.ts";
import { noOwnerReason } from "../../volume/operator/owner-calls.ts";
import { membershipOf } from "../../volume/placement.ts";
import { allMaps } from "../../volume/service.ts";
import { mapStatus, ownerStatus, unusedStatus, type VolumeStatus } from "../../volume/status.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { Operations } from "./operations.ts";
import { doctorAnswerOf } from "./routes.ts";
import type { RunningNode } from "./running-node.ts";

/** The checks of `cairn doctor` that judge a real machine or binary. */
export const SKIPPED_CHECKS: readonly string[] = [
  "versions",
  "settings",
  "descriptors",
  "key-files",
  "ports",
];
export const NODE_DOWN_TEXT = "it does not run";

/** The assessment behind `cairn status`. */
export const assessWorld = (operations: Operations): Assessment =>
  atOnce(fetchAssessment(operations.operator, sourcesOf(operations)));

/** The findings of `cairn doctor`, without those of SKIPPED_CHECKS. */
export function findingsOfWorld(operations: Operations): DoctorFinding[] {
  const surveyed = atOnce(surveyNodes(operations.operator, sourcesOf(operations)));
  return findingsIn(runDoctorChecks(surveyed)).filter(
    ({ check }) => !SKIPPED_CHECKS.includes(check),
  );
}

/** The summaries of what `cairn status` and `cairn doctor` would find. */
export const worldFindingSummaries = (operations: Operations): string[] =>
  findingSummaries(atOnce(surveyNodes(operations.operator, sourcesOf(operations))));

function atOnce<T>(task: Task<T>): T {
  const ended = spawn(task);
  invariant(ended.isDone, "a world's assessment waits for nothing");
  return ended.result();
}

const sourcesOf = (operations: Operations): ReportSource[] =>
  operations.services.paxos.nodeIds.map((id) => ({
    ...adminNodeOf(id),
    *read<R extends ReportRoute>(route: R): Task<AdminAnswer<R>> {
      const node = operations.nodeAt(id);
      if (node === null) throw new EngineError("UNAVAILABLE", NODE_DOWN_TEXT);
      if (node.world.node(id).paused) throw new EngineError("TIMEOUT", "it is paused");
      const answerNow = ANSWERS_NOW[route as ReportRoute];
      if (answerNow !== undefined) return answerNow(node) as AdminAnswer<R>;
      return yield* operations.transport.handle(node, route);
    },
  }));

/** Synchronous replacements for the routes whose handlers would wait for a peer or for Paxos. */
const ANSWERS_NOW: { readonly [R in ReportRoute]?: (node: RunningNode) => AdminAnswer<R> } = {
  "GET /peers": (node) => ({
    unreached: node.configured().filter((id) => node.reachOf(id) !== "answers"),
  }),
  "GET /volumes": (node) => ({
    volumes: node.replica.chosen(allMaps).map((map) => volumeSeenBy(node, map)),
  }),
  "GET /unfinished": ({ replica }) => unfinishedOpsOn(replica),
  "GET /doctor": doctorAnswerOf,
};

function volumeSeenBy(node: RunningNode, map: VolumeMap): VolumeStatus {
  const { volumes } = node.services;
  const answers = (id: string): boolean => node.reachOf(id as NodeId) === "answers";
  if (map.epoch === 0) {
    const presences = new Map(
      map.mirrors.map(({ node: id }) => [id, answers(id) ? "up" : "down"] as const),
    );
    const host = { ...membershipOf(node.replica.map()), limits: volumes.limits };
    return unusedStatus(map, host, { presences, hasQuorum: node.replica.hasQuorum() });
  }
  const owner = answers(map.owner) ? volumes.ownerOn(map.owner as NodeId, map.id) : undefined;
  if (owner !== undefined) return ownerStatus(owner.state);
  const why = `${map.owner} ${answers(map.owner) ? "does not own it now" : "does not answer"}`;
  return mapStatus(map, volumes.limits, noOwnerReason(map, why));
}
