/**
 * The verbs of `world promotion`: promoting a secondary, and letting nodes learn of it.
 */
import type { Verb } from "../story/area.ts";
import { DAEMON } from "../world/process.ts";
import { type MergeScene, member, steps } from "./verbs.ts";

export const promotionVerbs: readonly Verb<MergeScene>[] = [
  {
    name: "merge promote",
    forms: ["NODE [quorum=N] [start]"],
    example: "merge promote b",
    summary:
      "let a secondary fetch the signed head and take the next epoch, without the checks of `log promote`; nodes change their roles only with `follow`",
    run({ story }, words) {
      const node = member(story.nodesByRole, words.text("node"), "node");
      const backupquorum = words.count("quorum", story.config(node).backupquorum);
      return steps(story, words, [[{ step: "promote", node, backupquorum }]]);
    },
  },
  {
    name: "follow",
    forms: ["[NODE…]"],
    example: "follow",
    summary:
      "let some or all running nodes learn the newest epoch: each drops its unsigned entries and takes its new role",
    run({ story }, words) {
      const named = words.rest().map((name) => member(story.nodesByRole, name, "node"));
      const isUp = (id: (typeof named)[number]): boolean =>
        story.world.running(id, DAEMON) !== null;
      const ids = named.length > 0 ? named : story.nodesByRole.filter(isUp);
      return ids.flatMap((id) => {
        if (!isUp(id)) return [`${id} is down`];
        const followed = story.follow(id);
        if (followed === null) return [`${id}: stays at epoch ${story.config(id).epoch}`];
        const { term, following } = followed;
        const role = term.primary === id ? "is the primary" : `follows ${term.primary}`;
        const entries =
          following && `, keeps ${following.keptCount} entries, drops ${following.droppedCount}`;
        return [`${id}: ${role} in epoch ${term.epoch}${entries ?? ""}`];
      });
    },
  },
];
