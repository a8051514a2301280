/**
 * The REPL's `help`, and the message for a verb that does not fit. Both are made from the verb
 * tables. Every word that Tab offers is a topic. Runs nothing.
 */

import { EngineError } from "../../base/errors.ts";
import { nearestWord } from "../../base/nearest.ts";
import { COMMAND_WORDS, COMMANDS } from "../grammar/command-table.ts";
import { LIVE_HINT, longestVerbs } from "../grammar/commands.ts";
import type { VerbCall } from "../grammar/grammar.ts";
import { SERVICES, type VerbInfo } from "../grammar/verb-info.ts";
import { didYouMean } from "../grammar/words.ts";
import type { Design } from "../steps/designs.ts";
import { stepLines } from "../steps/progress.ts";
import { explainedWords, explainWord } from "../topics/explain.ts";
import { firstVerbLines } from "../topics/first-verbs.ts";
import { USUAL_VERBS } from "../topics/usual-verbs.ts";
import type { Area, Fixture } from "../verbs/area.ts";
import { BOUNDARY_KINDS } from "../verbs/verbs.ts";

/** What help and completion know of a session. */
export type HelpContext = {
  readonly verbs: readonly VerbInfo[];
  readonly areas: readonly Area[];
  /** The area of the current world. */
  readonly area: Area | null;
  readonly nodes: readonly string[];
  /** The designs of the current world, or else all. */
  readonly designs: readonly Design[];
  /** The paths that `cat` can print on a node. */
  filesOf(node: string): readonly string[];
};

/** The verbs of each group. The other verbs of an area go to their service, or else to `cluster`. */
const GROUPS: Readonly<Record<string, string>> = {
  ...Object.fromEntries([...SERVICES, "cluster"].map((group) => [group, ""])),
  look: "status waiting state steps queue trace show why cost events diagram diff ls cat",
  time: "step run sleep wait continue break back forward undo redo goto commands schedule",
  messages: "deliver drop dup delay hold release",
  faults:
    "crash start stop restart pause suspend resume partition heal restart-router slow clock disk flip folder file forge liar lose-disk mirror corrupt damage space data-disk fault whatif when outcome search",
  session: "open world story save load rehearse help",
};
const COLUMNS_MAX = 80;
/** The most subcommands that help joins into one item such as `kv put|get`. */
const FAMILY_MAX = 9;

const SYNTAX: readonly string[] = [
  "kv put k 'two words'   quotes and backslashes work as in a shell",
  "crash a; run 2s        `; ` separates verbs; a final `;` or `\\` continues a line",
  "pause b c              a verb for one node takes several or all; a fault, also a role",
  "run 1.5s  # a comment  a duration has a unit: ms, s, m or h",
  "drop paxos.begin a->b  a route is a→b, a->b or a -> b; * matches anything",
  "cairn s3 list docs     commands take their options; `cairn` and `debug` are optional",
  "In the output, `a → b  kind fields` is a message, `a: text` is what node a did,",
  "and [a.name] is a mark: a trace event that `break mark` can stop at.",
];

const GENERAL_TOPICS: Readonly<Record<string, (offered: HelpContext) => readonly string[]>> = {
  verbs: verbIndex,
  all: (offered) => Object.keys(GROUPS).flatMap((group) => groupHelp(offered, group)),
  service: (offered) => SERVICES.flatMap((group) => groupHelp(offered, group)),
  syntax: () => SYNTAX,
  fixtures: ({ areas }) => fixtureLines(areas),
  conditions: conditionLines,
  steps: ({ designs }) => designs.flatMap((design) => stepLines(design)),
  states: (offered) => forEachArea(offered, stateLines),
  tour: () => ["leave the REPL and run `cairn tour` for guided tours of the protocols"],
  exit: () => ["leave the REPL; `quit` and Ctrl-D do the same"],
};

/** What Tab offers after `help`. */
export const topicsOf = ({ verbs, areas }: HelpContext): string[] => [
  ...[...verbs, ...areas].map(firstWord),
  ...Object.keys(GROUPS),
  ...Object.keys(GENERAL_TOPICS),
];

export function helpOn(offered: HelpContext, call: VerbCall): readonly string[] {
  const words = call.map(({ key, value }) => (key === null ? value : `${key}=${value}`));
  const [first, second] = words;
  if (first === undefined) return overview(offered);
  const topics = words.map((_, at) => words.slice(0, words.length - at).join(" "));
  if (first === "world" && second !== undefined) topics.splice(-1, 1, second);
  for (const topic of topics)
    for (const source of [generalHelp, nameHelp, fixtureHelp, conditionHelp, wordHelp]) {
      const lines = source(offered, topic);
      if (lines.length > 0) return lines;
    }
  const known = [
    ...topicsOf(offered),
    ...offered.areas.flatMap(({ verbs }) => verbs.map(firstWord)),
    ...explainedWords(),
  ];
  throw new EngineError(
    "NOT_FOUND",
    `no help on ${words.join(" ")}${advice(first, known, "help ")}`,
  );
}

