/**
 * The verbs of `world witness`: how a witness answers, and which policy a member has.
 */
import type { Verb } from "../scenario/area.ts";
import type { Words } from "../scenario/words.ts";
import { type MergeScene, member } from "./verbs.ts";
import { CONDUCTS, POLICIES, type Witnesses, witnessedBy } from "./witnesses.ts";

function choice<T extends string>(words: Words, choices: readonly T[]): T {
  const text = words.text(choices.join(" or "));
  words.done();
  const found = choices.find((each) => each === text);
  if (found === undefined) throw words.refuse(`${text}: expected ${choices.join(" or ")}`);
  return found;
}

const witnessesOf = ({ scenario }: MergeScene): Witnesses => scenario.witnesses as Witnesses;

export const witnessVerbs: readonly Verb<MergeScene>[] = [
  {
    name: "witness",
    forms: CONDUCTS.map((conduct) => `NODE ${conduct}`),
    example: "witness w1 garbled",
    summary:
      "let a witness answer correctly, repeat its previous answer now and then, or sign with a wrong key",
    run(scene, words) {
      const { ids, conducts } = witnessesOf(scene);
      const id = member(ids, words.text("node"), "witness");
      const conduct = choice(words, CONDUCTS);
      conducts.set(id, conduct);
      return [`${id}: ${conduct}, has cosigned ${witnessedBy(scene.scenario.snapOf(id)).size}`];
    },
  },
  {
    name: "policy",
    forms: POLICIES.map((policy) => `NODE ${policy}`),
    example: "policy b unset",
    summary: "give a member the witness policy, one with `quorum none`, or none at all",
    run(scene, words) {
      const witnesses = witnessesOf(scene);
      const id = member(scene.scenario.nodesByRole, words.text("node"), "node");
      const policy = choice(words, POLICIES);
      witnesses.policies.set(id, policy);
      witnesses.isWaived ||= policy === "none";
      return [`${id}: witness policy ${policy}`];
    },
  },
];
