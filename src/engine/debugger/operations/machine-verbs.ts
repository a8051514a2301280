/**
 * What the manual has an operator do beside Cairn's own commands: stopping and starting services, replacing
 * disks, and waiting.
 */
import type { NodeId } from "../../base/ids.ts";
import { CHECK_DISKS_MS } from "../../operations/disks/disk-set.ts";
import { attempt } from "../../operations/tasks.ts";
import { assessWorld } from "../../sim/operations/assessment.ts";
import type { LineKind } from "../../sim/world/causes.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { runFor, runNow } from "../../sim/world/steer.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import type { MemberSim } from "./member-verbs.ts";

/** A supervisor kills a node that has not stopped within this time. */
const STOP_MS = 30_000;
/** A real process takes about this long to exit, start and open its store. */
const RESTART_MS = 1_000;
const WAIT_MS = 120_000;
const POLL_MS = 250;
const BRIEF_KINDS: readonly LineKind[] = ["start", "step-start", "start-refused", "rejoin", "halt"];

/** The nodes that a command names. `all` leaves out those whose real disks were not captured. */
function nodesIn({ store: { scenario } }: MemberSim, words: VerbArgs): NodeId[] {
  const names = [words.text("node"), ...words.rest()];
  words.done();
  const isAll = names.join() === "all" && !scenario.nodeIds.some((id) => id === "all");
  if (isAll) return scenario.nodeIds.filter((id) => !scenario.hasUnseenDisk(id));
  // A member that was removed still has its machine.
  return names.map((name) => nodeAmong(scenario.world.nodeIds(), name));
}

function stop({ world, operations, store }: MemberSim, ids: readonly NodeId[]): string[] {
  return ids.map((id) => {
    const node = store.scenario.nodeIds.includes(id) ? operations.nodeAt(id) : null;
    const handover = node?.start("stop", attempt(operations.handOver(node)));
    if (handover) runFor(world, STOP_MS, () => handover.isDone || !node?.isAlive);
    world.crashNode(id, "all");
    return `${id}: stopped`;
  });
}

/** Starts nodes and returns their trace lines. The command fails if a real node would not start. */
function start({ store, members }: MemberSim, ids: readonly NodeId[], isBrief: boolean): string[] {
  const { scenario } = store;
  const { world } = scenario;
  const stopped = ids.filter((id) => !scenario.isUp(id));
  const before = world.trace.position;
  for (const id of ids) world.startNode(id);
  runNow(world);
  const lines = world.trace.since(before, (_, kind) => !isBrief || BRIEF_KINDS.includes(kind));
  for (const id of stopped) {
    const { startedFrom, startRefusal } = world.setupOf(id);
    const isEmpty = members.emptied.has(id);
    if (startRefusal)
      world.trace.report(
        startRefusal,
        `the real node ${id} could not start; \`cairn doctor\` says why`,
      );
    else if (isEmpty && startedFrom === "directory")
      world.trace.report(
        "NOT_FOUND",
        `${id} does not start from settings, so an empty directory needs \`node replace ${id}\``,
      );
    else if (!isEmpty && !scenario.isUp(id)) world.trace.report("FAILED", `${id} does not start`);
  }
  return lines;
}

function unhealthyText({ operations }: MemberSim): string | null {
  const { state, problems } = assessWorld(operations).overview;
  return state === "healthy" ? null : `the cluster is ${state}: ${problems.join("; ")}`;
}

function emptyingText({ operations, store }: MemberSim): string | null {
  const isDone = (id: NodeId): boolean | undefined =>
    operations
      .nodeAt(id)
      ?.disks.status()
      .every(({ state, isStranded }) => state !== "emptying" && isStranded !== true);
  const busy = store.scenario.nodeIds.find((id) => !isDone(id));
  return busy === undefined ? null : `${busy} is down, or still emptying a disk`;
}

function wait(sim: MemberSim, words: VerbArgs): string[] {
  const { world, trial } = sim;
  words.flag("until");
  const isForHealth = words.either("healthy", "emptied");
  const timeoutMs = words.ms("timeout", WAIT_MS);
  words.done();
  const startMs = world.nowMs;
  const obstacleIn = isForHealth ? unhealthyText : emptyingText;
  // A node must first notice that its list of disks has changed.
  if (!isForHealth) runFor(world, 2 * CHECK_DISKS_MS);
  for (let obstacle = obstacleIn(sim); obstacle !== null; obstacle = obstacleIn(sim)) {
    if (world.nowMs - startMs >= timeoutMs)
      return [reportError(world, "TIMEOUT", `after ${timeoutMs} ms, ${obstacle}`)];
    runFor(world, POLL_MS);
  }
  (isForHealth ? trial.filling : trial.emptying).clear();
  const reached = isForHealth ? "the cluster is healthy" : "the unlisted disks are empty";
  return [`${reached} after ${world.nowMs - startMs} ms`];
}

const NODES_USAGES = ["NODE…", "all"];

export const machineVerbs: readonly Verb<MemberSim>[] = [
  {
    name: "start",
    usages: NODES_USAGES,
    example: "start all",
    summary: "start nodes; one that starts from settings rejoins by itself after `lose-disk`",
    run(sim, words) {
      const isAll = words.peek("node") === "all";
      const ids = nodesIn(sim, words);
      return start(sim, ids, isAll || ids.length > 1);
    },
  },
  {
    name: "stop",
    usages: NODES_USAGES,
    example: "stop b",
    summary: "stop nodes as SIGTERM does: each hands its duties over first",
    run: (sim, words) => stop(sim, nodesIn(sim, words)),
  },
  {
    name: "restart",
    usages: NODES_USAGES,
    example: "restart b",
    summary: "stop nodes, and start them again",
    run(sim, words) {
      const ids = nodesIn(sim, words);
      const stopped = stop(sim, ids);
      runFor(sim.world, RESTART_MS);
      return [...stopped, ...start(sim, ids, true)];
    },
  },
  {
    name: "lose-disk",
    usages: ["NODE"],
    example: "lose-disk c",
    summary: "replace a node's directory and data disks by empty ones, and leave the node down",
    run({ store: { scenario }, members }, words) {
      const id = nodeAmong(scenario.world.nodeIds(), words.text("node"));
      words.done();
      return scenario.withTrace(() => {
        if (scenario.nodeIds.includes(id)) members.loseAllDisks(id);
        return [`${id}: an empty disk`];
      });
    },
  },
  {
    name: "sleep",
    usages: ["TIME"],
    example: "sleep 5s",
    summary: "let time pass quietly; as in a shell, a number alone means seconds",
    run({ world }, words) {
      const seconds = words.next(/^\d{1,6}$/);
      const ms = seconds === null ? words.duration() : Number(seconds) * 1_000;
      if (ms === null) throw words.refuse("a duration is missing, such as 5s");
      words.done();
      if (runFor(world, ms) !== "bound") return [`${ms} ms have passed`];
      return [
        reportError(world, "INPUT_TOO_LARGE", `${ms} ms are more than one verb can simulate`),
      ];
    },
  },
  {
    name: "wait",
    usages: ["[until] healthy|emptied [timeout=2m]"],
    example: "wait healthy",
    summary:
      "let time pass until `cairn status` would exit with 0, or would show no disk that is being emptied",
    run: wait,
  },
];