export const fixturesOf = (areas: readonly Area[]): Fixture[] =>
  areas.flatMap(({ fixtures = [] }) => fixtures);

export const fixtureLines = (areas: readonly Area[]): string[] =>
  fixturesOf(areas).map(({ name, about }) => summaryLine({ name, summary: about }));

export const suggestionLines = ({ suggestions }: Fixture): string[] =>
  suggestions.length === 0
    ? []
    : ["Try, in this order:", ...suggestions.map((line) => `  ${line}`)];

const fixtureHelp = ({ areas }: HelpContext, topic: string): string[] =>
  fixturesOf(areas)
    .filter(({ name }) => name === topic)
    .flatMap((fixture) => [fixture.about, `  ${fixture.worldLine}`, ...suggestionLines(fixture)]);

/** The line that replaces the present world by one of this area. */
export function openingOf({ name, fixtures: [fixture] = [] }: Area): string {
  return fixture === undefined ? `world off; world ${name}` : `open ${fixture.name}`;
}

/** The first area that has a verb which this world lacks. */
export function homeOf(
  { verbs, areas, area: here }: HelpContext,
  call: VerbCall,
): Area | undefined {
  const name = call[0]?.value ?? "";
  if (longestVerbs(call, verbs).length > 0) return undefined;
  const offering = areas.toSorted(
    (a, b) => Number(!a.fixtures?.length) - Number(!b.fixtures?.length),
  );
  const homes = offering.filter((area) => longestVerbs(call, area.verbs).length > 0);
  // Who asks for the store's verbs beside a service that runs on the store wants to keep that service.
  const isOfStore = (area: Area): boolean =>
    longestVerbs(call, area.verbs).some(({ service }) => service === "kv");
  const keepsService = (area: Area): boolean =>
    here?.marks?.includes("paxos.follows") === true &&
    here.verbs.every(({ service }) => area.verbs.some((verb) => verb.service === service));
  return (
    homes.find((area) => isOfStore(area) && keepsService(area)) ??
    homes[0] ??
    offering.find((area) => named(verbs, name).length === 0 && named(area.verbs, name).length > 0)
  );
}

/** Whether some world has a verb that starts with this word. */
export const isVerb = ({ verbs, areas }: HelpContext, name: string): boolean =>
  named([...verbs, ...areas.flatMap((area) => area.verbs)], name).length > 0;

/** Explains why no verb accepted a call. */
export function explainBadCall(offered: HelpContext, call: VerbCall): string {
  const { verbs } = offered;
  const name = call[0]?.value ?? "";
  const known = longestVerbs(call, verbs);
  if (known.length > 0)
    return `${known[0]?.name}: expected ${known.flatMap((verb) => usages(verb).map((usage) => `\`${usage}\``)).join(" or ")}`;
  const family = new Set(named(verbs, name).map((verb) => verb.name.slice(name.length + 1)));
  const home = homeOf(offered, call);
  const isCommand = COMMAND_WORDS.includes(name);
  const others = isCommand ? `; for any other command, ${LIVE_HINT}` : "";
  if (home !== undefined) {
    const verb = longestVerbs(call, home.verbs)[0]?.name ?? "";
    const lack = COMMANDS.find((row) => row.name === verb && row.leavesOut)?.leavesOut;
    if (lack !== undefined)
      return `${verb} is not simulated in this world: ${LIVE_HINT}; \`${openingOf(home)}\` has it without ${lack}`;
    return `unknown verb ${verb || name} in this world; \`${openingOf(home)}\` starts one that has it${verb === "" ? others : ""}`;
  }
  const guess = didYouMean(call[1]?.value ?? "", [...family]);
  if (family.size > 0) return `${name}: expected one of ${[...family].join(", ")}${others}${guess}`;
  if (["cairn", "tour", "repl", "up"].includes(name))
    return `\`${name === "cairn" ? name : `cairn ${name}`}\` runs in your shell: type \`exit\` first`;
  if (isCommand) return `${name} is not simulated: ${LIVE_HINT}`;
  if (USUAL_VERBS.has(name)) return `unknown verb ${name}`;
  return `unknown verb ${name}${advice(name, verbs.map(firstWord), "")}`;
}

function advice(word: string, known: readonly string[], prefix: string): string {
  const guess = nearestWord(word, known);
  return guess === null ? ": `help` lists the verbs" : `; did you mean \`${prefix}${guess}\`?`;
}

