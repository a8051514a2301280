/**
 * The verbs that change the members of a world of whole nodes. Each runs the program's command, and then
 * starts or stops the node, as the command tells its operator to.
 */
import { changeRole, parseRoleEdit, rolesText } from "../../operations/members/log-roles.ts";
import { cancelRemoval, removalCancelledText } from "../../operations/members/remove.ts";
import type { LogAutomation } from "../../sim/operations/log-automation.ts";
import type { SimMembership } from "../../sim/operations/members.ts";
import { nodeAmong } from "../grammar/words.ts";
import type { RehearsalState } from "../rehearse/verbs.ts";
import type { Verb } from "../verbs/area.ts";
import { type OperatorSim, runCommand } from "./verbs.ts";

export type MemberSim = OperatorSim & {
  readonly auto: LogAutomation;
  readonly members: SimMembership;
  readonly trial: RehearsalState;
};

export const memberVerbs: readonly Verb<MemberSim>[] = [
  {
    name: "node add",
    usages: ["NODE [--no-vote] [timeout=10s] [start]"],
    example: "node add d",
    summary: "invite a new member, and start it on a machine of its own",
    run(sim, words) {
      const votes = !words.option("no-vote");
      const id = words.node("node");
      return runCommand(sim, words, function* (deps) {
        yield* sim.members.add(deps, id, votes);
        return [
          `${id} is invited and runs, and ${votes ? "votes" : "serves"} once it has the store`,
        ];
      });
    },
  },
  {
    name: "node remove",
    usages: ["NODE [--accept-loss] [--lower-quorums] [--cancel] [timeout=10s] [start]"],
    example: "node remove c",
    summary:
      "move a member's roles and data to the others, remove it, stop it and delete its directory",
    run(sim, words) {
      const acceptsLoss = words.option("accept-loss");
      const lowerQuorums = words.option("lower-quorums");
      const isCancel = words.option("cancel");
      const id = words.node("node");
      return runCommand(sim, words, function* (deps) {
        if (isCancel) {
          yield* cancelRemoval(deps, id);
          return [removalCancelledText(id)];
        }
        yield* sim.members.remove(deps, { id, acceptsLoss, lowerQuorums });
        return [`${id} is no longer a member; it is stopped, and its directory is deleted`];
      });
    },
  },
  {
    name: "node role",
    usages: ["NODE add|remove ROLE [--lower-quorums] [timeout=10s] [start]"],
    example: "node role c remove storage",
    summary: "give a member the role secondary, storage or frontend in the log, or take it away",
    run(sim, words) {
      const lowerQuorums = words.option("lower-quorums");
      const id = words.text("node");
      const edit = parseRoleEdit(words.text("action"), words.text("role"));
      return runCommand(sim, words, function* (deps) {
        return [rolesText(yield* sim.auto.during(changeRole(deps, id, edit, lowerQuorums)))];
      });
    },
  },
  {
    name: "node replace",
    usages: ["NODE [--dir DIR] [timeout=10s] [start]"],
    example: "node replace c",
    summary: "give a stopped member an empty disk in place of what it has, and start it",
    run(sim, words) {
      const { paxos, log } = sim.operations.services;
      words.optionValue("dir");
      const id = nodeAmong(paxos.nodeIds, words.text("node"));
      return runCommand(sim, words, function* (deps) {
        yield* sim.members.replace(deps, id);
        const signs = `${id} fetches the log and signs again; the real command first needs your saved log.key in its directory`;
        const caveats = log.register()?.primary === id ? [signs] : [];
        if (caveats.length > 0) sim.trial.assume(`a saved log.key for ${id}, which signs the log`);
        return [`${id} runs with an empty disk, and votes once it has the store`, ...caveats];
      });
    },
  },
];
