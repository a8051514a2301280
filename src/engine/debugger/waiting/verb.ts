/**
 * The verb `waiting`, which says for each open request what it waits for (docs/reference/repl.md).
 */
import { pluralized } from "../../base/text.ts";
import { didYouMean, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { backlogLines } from "./backlog.ts";
import { explainOwnWork, explainRequest, explanationLine } from "./explain.ts";

const LINES_MAX = 40;

export const waitingVerb: Verb<ScenarioSim> = {
  name: "waiting",
  usages: ["[NODE]", "EVENT", "WORD…"],
  example: "waiting",
  summary:
    "say what each open request, merge step and store sync waits for, from whom, where that message or flush is, and when it gives up, and then which background work is owed and why; or only those of a node, the request with that number, or those that begin with these words",
  isReading: true,
  run({ world, open }, words) {
    const given = words.rest();
    const option = given.find((word) => word.startsWith("--"));
    if (option !== undefined) throw words.refuse(`unexpected argument "${option}"`);
    const typed = given.join(" ");
    const nodes: readonly string[] = world.nodeIds();
    const isNode = nodes.includes(typed);
    const isMeant = ({ event, text }: Named): boolean =>
      typed === "" || isNode || String(event) === typed || `${text} `.startsWith(`${typed} `);
    const [requests, own] = [open.requests(), explainOwnWork(world)];
    // Each explanation reads every queue, so only those that are shown are made.
    const explained = requests
      .values()
      .filter(isMeant)
      .map((request) => explainRequest(world, request));
    const isHere = (each: { nodes: readonly string[] }): boolean =>
      !isNode || each.nodes.includes(typed);
    const found = [
      ...own.filter(isMeant).filter(isHere),
      ...explained.filter(isHere).take(LINES_MAX + 1),
    ];
    if (found.length > LINES_MAX)
      return [
        ...found.slice(0, LINES_MAX).map(explanationLine),
        `… ${pluralized(requests.length, "request is", "requests are")} open in all`,
      ];
    const backlog = open.subjects.flatMap((subject) => subject.backlog?.() ?? []);
    const owed = backlog.filter(
      ({ node, work }) => typed === "" || typed === node || typed === work.job,
    );
    const lines = [...found.map(explanationLine), ...backlogLines(world, owed)];
    if (lines.length > LINES_MAX)
      return [...lines.slice(0, LINES_MAX), `… and ${lines.length - LINES_MAX} more`];
    if (lines.length > 0) return lines;
    if (typed === "" || isNode) return [`nothing waits${isNode ? ` at ${typed}` : ""}`];
    const jobs = backlog.map(({ work }) => ({ event: null, text: work.job }));
    throw unknownRequest(words, typed, nodes, [...requests, ...own, ...jobs]);
  },
};

type Named = { readonly event: number | null; readonly text: string };

function unknownRequest(
  words: VerbArgs,
  typed: string,
  nodes: readonly string[],
  open: readonly Named[],
): Error {
  if (/^\d+$/.test(typed)) {
    const distance = ({ event }: Named): number => Math.abs((event ?? 0) - Number(typed));
    const [nearest] = open
      .filter(({ event }) => event !== null)
      .sort((a, b) => distance(a) - distance(b));
    const near = nearest === undefined ? "" : `; did you mean ${nearest.event}, ${nearest.text}?`;
    return words.refuse(`no open request has the number ${typed}${near}`);
  }
  const starts = open.map(({ text }) => text.split(" ", typed.split(" ").length).join(" "));
  const near = didYouMean(typed, [...nodes, ...starts]) || `; the nodes are ${nodes.join(", ")}`;
  return words.refuse(`${typed} is no node, and no open request begins with it${near}`);
}