/** Groups verbs by their first words: `kv put` and `kv get` become `kv put|get`. */
function families(names: readonly string[]): string[] {
  const byStart = Map.groupBy(new Set(names), (name) => name.replace(/ \S+$/, " "));
  return [...byStart].flatMap(([start, same]) => {
    if (!start.endsWith(" ")) return start;
    const ends = same.map((name) => name.slice(start.length));
    return Array.from(
      { length: Math.ceil(ends.length / FAMILY_MAX) },
      (_, at) => start + ends.slice(at * FAMILY_MAX, (at + 1) * FAMILY_MAX).join("|"),
    );
  });
}

/** Lists the verbs by group. A command is listed in place of the verb that implements it. */
function verbIndex(offered: HelpContext): string[] {
  const isShown = ({ name }: VerbInfo): boolean =>
    SHOWN_TOO.test(name) || !offered.verbs.some(({ standsFor }) => standsFor === name);
  return Object.keys(GROUPS).flatMap((group) =>
    wrapList(
      group,
      families(
        verbsOf(offered, group)
          .filter(isShown)
          .map(({ name }) => name),
      ),
    ),
  );
}

/** The worlds that help lists. One that differs from another only in its seeds is left to `help world`. */
const listedAreas = (areas: readonly Area[]): Area[] =>
  areas.filter((area, at) => areas.findIndex(({ verbs }) => verbs === area.verbs) === at);

/** The present world's conditions with their meanings, or else the names of those of each world. */
function conditionLines({ area, areas }: HelpContext): string[] {
  if (area !== null) return area.conditions.map(summaryLine);
  return [
    "The conditions of each world, for `run until=`. `help NAME` explains one.",
    ...listedAreas(areas).flatMap(({ name, conditions }) =>
      wrapList(name, [...new Set(conditions.map((each) => each.name))]),
    ),
  ];
}

/** The top-level help, which fits on a screen of 24 lines. */
function overview(offered: HelpContext): string[] {
  const groups = Object.keys(GROUPS).filter((group) => verbsOf(offered, group).length > 0);
  const worlds = listedAreas(offered.areas).map(
    ({ name, summary }) => `${`world ${name}`.padEnd(15)} ${summary}`,
  );
  return [
    ...(offered.area === null
      ? ["Begin with a world, which adds its own verbs:", ...worlds]
      : firstVerbLines(offered.verbs.map(({ name }) => name))),
    "`open` lists clusters for Catlfish's merge, Ceph's store sync, DST and tabled.",
    "In your shell, `cairn tour` lists guided tours of these four designs.",
    "`help verbs` lists every verb. `help` also takes a verb, a group or a topic.",
    ...wrapList("Groups:", groups),
    ...wrapList("Topics:", Object.keys(GENERAL_TOPICS)),
  ];
}

/** Verbs that help lists although a command maps to them, since they do more or are commands themselves. */
const SHOWN_TOO = /^(audit|member|diff|trim|scrub|log scrub|volume status)$/;

/** A title and a list, wrapped under the list's first item. */
export function wrapList(title: string, items: readonly string[]): string[] {
  const lines: string[] = [];
  for (const [at, item] of items.entries()) {
    const text = at < items.length - 1 ? `${item},` : item;
    const last = lines.at(-1);
    if (last !== undefined && last.length + text.length < COLUMNS_MAX)
      lines.splice(-1, 1, `${last} ${text}`);
    else lines.push(`${(at === 0 ? title : "").padEnd(9)} ${text}`);
  }
  return lines;
}

function verbsOf({ verbs, area }: HelpContext, group: string): VerbInfo[] {
  const groupOf = (verb: VerbInfo): string => {
    const listed = Object.keys(GROUPS).find((each) => GROUPS[each]?.split(" ").includes(verb.name));
    if (area?.verbs.includes(verb) !== true) return listed ?? "session";
    return listed === undefined || listed === "session" ? (verb.service ?? "cluster") : listed;
  };
  return verbs.filter((verb) => groupOf(verb) === group);
}

function groupHelp(offered: HelpContext, group: string): string[] {
  const lines = verbsOf(offered, group).map((verb) => `  ${summaryLine(verb)}`);
  return lines.length === 0 ? [] : [`${group}:`, ...lines];
}

function generalHelp(offered: HelpContext, topic: string): readonly string[] {
  const isGroup = Object.hasOwn(GROUPS, topic);
  if (!isGroup && !Object.hasOwn(GENERAL_TOPICS, topic)) return [];
  const lines = isGroup ? groupHelp(offered, topic) : (GENERAL_TOPICS[topic]?.(offered) ?? []);
  const area = offered.areas.find(({ name }) => name === topic);
  if (lines.length > 0) return [...(area === undefined ? [] : areaHelp(area)), ...lines];
  return SERVICES.some((service) => service === topic) && nameHelp(offered, topic).length > 0
    ? []
    : [`${topic}:`, "  a world adds these: see `help world`"];
}

