/**
 * `cairn man`: prints the manual page cairn(1) in roff, made from the command table.
 * The page has no date, so one build always prints the same bytes.
 */
import { commandUsage, describeOption, EXIT_STATUS, optionUsage, TAGLINE } from "./help.ts";
import { argUsage, type CommandSpec, command, commonOptions, type OptionSpec } from "./spec.ts";
import { buildInfo } from "./version.ts";

const DESCRIPTION =
  "Results go to stdout and everything else to stderr. Durations take a unit (500ms, 10s, 1h30m), " +
  "and so do sizes (64M, 10GiB, 10GB). An error prints a code, which `cairn explain CODE` describes.";

const ENVIRONMENT = [
  ["CAIRN_CLUSTER", "default for --cluster"],
  ["CAIRN_TOKEN", "the token for a cluster that is given by address"],
  ["CAIRN_CA", "PEM file of the authority that signed the nodes' TLS certificates"],
  ["CAIRN_CERT", "PEM file of the client certificate, for nodes that require one"],
  ["CAIRN_KEY", "PEM file of its key, unless that is in CAIRN_CERT"],
  ["CAIRN_PORTS", "port range for new local nodes, such as 20000-20099"],
  ["CAIRN_TRACE", "if set, errors include a stack trace"],
  ["NO_COLOR", "turns colour off"],
  [
    "XDG_STATE_HOME",
    "where logins, REPL history, the list of running clusters and the disks of copied directories are kept",
  ],
  ["BUN_TMPDIR", "where the LMDB addon is unpacked; must not be mounted noexec"],
] as const;

export function manPage(specs: readonly CommandSpec[]): string {
  return [
    `.TH CAIRN 1 "" "cairn ${buildInfo.version}" "User Commands"`,
    ".nh",
    ".ad l",
    ".SH NAME",
    `cairn \\- ${TAGLINE}`,
    ".SH SYNOPSIS",
    "\\fBcairn\\fR \\fIcommand\\fR [\\fIoptions\\fR]",
    ".SH DESCRIPTION",
    escaped(DESCRIPTION),
    ".SH OPTIONS",
    ...commonOptions.flatMap(optionItem),
    ".SH COMMANDS",
    ...specs.filter((spec) => spec.hidden !== true).flatMap(commandSection),
    '.SH "EXIT STATUS"',
    ...EXIT_STATUS.flatMap(([status, description]) => item(String(status), description)),
    ".SH ENVIRONMENT",
    ...ENVIRONMENT.flatMap(([name, description]) => item(name, description)),
    "",
  ].join("\n");
}

function commandSection(spec: CommandSpec): string[] {
  return [
    `.SS "cairn ${escaped(commandUsage(spec))}"`,
    escaped(`${spec.summary}.`),
    ...(spec.details === undefined ? [] : [".PP", escaped(spec.details)]),
    ...spec.args.flatMap((arg) => item(argUsage(arg), arg.description)),
    ...spec.options.flatMap(optionItem),
    ...spec.examples.flatMap((example) => [".PP", escaped(`$ ${example}`)]),
  ];
}

const item = (term: string, text: string): string[] => [
  ".TP",
  `\\fB${escaped(term)}\\fR`,
  escaped(text),
];

const optionItem = (option: OptionSpec): string[] =>
  item(optionUsage(option), describeOption(option));

const ESCAPES: Readonly<Record<string, string>> = {
  "\\": "\\e",
  "-": "\\-",
  "'": "\\(aq",
  '"': "\\(dq",
  "`": "\\(ga",
};

/** Escapes text as ASCII roff, where a line that starts with a dot would be a formatting request. */
const escaped = (text: string): string =>
  text
    .replace(/[\\\-'"`]|[^\n -~]/gu, (char) => ESCAPES[char] ?? unicodeEscape(char))
    .replace(/^\./gm, "\\&.");

const unicodeEscape = (char: string): string =>
  `\\[u${(char.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}]`;

/** Builds `cairn man`. The list of commands is passed as a function, because it includes this command. */
export const manCommand = (specs: () => readonly CommandSpec[]): CommandSpec =>
  command({
    name: "man",
    summary: "Print the manual page, in roff",
    args: [],
    options: [],
    errors: [],
    examples: ["cairn man | man -l -", "cairn man > /usr/local/share/man/man1/cairn.1"],
    async run(ctx) {
      const page = manPage(specs());
      await ctx.answer({ page }, page);
    },
  });
