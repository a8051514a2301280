/**
 * `cairn node remove` (docs/operations.md). The member's roles, chunks and mirrors go to the other members
 * first. They then commit the removal. Every step may be repeated, so an interrupted run is finished by
 * the next one.
 */

import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { CommandDeps } from "../deps.ts";
import { requestHandover } from "../drain.ts";
import { callAnyNode } from "../round-robin.ts";
import type { StatusAnswer } from "../statuses.ts";
import { attempt } from "../tasks.ts";
import { filterNodes, type NoPromptDeps } from "../waiting.ts";
import { fetchVolumes, requireSpareMirrors, volumesOn } from "./held-volumes.ts";
import {
  amendMember,
  rolesForMap,
  untilBackedUp,
  untilCopiesSigned,
  untilReopened,
  untilRolesApplied,
} from "./log-roles.ts";
import { fetchMembers, requireSameDisk } from "./members-now.ts";
import {
  absentMembersHint,
  chunksText,
  dataAtRiskText,
  moveChunks,
  moveMirrors,
} from "./move-data.ts";
import {
  planRemoval,
  type RemovalPlan,
  type RemovalRequest,
  removalPlanText,
} from "./removal-plan.ts";
import { untilStored } from "./stored.ts";

/** A removal's result. `version` is null if an earlier run did it. `isChecked`: all chunks have other copies. */
type Removed = { readonly version: number | null; readonly isChecked: boolean };

export const removalCancelledText = (id: string): string =>
  `${id} stays a member, and takes new data again`;

/** Cancels a member's removal, for `--cancel`. */
export function* cancelRemoval(deps: NoPromptDeps, id: string): Task<{ readonly version: number }> {
  const amended = yield* amendMember(deps, { id, isLeaving: false, refusesEntries: false });
  yield* attempt(untilReopened(deps, id));
  return amended;
}

/** Removes a member, given the nodes' `/status` replies. Returns null if the operator declines. */
export function* removeMember(
  deps: CommandDeps & NoPromptDeps,
  answers: readonly StatusAnswer[],
  request: RemovalRequest,
): Task<Removed | null> {
  const { id, lowerQuorums } = request;
  const removal = yield* planRemoval(deps, answers, request);
  const { others, members } = removal;
  if (!(yield* deps.terminal.confirm(removalPlanText(removal)))) return null;
  yield* requireSameDisk(others, members, id);

  const isMarked = yield* markLeaving(removal);
  let version: number | null = null;
  try {
    if (isMarked) yield* handOver(removal);
    yield* requireSameDisk(others, members, id);
    const body = lowerQuorums ? { id, lowerQuorums } : { id };
    ({ version } = yield* callAnyNode(others, "POST /members/remove", { body }));
  } catch (error) {
    // A listed node that is unknown to the cluster was removed by an earlier run.
    const isGone = error instanceof EngineError && error.code === "UNKNOWN_NODE";
    if (isMarked && !isGone && (yield* attempt(cancelRemoval(others, id))) instanceof EngineError)
      deps.terminal.logLine(
        `${id} may still be marked as leaving: run this again, or with --cancel`,
      );
    if (!isGone || !deps.cluster.nodes.some((node) => node.id === id)) throw error;
  }
  yield* untilRemovalStored(removal);
  yield* requireGone(removal);
  return { version, isChecked: isMarked || removal.census.chunks === 0 };
}

/** Until the others have stored the removal, they would wait for the member's vote after a power cut. */
function* untilRemovalStored({ id, all, others }: RemovalPlan): Task {
  const { version, members } = yield* callAnyNode(others, "GET /members");
  const rest = filterNodes(all, (node) => node.id !== id);
  yield* untilStored(rest, members, {
    version,
    action: `removes ${id}`,
    caution: `keep the directory of ${id}`,
  });
}

