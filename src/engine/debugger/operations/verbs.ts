/**
 * The REPL verbs for operator commands, such as `node drain`. Each runs the real command's task on a
 * simulated workstation, and so fails with the same errors.
 */

import { EngineError } from "../../base/errors.ts";
import { CLIENT } from "../../base/ids.ts";
import { immediateTask, type Task } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { cancelDrain, cancelledText, drain, drainedText } from "../../operations/drain.ts";
import { finalizeCluster } from "../../operations/finalize.ts";
import { awaitStop, letGo, letGoText, stopText } from "../../operations/stop-wait.ts";
import { attempt } from "../../operations/tasks.ts";
import { setZone, zoneText } from "../../operations/zones.ts";
import { adminNodeOf } from "../../sim/operations/admin-transport.ts";
import { COMMAND_TIMEOUT_MS, type Operations } from "../../sim/operations/operations.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { PaxosSim } from "../paxos/verbs.ts";
import type { Simulation, Verb } from "../verbs/area.ts";

export type OperatorSim = Simulation & {
  readonly store: PaxosSim;
  readonly operations: Operations;
};

/**
 * Runs an operator's command to its end. Returns the trace marks that it hit, its progress lines and
 * its result. With `start`, the command goes on while time passes, and its result becomes a line of the
 * trace.
 */
export function runCommand(
  { store, operations, world }: OperatorSim,
  words: VerbArgs,
  task: (deps: CommandDeps) => Task<readonly string[]>,
  usualTimeoutMs = COMMAND_TIMEOUT_MS,
): string[] {
  const timeoutMs = words.ms("timeout", usualTimeoutMs);
  const isStarted = words.flag("start");
  words.done();
  if (isStarted) {
    const { ended, notes } = operations.start(words.verb, (deps) => attempt(task(deps)), timeoutMs);
    const endMs = world.nowMs + timeoutMs;
    world.trace.listRequest({
      text: words.verb,
      node: CLIENT,
      isOpen: () => !ended.isDone,
      waits: () => [
        {
          node: CLIENT,
          wait: {
            reason: "command",
            from: [],
            subject: notes.at(-1) ?? "it has reported nothing yet",
            leftMs: endMs - world.nowMs,
          },
        },
      ],
    });
    world.trace.awaitAnswer(() => {
      if (!ended.isDone) return null;
      const end = ended.result();
      return end instanceof EngineError
        ? reportError(world, end.code, end.message)
        : end.join("; ");
    });
    return [`${words.verb}: started`];
  }
  return store.scenario.withTrace(() => {
    const command = operations.start(words.verb, task, timeoutMs);
    const lines = operations.finish(command, timeoutMs);
    return [...command.notes, ...lines];
  });
}

export const operatorVerbs: readonly Verb<OperatorSim>[] = [
  {
    name: "node drain",
    usages: ["NODE [cancel] [stopping] [let-go] [timeout=10s] [start]"],
    example: "node drain b",
    summary: "wait until the others can do without a node, reserve it, and hand its duties over",
    run(sim, words) {
      const node = adminNodeOf(nodeAmong(sim.store.scenario.nodeIds, words.text("node")));
      const isCancel = words.flag("cancel");
      const [isStopping, letsGo] = [words.flag("stopping"), words.flag("let-go")];
      return runCommand(sim, words, function* (deps) {
        if (isCancel) return [cancelledText(yield* cancelDrain(deps, node))];
        if (letsGo) return [letGoText(yield* letGo(deps, node))];
        if (isStopping) return [stopText(yield* awaitStop({ ...deps, isNameGone }, node))];
        return [drainedText(yield* drain(deps, node))];
      });
    },
  },
  {
    name: "node zone",
    usages: ["NODE ZONE [timeout=10s] [start]", "NODE clear=yes [timeout=10s] [start]"],
    example: "node zone b rack-2",
    summary: "say which rack or site a member is in",
    run(sim, words) {
      const id = words.text("node");
      const zone = words.oneOf("clear", ["yes", "no"], "no") === "yes" ? "" : words.text("zone");
      return runCommand(sim, words, function* (deps) {
        yield* setZone(deps, id, zone);
        return [zoneText(id, zone)];
      });
    },
  },
  {
    name: "node finalize",
    usages: ["[timeout=10s]"],
    example: "node finalize",
    summary: "end an upgrade: use the new formats, and give up the earlier release",
    run: (sim, words) =>
      runCommand(sim, words, function* (deps) {
        const result = yield* finalizeCluster(deps);
        return [
          result?.wasFinalized ? "the cluster is already finalized" : "the upgrade is finalized",
        ];
      }),
  },
];

/** A simulated node keeps its name. */
const isNameGone = (): Task<boolean> => immediateTask(() => false);
