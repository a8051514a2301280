/**
 * The log's verbs that only whole nodes have. Those that are commands run the program's own task.
 */

import { EngineError, errorCodeOf } from "../../base/errors.ts";
import { immediateTask, spawn, type Task } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { assessLogLoss, logLossText, parseBurnOption } from "../../operations/log/burn.ts";
import { giveUpLost } from "../../operations/log/give-up.ts";
import { type KeyDelivery, promoteLog, promotionText } from "../../operations/log/promote.ts";
import { scrubErrorCode, scrubLines, scrubLogs, scrubModeOf } from "../../operations/log/scrub.ts";
import { fetchMergeView, requirePrimaryView } from "../../operations/log/view.ts";
import { shortenHashes, stepResultLines } from "../../sim/log/report.ts";
import { stepResultOf } from "../../sim/log/world.ts";
import { adminNodeOf } from "../../sim/operations/admin-transport.ts";
import type { LogAutomation } from "../../sim/operations/log-automation.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { MergeSim } from "../log/verbs.ts";
import { type OperatorSim, runCommand } from "../operations/verbs.ts";
import type { RehearsalState } from "../rehearse/verbs.ts";
import type { Verb } from "../verbs/area.ts";

type LogSim = OperatorSim & {
  readonly log: MergeSim;
  readonly auto: LogAutomation;
  readonly trial: RehearsalState;
};

function scrub(sim: LogSim, words: VerbArgs): string[] {
  const { paxos } = sim.operations.services;
  const isYes = (key: string): boolean => words.oneOf(key, ["yes", "no"], "no") === "yes";
  const options = { repair: isYes("repair"), rebuild: isYes("rebuild") };
  const name = words.key("node") ?? words.next(/^(?!start$).+$/) ?? undefined;
  const id = name === undefined ? null : nodeAmong(paxos.nodeIds, name);
  const mode = scrubModeOf(name, options);
  if (id !== null && !paxos.isUp(id)) throw new EngineError("UNAVAILABLE", `${id} is down`);
  return runCommand(sim, words, function* (deps) {
    const rows = (yield* scrubLogs(deps, id && adminNodeOf(id), mode)) ?? [];
    const lines = rows.flatMap(scrubLines);
    sim.world.trace.report(scrubErrorCode(rows), lines.join("; "));
    return lines;
  });
}

/** The default of the real command's `--timeout`. */
const PROMOTE_MS = 120_000;
/** A world reads no key file, and accepts any key as the log's. */
const ANY_KEY: KeyDelivery = {
  check: () => {},
  deliver: () => immediateTask(() => "00".repeat(32)),
};

function promote(sim: LogSim, words: VerbArgs): string[] {
  const id = nodeAmong(sim.log.scenario.nodeIds, words.text("node"));
  const backupquorum = words.has("quorum") ? words.count("quorum") : undefined;
  const isKeyGiven = words.key("key") !== null;
  const key = isKeyGiven ? ANY_KEY : null;
  function* command(deps: CommandDeps): Task<string[]> {
    if (isKeyGiven) sim.trial.gaps.push("whether the file of --key holds the log's key");
    const done = yield* promoteLog(deps, { node: adminNodeOf(id), backupquorum, key });
    return done === null ? [] : [promotionText(done)];
  }
  return runCommand(sim, words, command, PROMOTE_MS);
}

function explainBurn(sim: LogSim, words: VerbArgs): string[] | null {
  const names = words.key("burn");
  if (names === null) return null;
  return runCommand(sim, words, function* (deps) {
    const view = yield* fetchMergeView(deps);
    const burned = assessLogLoss(view, requirePrimaryView(view), parseBurnOption(names, view));
    return logLossText(burned, view.primary ?? "primary").split("\n");
  });
}

function giveUp({ log: { scenario } }: LogSim, words: VerbArgs): string[] {
  words.done();
  const lines: string[] = [];
  const giving = giveUpLost({
    config: scenario.config(scenario.primary),
    read: (work) => immediateTask(() => work(scenario.snapOf(scenario.primary))),
    confirm: (question) =>
      immediateTask(() => lines.push(...shortenHashes(question).split("\n")) > 0),
    runSteps: (steps) =>
      immediateTask(() => {
        const ended = steps.flatMap((step) => scenario.runSteps([step]));
        const failure = ended
          .map((each) => stepResultOf(each)?.error)
          .find((each) => each !== undefined);
        if (failure !== undefined) throw new EngineError(errorCodeOf(failure.code), failure.detail);
        lines.push(
          ...ended.flatMap((each) => stepResultLines(scenario, each, [])).map(shortenHashes),
        );
      }),
  });
  spawn(giving).result();
  return lines;
}

export const wholeNodeLogVerbs: readonly Verb<LogSim>[] = [
  {
    name: "auto",
    service: "log",
    usages: ["on|off"],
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
    usages: ["[NODE] [repair=yes]", "NODE rebuild=yes"],
    example: "log scrub c repair=yes",
    summary:
      "have one node or all check their logs; a node repairs what it finds, repair=yes waits for that, and rebuild=yes fetches a whole new copy",
    run: scrub,
  },
  {
    name: "log promote",
    service: "log",
    usages: ["NODE [quorum=N] [key=FILE] [timeout=2m] [start]"],
    example: "log promote b",
    summary:
      "make a secondary the primary, and let the running nodes follow it; key= stands for the log's key, and no file is read",
    run: promote,
  },
  {
    name: "merge explain",
    service: "log",
    usages: ["burn=NODE,…"],
    example: "merge explain burn=a,b",
    summary: "show what would be lost with the disks of these nodes",
    run: explainBurn,
  },
  {
    name: "merge give-up",
    service: "log",
    usages: [""],
    example: "merge give-up",
    summary: "go on without the entries that no node can serve, and revoke their receipts",
    run: giveUp,
  },
];