/** A node that starts from settings asks to be admitted while its directory is empty, also after a removal. */
function* requireGone({ id, others }: RemovalPlan): Task {
  if ((yield* fetchMembers(others)).every((each) => each.id !== id)) return;
  throw new EngineError("NODE_CHANGED", `${id} was removed, and has joined again with a new disk`, {
    hint: `if ${id} is to go, run this again: a member that runs exits when it is removed`,
  });
}

/** Passes the member's roles to its successors, and stops placing data on it. Returns false if it is not in the map. */
function* markLeaving(removal: RemovalPlan): Task<boolean> {
  const { id, others, member, heirs: successors, lowerQuorums } = removal;
  if (member === null) return false;
  for (const successor of successors)
    yield* amendMember(others, {
      id: successor.id,
      roles: rolesForMap(successor.roles),
      ...(successor.roles.includes("storage") && { refusesEntries: false }),
    });
  yield* untilRolesApplied(others, successors);
  yield* amendMember(others, { id, isLeaving: true, refusesEntries: true, lowerQuorums });
  return true;
}

/** Moves the member's data and duties away. Throws NODE_HAS_DATA, or the error that blocks a mirror or the log. */
function* handOver(removal: RemovalPlan): Task {
  const { id, all, others, member, layout, census, isRunning, acceptsLoss } = removal;
  const { terminal } = all;
  const noticedMs = all.monotonicMs() + (removal.noticeMs ?? 0);
  const refuse = (why: string | null, hint = absentMembersHint(removal.absent)): void => {
    if (why === null) return;
    if (!acceptsLoss)
      throw new EngineError("NODE_HAS_DATA", `${id} stays a member: ${why}`, { hint });
    terminal.logLine(`going ahead, although ${why}`);
  };
  function* insist(work: Task): Task {
    const failure = yield* attempt(work);
    if (!(failure instanceof EngineError)) return;
    if (!acceptsLoss) throw failure;
    refuse(failure.message);
  }
  const chunks = chunksText(census.short, census.shortBytes);
  if (census.short > 0)
    terminal.logLine(
      census.coded
        ? `rebuilding ${chunks} on the other members`
        : `copying ${chunks} to the other members`,
    );
  const obstacle = yield* moveChunks(others, removal);
  if (obstacle !== null) refuse(obstacle.why, obstacle.hint);
  if (isRunning) yield* insist(moveMirrors(others, id, removal.candidates));
  if (member !== null) {
    if (member.roles.includes("storage")) yield* insist(untilCopiesSigned(all, id, layout));
    // This comes second, since the member may be the only secondary that has verified those entries.
    if (isRunning && member.roles.includes("secondary"))
      yield* insist(untilBackedUp(all, removal.staying, layout.backupquorum));
  }
  const left = volumesOn(yield* fetchVolumes(others), id);
  if (!acceptsLoss) requireSpareMirrors(id, left);
  // Whatever else --accept-loss was given for, it gives up no volume that the plan has promised to move.
  const unmoved = left.filter(({ name }) => !removal.left.some((each) => each.name === name));
  const unplanned = dataAtRiskText(id, null, unmoved);
  if (unplanned !== null)
    throw new EngineError("NODE_HAS_DATA", `${id} stays a member: ${unplanned}`, {
      hint: `end what kept the mirror from moving, and run this again; to give up the volume instead, stop ${id} first`,
    });
  refuse(dataAtRiskText(id, null, left));
  // Hand over the leadership first, or removing the leader would force an election.
  const node = all.cluster.nodes.find((each) => each.id === id);
  if (!isRunning || node === undefined) return;
  const leftMs = noticedMs - all.monotonicMs();
  if (leftMs > 0) {
    terminal.logLine(`waiting until no load balancer sends clients to ${id}`);
    yield* sleep(all, leftMs, "notice");
  }
  const answer = yield* attempt(requestHandover(all, node));
  if (answer instanceof EngineError)
    terminal.logLine(`${id} handed nothing over, so clients may see a pause: ${answer.message}`);
}
