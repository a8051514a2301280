/**
 * Lets a world take the program's commands as they are typed in a shell: turns their words and
 * options into calls of its verbs, by `command-table.ts`. Runs nothing.
 */

import { EngineError } from "../../base/errors.ts";
import { decodeText } from "../../base/text.ts";
import { sameWordsFor } from "../../base/usual-words.ts";
import { certificatesOf } from "../../log/format/pem.ts";
import {
  COMMANDS,
  type CommandMapping,
  type GivenOptions,
  IGNORED_OPTIONS,
} from "./command-table.ts";
import { parseCalls, printCalls, type VerbCall, type Word } from "./grammar.ts";
import type { VerbInfo } from "./verb-info.ts";

export const LIVE_HINT = "a shell or `cairn repl --live` runs it on a real cluster";

const LF = 0x0a;
const CR = 0x0d;

const bare = (value: string): Word => ({ key: null, value });
const textOf = ({ key, value }: Word): string => (key === null ? value : `${key}=${value}`);

export const startsWithName = (call: VerbCall, name: string): boolean =>
  name.startsWith(call[0]?.value ?? "") &&
  name.split(" ").every((word, at) => call[at]?.key === null && call[at].value === word);

/** The verbs with the longest name that the call begins with. */
export function longestVerbs(call: VerbCall, verbs: readonly VerbInfo[]): VerbInfo[] {
  const named = verbs.filter(({ name }) => startsWithName(call, name));
  const longest = Math.max(...named.map(({ name }) => name.length));
  return named.filter(({ name }) => name.length === longest);
}

/** Strips the `cairn` and `debug` that a shell needs, and turns a request for help into `help`. */
export function stripProgramName(typed: VerbCall): VerbCall {
  let call = typed;
  for (const word of ["cairn", "debug"])
    if (startsWithName(call, word) && call[1]?.key === null) call = call.slice(1);
  const isHelp = (word: Word): boolean => textOf(word) === "--help";
  return isHelp(call.at(-1) ?? bare("")) ? [bare("help"), ...call.slice(0, -1)] : call;
}

/** The command mappings that a world with these verbs can run, each with its verb. */
function rowsFor(
  verbs: readonly VerbInfo[],
  among: readonly CommandMapping[] = COMMANDS,
): { row: CommandMapping; verb: VerbInfo }[] {
  const own = verbs.filter(({ standsFor }) => standsFor === undefined);
  // A world's own verb with a command's name overrides that command's mappings to other verbs.
  const isReplaced = ({ name, leavesOut }: CommandMapping): boolean =>
    own.some((verb) => verb.name === name) &&
    (leavesOut !== undefined ||
      !COMMANDS.some((row) => row.name === name && row.verb === undefined));
  return among.flatMap((row) => {
    const verb = own.find(
      ({ name, service }) =>
        name === (row.verb ?? row.name) && service === (row.service ?? service),
    );
    return verb === undefined || isReplaced(row) ? [] : [{ row: withOptionsOf(row, own), verb }];
  });
}

/** Removes a command's options whose `key=` this world's verb does not accept. */
function withOptionsOf(row: CommandMapping, verbs: readonly VerbInfo[]): CommandMapping {
  if (row.options === undefined) return row;
  const usages = verbs.flatMap(({ name, usages }) =>
    name === (row.verb ?? row.name) ? usages : [],
  );
  const isKnown = ([, template]: [string, string]): boolean => {
    const key = /^[\w-]+=/.exec(template)?.[0];
    return key === undefined || usages.some((form) => form.includes(key));
  };
  return { ...row, options: Object.fromEntries(Object.entries(row.options).filter(isKnown)) };
}

function formOf({ args, options = {} }: CommandMapping): string {
  return [args ?? [], Object.keys(options).map((option) => `[${option}]`)].flat().join(" ");
}

/** The verbs as help and completion show them: with the commands that they serve, and their options. */
export function withCommands(verbs: readonly VerbInfo[]): VerbInfo[] {
  const rows = rowsFor(verbs);
  const commands = rows
    .filter(({ row, verb }) => row.name !== verb.name)
    .map(({ row, verb }): VerbInfo => {
      const canStart = verb.usages.some((form) => form.includes("[start")) && row.name !== "scrub";
      return {
        ...verb,
        name: row.name,
        standsFor: verb.name,
        usages: [`${formOf(row)}${canStart ? " [start]" : ""}`.trim()],
        example: `${row.name} ${row.example ?? ""}`.trim(),
        summary: `${row.summary ?? verb.summary}${row.leavesOut ? `, without ${row.leavesOut}` : ""}`,
      };
    });
  const own = verbs.map((verb) => {
    const { row } = rows.find((each) => each.verb === verb && each.row.name === verb.name) ?? {};
    const isShown = row?.options === undefined || verb.usages.some((form) => form.includes("--"));
    return isShown ? verb : { ...verb, usages: [...verb.usages, formOf(row)] };
  });
  return [...commands, ...own];
}

