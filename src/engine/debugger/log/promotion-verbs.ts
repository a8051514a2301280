/**
 * The verbs of `world promotion`: promoting a secondary, and letting nodes learn of it.
 */

import { DAEMON } from "../../sim/world/process.ts";
import type { Verb } from "../verbs/area.ts";
import { findNodeInRole, type MergeSim, runStepVerb } from "./verbs.ts";

export const promotionVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "merge promote",
    usages: ["NODE [quorum=N] [start]"],
    example: "merge promote b",
    summary:
      "make a secondary the primary, and let the running nodes follow it, without the real command's checks; with start, they change their roles only at `follow`",
    run({ scenario }, words) {
      const node = findNodeInRole(scenario.nodesByRole, words.text("node"), "node");
      const backupquorum = words.count("quorum", scenario.config(node).backupquorum);
      return runStepVerb(scenario, words, [[{ step: "promote", node, backupquorum }]]);
    },
  },
  {
    name: "follow",
    usages: ["[NODE…]"],
    example: "follow",
    summary:
      "let some or all running nodes learn the newest epoch: each drops its unsigned entries and takes its new role",
    run({ scenario }, words) {
      const named = words.rest().map((name) => findNodeInRole(scenario.nodesByRole, name, "node"));
      const isUp = (id: (typeof named)[number]): boolean =>
        scenario.world.running(id, DAEMON) !== null;
      const ids = named.length > 0 ? named : scenario.nodesByRole.filter(isUp);
      return ids.flatMap((id) => {
        if (!isUp(id)) return [`${id} is down`];
        const followed = scenario.follow(id);
        if (followed === null) return [`${id}: stays at epoch ${scenario.config(id).epoch}`];
        const { term, following } = followed;
        const role = term.primary === id ? "is the primary" : `follows ${term.primary}`;
        const entries =
          following && `, keeps ${following.keptCount} entries, drops ${following.droppedCount}`;
        return [`${id}: ${role} in epoch ${term.epoch}${entries ?? ""}`];
      });
    },
  },
];
