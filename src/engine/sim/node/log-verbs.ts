/**
 * The log's verbs that only whole nodes have. Those that are commands run the program's own task.
 */
import { EngineError } from "../../base/errors.ts";
import { scrubLines, scrubLogs, scrubModeOf } from "../../operations/log/scrub.ts";
import type { LogAutomation } from "../log/automation.ts";
import { adminNodeOf } from "../operations/admin-transport.ts";
import { type OperatedScene, runCommand } from "../operations/verbs.ts";
import type { Verb } from "../story/area.ts";
import { nodeAmong, type Words } from "../story/words.ts";

type LogScene = OperatedScene & { readonly auto: LogAutomation };

function scrub(scene: LogScene, words: Words): string[] {
  const { paxos } = scene.operations.services;
  const isYes = (key: string): boolean => words.oneOf(key, ["yes", "no"], "no") === "yes";
  const options = { repair: isYes("repair"), rebuild: isYes("rebuild") };
  const name = words.optional("node") ?? undefined;
  const id = name === undefined ? null : nodeAmong(paxos.nodeIds, name);
  const mode = scrubModeOf(name, options);
  if (id !== null && !paxos.isUp(id)) throw new EngineError("UNAVAILABLE", `${id} is down`);
  return runCommand(scene, words, function* (ports) {
    const rows = yield* scrubLogs(ports, id && adminNodeOf(id), mode);
    return rows?.flatMap(scrubLines) ?? [];
  });
}

export const wholeNodeLogVerbs: readonly Verb<LogScene>[] = [
  {
    name: "auto",
    service: "log",
    forms: ["on|off"],
    example: "auto on",
    summary:
      "let the log do by itself what it does on real nodes, or leave each of its steps to a verb",
    run({ auto }, words) {
      const isOn = words.either("on", "off");
      words.done();
      auto.turn(isOn);
      return [
        isOn
          ? "the log merges and follows a new primary by itself"
          : "the log takes a step only when a verb says so",
      ];
    },
  },
  {
    name: "log scrub",
    service: "log",
    forms: ["[NODE] [repair=yes]", "NODE rebuild=yes"],
    example: "log scrub c repair=yes",
    summary:
      "have one node or all check their logs; a node repairs what it finds, repair=yes waits for that, and rebuild=yes fetches a whole new copy",
    run: scrub,
  },
];
