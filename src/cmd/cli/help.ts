/**
 * Help for the whole program, for a group such as `merge`, and for one command, made from the
 * command table. It ignores the terminal's width, so it prints the same bytes everywhere.
 */
import { errorTable, isErrorCode } from "../../engine/base/errors.ts";
import { commandsInGroup, matchCommand, unknownCommandError } from "./names.ts";
import { argUsage } from "./parse.ts";
import { type CommandSpec, commonOptions, commonOptionsOf, type OptionSpec } from "./spec.ts";
import { formatTable } from "./table.ts";

export const TAGLINE = "a small, verifiable storage cluster in one binary";
const COLUMNS_MAX = 100;
const OPTIONS_TOPIC = "options";
const EXIT_TOPIC = "exit-status";

/** The top-level help, by each command's first word. A word that is not listed appears under "Other". */
const SECTIONS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  "Run and use a cluster": {
    demo: "See a cluster lose a node, recover and verify itself",
    up: "Run a cluster on this machine",
    server: "Run one node in the place of MinIO",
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
    rehearse: "Try a repair in a simulation of the cluster first",
    scrub: "Read every stored copy, and repair what is damaged",
    backup: "Back up and restore the whole cluster",
    config: "Read a node's settings",
    secret: "Replace the cluster secret",
    merge: "The log's merge, step by step",
    debug: "Look inside, simulate and measure",
  },
  "Learn and look up": {
    tour: "Guided tours of the protocols: start here",
    repl: "Step a simulated cluster by hand",
    explain: "Explain an error code",
    completion: "Print the completion script for bash, zsh or fish",
    man: "Print the manual page",
    version: "Print the version",
  },
};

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
  ["130, 143", "ended by SIGINT, SIGTERM"],
] as const;

/** Renders the help for `topic`: a group, a command, `options`, `exit-status`, or "" for the whole program. */
export function helpText(topic: string, specs: readonly CommandSpec[]): string {
  const shown = specs.filter((spec) => spec.hidden !== true);
  if (topic === "") return programHelp(shown);
  if (topic === OPTIONS_TOPIC) return `Options of every command:\n${optionList(commonOptions)}`;
  if (topic === EXIT_TOPIC) return `Exit status:\n${formatTable(EXIT_STATUS, { indent: "  " })}`;
  const words = topic.split(" ");
  const named = matchCommand(words, specs);
  const spec = named?.wordCount === words.length ? named.spec : undefined;
  const group = commandsInGroup(words, shown).filter(
    ({ name }) => name.startsWith(`${topic} `) || name.startsWith(`debug ${topic} `),
  );
  if (spec !== undefined && (spec.name === topic || group.length === 0))
    return commandHelp(spec) + (group.length > 0 ? `\n\nSubcommands:\n${commandList(group)}` : "");
  if (group.length > 0)
    return `Usage: cairn ${topic} COMMAND [options]\n\nCommands:\n${commandList(group)}\n\nMore: cairn help ${topic} COMMAND`;
  throw unknownCommandError(words, shown);
}

/** The top-level help. It has one line for each group of commands, so that it fits on a screen. */
function programHelp(specs: readonly CommandSpec[]): string {
  const groups = Map.groupBy(specs, ({ name }) => name.replace(/ .*/, ""));
  const placed = Object.values(SECTIONS).flatMap((section) => Object.keys(section));
  const unplaced = [...groups.keys()].filter((name) => !placed.includes(name));
  const sections = Object.entries({
    ...SECTIONS,
    Other: Object.fromEntries(unplaced.map((name) => [name, `${name} commands`])),
  });
  const width = Math.max(...[...groups.keys()].map((name) => name.length));
  const lines = sections.flatMap(([title, section]) => {
    const rows = Object.entries(section).flatMap(([name, about]) => {
      const members = groups.get(name);
      return members === undefined ? [] : [groupLine(`  ${name.padEnd(width)}  ${about}`, members)];
    });
    return rows.length === 0 ? [] : [`${title}:`, ...rows];
  });
  return [
    `cairn: ${TAGLINE}`,
    lines.join("\n"),
    `Usage: cairn COMMAND [options]. More: cairn help COMMAND, cairn help ${OPTIONS_TOPIC}, cairn help ${EXIT_TOPIC}`,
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
  const codes = spec.errors
    .filter(isErrorCode)
    .map((code) => [code, `exit ${errorTable[code].exit}`, errorTable[code].description]);
  const parts = [
    `${spec.summary}.`,
    spec.details ?? null,
    usage,
    args.length === 0 ? null : `Arguments:\n${formatTable(args, { indent: "  " })}`,
    spec.options.length === 0 ? null : `Options:\n${optionList(spec.options)}`,
    `Options of every command:\n${optionList(commonOptionsOf(spec))}`,
    codes.length === 0 ? null : `Errors:\n${formatTable(codes, { indent: "  " })}`,
    spec.examples.length === 0
      ? null
      : `Examples:\n${spec.examples.map((line) => `  ${line}`).join("\n")}`,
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

/** Formats a command with its arguments, such as `log proof [entry]`. */
export const commandUsage = (spec: CommandSpec): string =>
  [spec.name, ...spec.args.map(argUsage)].join(" ");
