/**
 * The verbs of `world witness`: how a witness answers, and which policy a member has.
 */

import {
  lastCosignedTree,
  WITNESS_BEHAVIOURS,
  WITNESS_POLICY_KINDS,
  type Witnesses,
} from "../../sim/log/witnesses.ts";
import type { VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { findNodeInRole, type MergeSim } from "./verbs.ts";

function choice<T extends string>(words: VerbArgs, choices: readonly T[]): T {
  const text = words.text(choices.join(" or "));
  words.done();
  const found = choices.find((each) => each === text);
  if (found === undefined) throw words.refuse(`${text}: expected ${choices.join(" or ")}`);
  return found;
}

const witnessesOf = ({ scenario }: MergeSim): Witnesses => scenario.witnesses as Witnesses;

export const witnessVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "witness",
    usages: WITNESS_BEHAVIOURS.map((conduct) => `NODE ${conduct}`),
    example: "witness w1 garbled",
    summary:
      "let a witness answer correctly, repeat its previous answer now and then, or sign with a wrong key",
    run(sim, words) {
      const { ids, conducts } = witnessesOf(sim);
      const id = findNodeInRole(ids, words.text("node"), "witness");
      const conduct = choice(words, WITNESS_BEHAVIOURS);
      conducts.set(id, conduct);
      return [`${id}: ${conduct}, has cosigned ${lastCosignedTree(sim.scenario.snapOf(id)).size}`];
    },
  },
  {
    name: "policy",
    usages: WITNESS_POLICY_KINDS.map((policy) => `NODE ${policy}`),
    example: "policy b unset",
    summary: "give a member the witness policy, one with `quorum none`, or none at all",
    run(sim, words) {
      const witnesses = witnessesOf(sim);
      const id = findNodeInRole(sim.scenario.nodesByRole, words.text("node"), "node");
      const policy = choice(words, WITNESS_POLICY_KINDS);
      witnesses.policies.set(id, policy);
      witnesses.isWaived ||= policy === "none";
      return [`${id}: witness policy ${policy}`];
    },
  },
];