/** The lines of the current area; without a world, those of each area under its name. */
function forEachArea({ area, areas }: HelpContext, linesOf: (area: Area) => string[]): string[] {
  if (area === null)
    return listedAreas(areas).flatMap((each) => {
      const lines = linesOf(each).map((line) => `  ${line}`);
      return lines.length === 0 ? [] : [`world ${each.name}:`, ...lines];
    });
  const lines = linesOf(area);
  return lines.length > 0 ? lines : [`\`world ${area.name}\` lists none`];
}

const stateLines = ({ transitions = {} }: Area): string[] =>
  Object.entries(transitions).flatMap(([core, phases]) =>
    Object.entries(phases).map(
      ([phase, next]) => `${core.padEnd(16)} ${phase} → ${next.join(" | ") || "(ends)"}`,
    ),
  );

/** The help on a kind of world, a verb, or the verbs that begin with this word. `merge` is two of these. */
function nameHelp({ verbs, areas }: HelpContext, topic: string): string[] {
  const area = areas.find(({ name }) => name === (topic === "s3" ? "table" : topic));
  const here = named(verbs, topic);
  if (here.length > 0 || area !== undefined)
    return [
      ...(area === undefined
        ? []
        : [...areaHelp(area), ...wrapList("  verbs:", [...new Set(area.verbs.map(firstWord))])]),
      ...verbHelp(here.length > 0 ? here : named(area?.verbs ?? [], topic), topic),
      ...(topic === "world" ? areas.flatMap(areaHelp) : []),
    ];
  const homes = areas.filter((each) => named(each.verbs, topic).length > 0);
  const texts = Map.groupBy(homes, (each) => verbHelp(named(each.verbs, topic), topic).join("\n"));
  return [...texts].flatMap(([text, same]) => [
    `in ${same.map(({ name }) => `\`world ${name}\``).join(" and ")}:`,
    ...text.split("\n"),
  ]);
}

const verbHelp = (verbs: readonly VerbInfo[], topic: string): string[] =>
  verbs.flatMap((verb) =>
    verb.name === topic
      ? [verb.summary, ...usages(verb).map((usage) => `  ${usage}`), `example: ${verb.example}`]
      : [summaryLine(verb)],
  );

const areaHelp = ({ name, summary, usages, example }: Area): string[] => [
  `${name}: ${summary}`,
  ...usages.map((form) => `  world ${name} ${form}`),
  `  example: ${example}`,
];

/** The help on a condition, given as `LEADING` or as Tab completes it: `until=LEADING(`. */
function conditionHelp({ area, areas }: HelpContext, topic: string): string[] {
  const wanted = topic.replace(/^until=|\(.*/g, "");
  const found = [...(area === null ? [] : [area]), ...areas]
    .flatMap(({ conditions }) => conditions)
    .find(({ name }) => name === wanted);
  if (found === undefined) return [];
  return [...explainWord(topic), found.summary, "a condition, for `run until=` and `break`"];
}

/** The help on a node, a term in `topics/`, or a key or keyword in the syntax of some verbs. */
function wordHelp({ verbs, areas, nodes }: HelpContext, topic: string): string[] {
  if (nodes.includes(topic))
    return [`${topic} is a node of this world; \`status\` shows it, \`ls ${topic}\` its files`];
  const kind = BOUNDARY_KINDS.find((each) => topic === `at=${each}`);
  if (kind !== undefined)
    return [`\`crash NODE ${topic}\` cuts the power at the node's next ${kind}`];
  const word = topic.replace(/=.*/, "=");
  const worlds = areas.map((area) => ({ ...area, name: `world ${area.name}` }));
  const uses = [...verbs, ...worlds].flatMap((verb) => {
    const forms = verb.usages.filter((form) => form.split(/[ [\]|]|(?<==)/).includes(word));
    const lines = usages({ ...verb, usages: forms }).map((usage) => `  ${usage}`);
    return forms.length === 0 ? [] : [`${verb.name}: ${verb.summary}`, ...lines];
  });
  const isArgument = uses.length > 0 && word !== "";
  return [...explainWord(topic), ...(isArgument ? [`${word} is an argument of:`, ...uses] : [])];
}

const named = (verbs: readonly VerbInfo[], topic: string): VerbInfo[] =>
  verbs.filter(({ name }) => name === topic || name.startsWith(`${topic} `));

const firstWord = ({ name }: Pick<VerbInfo, "name">): string => name.replace(/ .*/, "");

const usages = ({ name, usages }: Pick<VerbInfo, "name" | "usages">): string[] =>
  usages.map((form) => `${name} ${form}`.trim());

const summaryLine = ({ name, summary }: Pick<VerbInfo, "name" | "summary">): string =>
  `${name.padEnd(16)} ${summary}`;
