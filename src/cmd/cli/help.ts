/**
 * Help for the whole program, for a group such as `merge`, and for one command, made from the
 * command table. It ignores the terminal's width, so it prints the same bytes everywhere.
 */
import { unknownCommand } from "./guesses.ts";
import { commandMatches, commandsInGroup, groupOf } from "./names.ts";
import { withTriedCorrections } from "./parse.ts";
import { Refusal } from "./refusal.ts";
import {
  argUsage,
  type CommandSpec,
  commonOptions,
  commonOptionsOf,
  type OptionSpec,
} from "./spec.ts";
import { formatTable } from "./table.ts";

export const TAGLINE = "a small, verifiable storage cluster in one binary";
const COLUMNS_MAX = 100;
const ALL_TOPIC = "all";
const OPTIONS_TOPIC = "options";
const EXIT_TOPIC = "exit-status";

/** The commands of a first day, which the first screen of help shows. */
export const FIRST_COMMANDS: readonly string[] =
  "up login env status kv s3 volume log node backup doctor repl".split(" ");

/** The list of all commands, by each command's first word. A word that is not listed appears under "Other". */
const SECTIONS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  "Run and use a cluster": {
    demo: "See a cluster lose a node, recover and verify itself",
    up: "Run a cluster on this machine",
    server: "Run one node in the place of MinIO",
    login: "Save the way to a cluster, so that commands find it",
    env: "Print the exports that lead clients to a cluster",
    status: "Show the nodes and all four services on one screen",
    log: "Transparency log, with witnesses",
    kv: "Key-value store, also on etcd's API",
    lock: "Run a command while holding a lock",
    token: "Give an application access to some keys",
    volume: "Block volumes, over NBD",
    s3: "S3 objects, and audits of buckets",
    witness: "Cosign the checkpoints of someone else's log",
  },
  "Operate and repair": {
    node: "Manage nodes",
    doctor: "Check the nodes and their machines, and say what to fix",
    requests: "Find out who changed something, or why it was refused",
    rehearse: "Try a repair in a simulation of the cluster first",
    scrub: "Read every stored copy, and repair what is damaged",
    backup: "Back up and restore the whole cluster",
    config: "Read and change settings",
    secret: "Replace the cluster secret, or open a sealed file",
    tls: "Show or replace the cluster's own certificate authority",
    merge: "The log's merge, step by step",
    debug: "Look inside, simulate and measure",
  },
  "Learn and look up": {
    tour: "Guided tours of the protocols: start here",
    repl: "Step a simulated cluster by hand",
  },
};
/** The commands whose names say what they do. They share one line. */
const USUAL_COMMANDS = ["csi", "df", "whoami", "explain", "completion", "man", "version"];

export const EXIT_STATUS = [
  [0, "success"],
  [1, "failure"],
  [2, "invalid usage, or a confirmation is needed and stdin is not a terminal"],
  [3, "not found"],
  [4, "not allowed"],
  [5, "conflict or failed condition"],
  [6, "unavailable: no quorum, not ready, or timed out"],
  [7, "corrupt data or failed verification"],
  [8, "a check found differences or problems"],
  [9, "`status`: all is well, except that a restored log is held"],
  ["130, 143", "ended by SIGINT, SIGTERM"],
] as const;

/** Renders the help for `topic`: a group, a command, `all`, `options`, `exit-status`, or "" for the first screen. */
export function helpText(topic: string, specs: readonly CommandSpec[]): string {
  const shown = specs.filter((spec) => spec.hidden !== true);
  if (topic === "") return firstScreen(shown);
  if (topic === ALL_TOPIC) return allCommands(shown);
  if (topic === OPTIONS_TOPIC) return `Options of every command:\n${optionList(commonOptions)}`;
  if (topic === EXIT_TOPIC) return `Exit status:\n${formatTable(EXIT_STATUS, { indent: "  " })}`;
  const words = topic.split(" ");
  const prefix = groupOf(words, shown);
  const name = prefix.join(" ");
  const group = commandsInGroup(prefix, shown).filter(
    (each) =>
      prefix.length === words.length &&
      [`${name} `, `debug ${name} `].some((start) => each.name.startsWith(start)),
  );
  // Words behind the command's name are its arguments, as in `cairn help kv put motd`.
  const [named] = commandMatches(words, specs).sort((a, b) => b.wordCount - a.wordCount);
  if (named !== undefined && (named.spec.name === name || group.length === 0))
    return (
      commandHelp(named.spec) + (group.length > 0 ? `\n\nSubcommands:\n${commandList(group)}` : "")
    );
  if (group.length > 0)
    return `Usage: cairn ${name} <command> [options]\n\nCommands:\n${commandList(group)}\n\nA command's help has examples: cairn help ${group[0]?.name}`;
  const { message, corrections, details } = unknownCommand(words, shown);
  const guesses = corrections.map((guess) => ["help", ...guess]);
  throw withTriedCorrections(new Refusal("USAGE", message, guesses, details), shown);
}

/** One line for each of these groups that exists, with as many of its subcommands as fit. */
function groupLines(
  abouts: readonly (readonly [name: string, about: string])[],
  specs: readonly CommandSpec[],
  width: number,
): string[] {
  const groups = Map.groupBy(specs, firstWordOf);
  return abouts.flatMap(([name, about]) => {
    const members = groups.get(name);
    return members === undefined ? [] : [groupLine(`  ${name.padEnd(width)}  ${about}`, members)];
  });
}

