/**
 * Tab completion in the REPL: verbs, their arguments and keys, nodes, messages and conditions. All
 * of it comes from the tables that generate the help. Runs nothing.
 */

import type { VerbInfo } from "../grammar/verb-info.ts";
import { messageKinds } from "../grammar/words.ts";
import { ROLES } from "../stage/question.ts";
import { explainedWords } from "../topics/explain.ts";
import { type Area, verbKeysOf } from "../verbs/area.ts";
import { BOUNDARY_KINDS } from "../verbs/verbs.ts";
import { fixturesOf, type HelpContext, topicsOf } from "./help.ts";

/** Completions for the last word. */
export function completionsOf(offered: HelpContext, words: readonly string[]): string[] {
  const typed = words.at(-1) ?? "";
  return [...new Set(candidates(offered, words, typed))]
    .filter((text) => text.startsWith(typed))
    .sort();
}

function candidates(offered: HelpContext, words: readonly string[], typed: string): string[] {
  const { verbs, areas, area, nodes } = offered;
  const [first = "", second = ""] = words;
  const firstWords = verbs.map(({ name }) => name.split(" ")[0] ?? name);
  const nextWords = (before: readonly string[]): string[] =>
    verbs.flatMap(({ name }) =>
      name.startsWith(`${before.join(" ")} `) ? (name.split(" ")[before.length] ?? []) : [],
    );
  if (words.length <= 1) return firstWords;
  if (first === "cairn" || first === "debug") return candidates(offered, words.slice(1), typed);
  if (first === "whatif" || first === "when") return faultCandidates(offered, words, typed);
  if (first === "break" && second === "step" && words.length === 3) return stepNames(offered);
  if (first === "help" && words.length > 2) return nextWords(words.slice(1, -1));
  if (first === "help") return [...topicsOf(offered), ...(typed === "" ? [] : explainedWords())];
  if (first === "open") return fixturesOf(areas).map(({ name }) => name);
  if (first === "world")
    return words.length === 2
      ? areas.map(({ name }) => name)
      : keyWords(areas.filter(({ name }) => name === second));
  if ((first === "cat" || first === "ls") && words.length === 3) {
    const paths = offered.filesOf(second);
    return paths.some((path) => path.startsWith(typed))
      ? [...paths]
      : paths.map((path) => path.replace(/.*\//, ""));
  }
  if (first === "break" && second === "mark" && words.length === 3) return [...(area?.marks ?? [])];
  const named = verbs.filter(({ name }) => `${words.join(" ")} `.startsWith(`${name} `));
  if (typed.startsWith("-"))
    return named.flatMap(({ usages }) => usages.join(" ").match(/--[a-z-]+/g) ?? []);
  const choices = named.flatMap(choicesOf);
  if (typed.includes("=")) return [...choices, ...valuesOf(first, area)];
  if ((first === "break" || first === "search") && words.length === 2)
    choices.push(...conditionTexts(area));
  const kinds = typed !== "" && named.some((verb) => wantsKind(verb, words)) ? messageKinds() : [];
  return [
    ...nextWords(words.slice(0, -1)),
    ...choices.filter((word) => !word.includes("=")),
    ...keyWords(named),
    ...nodes,
    ...kinds,
  ];
}

const stepNames = ({ designs }: HelpContext): string[] =>
  designs.flatMap(({ steps }) => steps.map(({ name }) => name));

/** Completes `whatif FAULT during VERBS` and `when step STEP FAULT`, whose parts are verbs themselves. */
function faultCandidates(offered: HelpContext, words: readonly string[], typed: string): string[] {
  const [first, second] = words;
  if (first === "when" && words.length === 2) return ["step", "message"];
  if (first === "when" && words.length === 3) return second === "step" ? stepNames(offered) : [];
  const during = words.slice(0, -1).indexOf("during");
  const verb = words.slice(first === "when" ? 3 : Math.max(0, during) + 1);
  const own = candidates(offered, verb, typed);
  if (during >= 0) return verb.length === 1 ? own : [...own, "each=message", "--json"];
  if (verb.length === 1) return first === "when" ? own : [...own, "open"];
  return [...own, ...ROLES, ...(first === "when" ? [] : ["during"])];
}

const keyWords = (usages: readonly Pick<VerbInfo, "usages">[]): string[] =>
  usages.flatMap((each) => verbKeysOf(each).map((key) => `${key}=`));

/** The literal words in a verb's usage lines, such as `on` or `keep=torn`. */
function choicesOf({ usages }: VerbInfo): string[] {
  const tokens = usages.flatMap((form) => form.replaceAll(/[[\]]/g, "").split(" "));
  return tokens.flatMap((token) => {
    const [, key = "", values = ""] = /^([\w.-]+=)?(.*)$/.exec(token) ?? [];
    const words = values.split("|").filter((word) => /^[a-z][a-z-]*$/.test(word));
    return key !== "" && !values.includes("|") ? [] : words.map((word) => `${key}${word}`);
  });
}

/** Whether the next argument is a message kind, as in `drop KIND …` or `break message KIND …`. */
const wantsKind = ({ usages }: VerbInfo, words: readonly string[]): boolean =>
  usages.some((form) =>
    form.replace("[", "").startsWith([...words.slice(1, -1), "KIND"].join(" ")),
  );

/** Completions that no usage line lists: conditions for `until=`, and crash points for `at=`. */
function valuesOf(verb: string, area: Area | null): string[] {
  if (verb === "crash") return BOUNDARY_KINDS.map((kind) => `at=${kind}`);
  return verb === "run" || verb === "continue"
    ? conditionTexts(area).map((text) => `until=${text}`)
    : [];
}

/** Condition names: `LEADING(` if it takes an argument, otherwise like `ANSWERED`. */
const conditionTexts = (area: Area | null): string[] =>
  (area?.conditions ?? []).map(({ name, summary }) =>
    summary.startsWith(`${name}(`) ? `${name}(` : name,
  );
