/**
 * The facts that the world of a real cluster lacks, and the events that make a run depend on them
 * (docs/reference/rehearsals.md). They hold whichever verb or fault causes the event.
 */
import type { ClusterImage } from "../../assembly/image.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { DAEMON } from "../../sim/world/process.ts";
import { versionsIn } from "../../store/versions.ts";
import { unreproducedLines } from "./faults.ts";
import type { RealSim } from "./simulation.ts";

export function watchAssumptions(
  sim: RealSim,
  { nodes, advice, hasSlowPart = false }: ClusterImage,
): void {
  const { paxos, trial, unreproduced } = sim;
  const { world } = paxos;
  trial.hasSlowPart = hasSlowPart;
  const problems = unreproduced?.filter((gist) => !advice.includes(gist)) ?? null;
  const adviceCount = (unreproduced?.length ?? 0) - (problems?.length ?? 0);
  trial.gaps.push(...unreproducedLines(problems));
  if (adviceCount > 0)
    trial.gaps.push(`${pluralized(adviceCount, "finding")} that only \`cairn doctor\` has`);
  if (unreproduced === null) trial.assume("the faults that this capture has not recorded");
  for (const gist of problems ?? []) trial.assume(`a real problem that the world lacks: ${gist}`);
  for (const { id, notes, gaps } of nodes) {
    trial.gaps.push(...notes.map((note) => `node ${id}: ${note}`));
    for (const gap of gaps) trial.assume(`what the world lacks of node ${id}: ${gap}`);
  }

  const running = nodes.filter(({ wasRunning }) => wasRunning).map(({ id }) => id);
  world.beforeStart.push((id) => {
    if (paxos.nodeIds.includes(id)) noteStart(sim, id, running);
    return null;
  });
  world.onStart.push(({ name, node }) => {
    if (name === "promote") recordTakeoverAssumptions(sim, node, running);
  });
  world.onEnd.push(({ name, node }) => {
    if (name === DAEMON && trial.faultCount === 0) recordLossAssumptions(sim, `node ${node}`, node);
  });
}

function noteStart(
  { paxos, trial, members, operations }: RealSim,
  id: NodeId,
  running: readonly NodeId[],
): void {
  const { startedFrom, startRefusal } = paxos.world.setupOf(id);
  if (paxos.hasUnseenDisk(id))
    trial.assume(`the disk of node ${id}, which was not captured`, { isOptimistic: false });
  else if (members.emptied.has(id) && startedFrom === undefined)
    trial.assume(`whether node ${id} starts from settings`, { isOptimistic: false });
  else if (startRefusal === undefined)
    trial.assume(
      `whether node ${id} could start again, which ${startedFrom === undefined ? "only a running node of 0.6.0 or later can tell" : "it cannot tell with new settings or unreadable files"}`,
    );
  else if (startedFrom === undefined)
    trial.gaps.push(`the command line of node ${id}, which was not running`);
  const isFirstStart = operations.hasNeverRun(id);
  if (versionsIn(paxos.snapOf(id)).last === 0 || (isFirstStart && running.length > 0))
    trial.filling.set(`node ${id}`, id);
}

/** Records what a takeover assumes. A stopped node's files show everything but whether it reaches the witnesses. */
function recordTakeoverAssumptions(
  { paxos, trial, log }: RealSim,
  id: NodeId,
  running: readonly NodeId[],
): void {
  const { takeoverRefusal } = paxos.world.setupOf(id);
  if (takeoverRefusal === undefined && (running.includes(id) || log.scenario.needsWitnesses))
    trial.assume(`whether node ${id} could take over the log`);
}

/**
 * Records that a loss assumes earlier copies have finished, since a world copies much faster than real
 * machines. Copies on the node `spared` do not count.
 */
export function recordLossAssumptions(
  { trial }: RealSim,
  part: string,
  spared: NodeId | null,
): void {
  for (const [other, node] of trial.filling)
    if (other !== part && node !== spared)
      trial.assume(`how soon ${other} has caught up: add \`wait healthy\` before ${part} goes`);
}