const firstWordOf = ({ name }: CommandSpec): string => name.replace(/ .*/, "");
const widthOf = (names: readonly string[]): number =>
  Math.max(...names.map(({ length }) => length));

function firstScreen(specs: readonly CommandSpec[]): string {
  const abouts = new Map(Object.values(SECTIONS).flatMap((section) => Object.entries(section)));
  const rows = FIRST_COMMANDS.map((name) => [name, abouts.get(name) ?? ""] as const);
  return [
    `cairn: ${TAGLINE}`,
    "Usage: cairn <command> [options]",
    groupLines(rows, specs, widthOf(FIRST_COMMANDS)).join("\n"),
    formatTable([
      ["To see it work:", "cairn demo"],
      ["The four designs:", "cairn tour (Catlfish's merge, Ceph's store sync, DST, tabled)"],
      ["A command's examples:", "cairn help kv put"],
      ["All commands:", `cairn help ${ALL_TOPIC}`],
    ]),
  ].join("\n\n");
}

/** The list of all commands. It has one line for each group, so that it fits on a screen. */
function allCommands(specs: readonly CommandSpec[]): string {
  const names = [...new Set(specs.map(firstWordOf))];
  const placed = Object.values(SECTIONS).flatMap((section) => Object.keys(section));
  const unplaced = names.filter((name) => ![...placed, ...USUAL_COMMANDS].includes(name));
  const sections = Object.entries({
    ...SECTIONS,
    Other: Object.fromEntries(unplaced.map((name) => [name, `${name} commands`])),
  });
  const lines = sections.flatMap(([title, section]) => {
    const rows = groupLines(Object.entries(section), specs, widthOf(names));
    return rows.length === 0 ? [] : [`${title}:`, ...rows];
  });
  return [
    `cairn: ${TAGLINE}`,
    ...lines,
    `  ${USUAL_COMMANDS.join(", ")}`,
    `More: cairn help <command>, cairn help ${OPTIONS_TOPIC}, cairn help ${EXIT_TOPIC}`,
  ].join("\n");
}

/** Appends as many of the group's subcommands to its help line as fit. */
function groupLine(start: string, members: readonly CommandSpec[]): string {
  const verbs = members.flatMap(({ name }) => name.split(" ").slice(1, 2));
  const unique = [...new Set(verbs)];
  for (let count = unique.length; count > 0; count--) {
    const shown = [...unique.slice(0, count), ...(count < unique.length ? ["…"] : [])];
    const line = `${start}: ${shown.join(", ")}`;
    if (line.length <= COLUMNS_MAX) return line;
  }
  return start;
}

function commandHelp(spec: CommandSpec): string {
  const usage = `Usage: cairn ${commandUsage(spec)} [options]`;
  const args = spec.args.map((arg) => [argUsage(arg), arg.description]);
  const examples = spec.examples.map((line) => `  ${line}`);
  const shared = commonOptionsOf(spec).flatMap(({ name }) => (name === "help" ? [] : `--${name}`));
  const footer = [
    `Shared options (cairn help ${OPTIONS_TOPIC}): ${shared.join(", ")}`,
    ...(spec.errors.length === 0
      ? []
      : [`Errors (cairn explain <code>): ${spec.errors.join(", ")}`]),
  ];
  const parts = [
    `${spec.summary}.`,
    examples.length === 0 ? null : `Examples:\n${examples.join("\n")}`,
    usage,
    args.length === 0 ? null : `Arguments:\n${formatTable(args, { indent: "  " })}`,
    spec.options.length === 0 ? null : `Options:\n${optionList(spec.options)}`,
    spec.details ?? null,
    footer.join("\n"),
  ];
  return parts.filter((part) => part !== null).join("\n\n");
}

const commandList = (specs: readonly CommandSpec[]): string =>
  formatTable(
    specs.map((spec) => [spec.name, spec.summary]),
    { indent: "  " },
  );

const optionList = (options: readonly OptionSpec[]): string =>
  formatTable(
    options.map((option) => [optionUsage(option), describeOption(option)]),
    { indent: "  " },
  );

/** Formats an option for the help: `--data DIR`, `-o, --out FILE`, `--wait sequenced|signed`, `--old CHECKPOINT …`. */
export function optionUsage({ name, short, type, value, many }: OptionSpec): string {
  const names = short === undefined ? `--${name}` : `-${short}, --${name}`;
  if (type === "flag") return names;
  const shape =
    value ??
    (typeof type === "string"
      ? { string: "TEXT", count: "N", duration: "TIME", size: "SIZE" }[type]
      : type.join("|"));
  return `${names} ${shape}${many === true ? " …" : ""}`;
}

export const describeOption = (option: OptionSpec): string =>
  option.default === undefined
    ? option.description
    : `${option.description} (default ${option.default})`;

/** Formats a command with its arguments and required options, such as `log proof [entry]`. */
export const commandUsage = (spec: CommandSpec): string =>
  [
    spec.name,
    ...spec.args.map(argUsage),
    ...spec.options.filter(({ isRequired }) => isRequired).map(optionUsage),
  ].join(" ");
