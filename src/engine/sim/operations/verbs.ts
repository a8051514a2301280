/**
 * The commands that a world of whole nodes runs as the program does: the same task, on the operator's
 * machine. A refusal is the command's own error.
 */
import type { Task } from "../../host/task.ts";
import { finalizeCluster } from "../../operations/finalize.ts";
import type { CommandPorts } from "../../operations/ports.ts";
import type { Scene, Verb } from "../story/area.ts";
import type { Words } from "../story/words.ts";
import type { PaxosScene } from "../sync/paxos-verbs.ts";
import { COMMAND_MS, type Operations } from "./operations.ts";

export type OperatedScene = Scene & { readonly store: PaxosScene; readonly operations: Operations };

/** Runs a command to its end. Returns the marks on the way, its notes, and the lines of its result. */
export function runCommand(
  { store, operations }: OperatedScene,
  words: Words,
  task: (ports: CommandPorts) => Task<readonly string[]>,
): string[] {
  const timeoutMs = words.ms("timeout", COMMAND_MS);
  words.done();
  return store.story.told(() => {
    const command = operations.start(words.verb, task, timeoutMs);
    const lines = operations.finish(command, timeoutMs);
    return [...command.notes, ...lines];
  });
}

export const operatorVerbs: readonly Verb<OperatedScene>[] = [
  {
    name: "node finalize",
    service: "kv",
    forms: ["[timeout=10s]"],
    example: "node finalize",
    summary: "end an upgrade: use the new formats, and give up the earlier release",
    run: (scene, words) =>
      runCommand(scene, words, function* (ports) {
        const result = yield* finalizeCluster(ports);
        return [
          result?.wasFinalized ? "the cluster is already finalized" : "the upgrade is finalized",
        ];
      }),
  },
];