/** The name for which the call's first words are the usual ones, such as `kv list` for `kv ls`. */
function usualNameOf(call: VerbCall, names: readonly string[]): string | undefined {
  let paths = [""];
  for (const { key, value } of call.slice(0, 3)) {
    if (key !== null) break;
    const meanings = [value, ...sameWordsFor(value)];
    paths = paths.flatMap((path) => meanings.map((word) => `${path} ${word}`.trim()));
    const found = paths.find((path) => names.includes(path));
    if (found !== undefined) return found;
  }
  return undefined;
}

/** The mappings of the longest command name that the call begins with, and the words after that name. */
function match(
  call: VerbCall,
  verbs: readonly VerbInfo[],
): { rows: CommandMapping[]; rest: VerbCall } {
  const namesOf = ({ name, spellings = [] }: CommandMapping): string[] => [name, ...spellings];
  // Other tools' words count only if the call names no verb or command in Cairn's own.
  const isOwn = [...verbs.map(({ name }) => name), ...COMMANDS.flatMap(namesOf)].some((name) =>
    startsWithName(call, name),
  );
  const usual = isOwn ? undefined : usualNameOf(call, COMMANDS.flatMap(namesOf));
  const typedNames = (row: CommandMapping): string[] =>
    namesOf(row).filter((each) => each === usual || startsWithName(call, each));
  const named = COMMANDS.filter((row) => typedNames(row).length > 0);
  const found = rowsFor(verbs, named).flatMap(({ row }) =>
    typedNames(row).map((name) => ({ row, length: name.split(" ").length })),
  );
  const longest = Math.max(0, ...found.map(({ length }) => length));
  return {
    rows: found.filter(({ length }) => length === longest).map(({ row }) => row),
    rest: call.slice(longest),
  };
}

type Parsed = {
  /** The arguments other than options and `start`, in order. */
  readonly words: VerbCall;
  readonly args: readonly string[];
  readonly given: GivenOptions;
  /** The command's options, translated into the verb's arguments. */
  readonly options: VerbCall;
  readonly isStarted: boolean;
};

const slotsOf = ({ args }: CommandMapping): string[] => args?.match(/\S+/g) ?? [];
const requiredCount = (row: CommandMapping): number =>
  slotsOf(row).filter((slot) => !slot.startsWith("[")).length;

/** Fills an option's value into a template from `CommandMapping.options`. */
const filled = (template: string, value: string): Word[] =>
  (template === "" ? [] : (parseCalls(`_ ${template}`)[0]?.slice(1) ?? [])).map((word) =>
    word.value === "$" ? { ...word, value } : word,
  );

function parse(row: CommandMapping, rest: VerbCall): Parsed {
  const known = Object.entries({ ...IGNORED_OPTIONS, ...row.options });
  const words: Word[] = [];
  const options: Word[] = [];
  const given = new Map<string, string>();
  const left = [...rest];
  for (let word = left.shift(); word !== undefined; word = left.shift()) {
    const [, name, inline] = /^(--[^=]*|-[or]$)(?:=(.*))?$/s.exec(textOf(word)) ?? [];
    // Only commands with arguments of their own are strict about short options.
    if (name === undefined || (!name.startsWith("--") && row.words === undefined)) words.push(word);
    else if (name === "--") words.push(...left.splice(0).map(textOf).map(bare));
    else {
      const [form, template] = known.find(([each]) => each.split(" ")[0] === name) ?? [];
      if (form === undefined || template === undefined) throw unknownOption(row, name);
      const takesValue = form !== name;
      const next = takesValue && inline === undefined ? left.shift() : undefined;
      const value = inline ?? (next && textOf(next));
      if (takesValue === (value === undefined))
        throw new EngineError(
          "PARSE",
          `${row.name}: ${name} ${takesValue ? "needs a" : "takes no"} value`,
        );
      given.set(name, value ?? "");
      options.push(...filled(template, value ?? ""));
    }
  }
  const plain = words.filter(({ key }) => key === null);
  const last = plain.at(-1);
  const isStarted = last?.value === "start" && plain.length > requiredCount(row);
  const args = plain.slice(0, isStarted ? -1 : undefined).map(({ value }) => value);
  return {
    words: words.filter((word) => !isStarted || word !== last),
    args,
    given,
    options,
    isStarted,
  };
}

