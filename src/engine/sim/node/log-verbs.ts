/**
 * The log's verbs that only whole nodes have.
 */
import type { LogAutomation } from "../log/automation.ts";
import type { Scene, Verb } from "../story/area.ts";

type LogScene = Scene & { readonly auto: LogAutomation };

export const autoVerb: Verb<LogScene> = {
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
};