function unknownOption({ name, options = {} }: CommandMapping, option: string): EngineError {
  const known = Object.keys(options).map((form) => form.replace(/ .*/, ""));
  return new EngineError(
    "PARSE",
    `${name}: a simulated world has no option ${option}${known.length === 0 ? "" : `, only ${known.join(", ")}`}; ${LIVE_HINT}`,
  );
}

function callsOf(
  row: CommandMapping,
  { words, args, given, options, isStarted }: Parsed,
): VerbCall[] {
  const isRest = row.args?.includes("…") === true;
  const isCounted =
    row.words !== undefined || (row.verb !== undefined && row.example !== undefined);
  if (
    isCounted &&
    (args.length < requiredCount(row) || (!isRest && args.length > slotsOf(row).length))
  )
    throw new EngineError(
      "PARSE",
      `${row.name}: expected \`${`${row.name} ${formOf(row)}`.trim()}\``,
    );
  const keyed = words.filter(({ key }) => key !== null);
  const stray = keyed.find(({ key }) => row.keys?.includes(key ?? "") === false);
  if (stray !== undefined)
    throw new EngineError(
      "PARSE",
      `${row.name}: unexpected ${textOf(stray)}; expected ${row.keys?.map((key) => `${key}=`).join(", ")}`,
    );
  // What the user gave by name, such as via=c, replaces the command's default.
  const arranged = row.words?.(args, given).flatMap((word): Word[] => {
    if (typeof word === "string") return [bare(word)];
    return keyed.some(({ key }) => key === word[0]) ? [] : [{ key: word[0], value: word[1] }];
  });
  const after = row.after?.(given) ?? "";
  return [
    [
      ...(row.verb ?? row.name).split(" ").map(bare),
      ...(arranged === undefined ? words : [...arranged, ...keyed]),
      ...options,
      ...(isStarted ? filled(row.start ?? "start", "") : []),
    ],
    ...(isStarted || after === "" ? [] : parseCalls(after)),
  ];
}

/** Translates a CLI command into calls of simulator verbs. Any other call is returned unchanged. */
export function expandCommand(call: VerbCall, verbs: readonly VerbInfo[]): readonly VerbCall[] {
  const { rows, rest } = match(call, verbs);
  const calls = rows.flatMap((row) => {
    // All mappings of one command share their options.
    const options = Object.assign({}, ...rows.map((each) => each.options));
    const parsed = parse({ ...row, options }, rest);
    return row.applies?.(parsed.args, parsed.isStarted) === false ? [] : callsOf(row, parsed);
  });
  return calls.length === 0 ? [call] : calls;
}

/**
 * Replaces the files that `s3 put` and `log add` name by their size or content, so that a replay needs
 * no files. `read` returns null if there is no such file.
 */
export function inlineFileArgs(
  call: VerbCall,
  verbs: readonly VerbInfo[],
  read: (path: string) => Uint8Array | null,
): VerbCall {
  const { rows, rest } = match(call, verbs);
  const [row] = rows;
  if (row?.name !== "s3 put" && row?.name !== "log add") return call;
  const { words, given } = parse(row, rest);
  const isFile = (word: Word): boolean => word.key === null && word.value !== "start";
  const files = words.filter(isFile).slice(0, row.name === "s3 put" ? 1 : undefined);
  const contents = files.flatMap(({ value }) => read(value) ?? []);
  if (contents.length === 0 || contents.length < files.length) return call;
  if (row.name === "s3 put")
    return call.map((word) => (word === files[0] ? bare(String(contents[0]?.length)) : word));
  const entries = contents.flatMap((content) => entriesOf(content, given));
  if (entries.length === 0) throw new EngineError("PARSE", `${printCalls([call])}: no entries`);
  const hex = { key: "hex", value: entries.map((entry) => entry.toHex()).join(",") };
  return [...call.filter((word) => !files.includes(word)), hex];
}

function entriesOf(content: Uint8Array, given: GivenOptions): Uint8Array[] {
  if (!given.has("--pem") && !given.has("--lines")) return [content];
  if (given.has("--pem")) return [...certificatesOf(decodeText(content))];
  const lines: Uint8Array[] = [];
  for (let at = 0; at < content.length;) {
    const found = content.indexOf(LF, at);
    const end = found < 0 ? content.length : found;
    lines.push(content.subarray(at, found > at && content[end - 1] === CR ? end - 1 : end));
    at = end + 1;
  }
  return lines;
}
