/**
 * CommandSpec describes a command as data. Help, completion, the command reference and argument
 * validation are generated from it. `command` derives the types that `run` sees from the declared
 * options and arguments. A spec file does nothing at import time, and imports engine modules that
 * load the store inside `run`.
 */
import type { ErrorCode } from "../../engine/base/errors.ts";

export type OptionType = "string" | "count" | "duration" | "size" | "flag" | readonly string[];

export type OptionSpec = {
  /** The option's name without leading dashes, such as `no-merge`. */
  readonly name: string;
  /** The names that other tools have for this option. One letter is a short form. The help leaves them out. */
  readonly spellings?: readonly string[];
  /** The one-letter form, such as `o` for `-o`. */
  readonly short?: string;
  /**
   * The value's type, or a list of the allowed words. Durations are parsed to milliseconds, sizes
   * to bytes.
   */
  readonly type: OptionType;
  /** The value's name in help: `DIR`. */
  readonly value?: string;
  /** The default value, as a user would type it. */
  readonly default?: string;
  /** The option falls back to an environment variable, such as CAIRN_SECRET_FILE for `secret-file`. */
  readonly hasVariable?: true;
  /** A line without this option is refused. */
  readonly isRequired?: true;
  /** The option may be given several times. */
  readonly many?: true;
  /** Allows 0 for this duration option. A timeout of 0 is otherwise rejected. */
  readonly mayBeZero?: true;
  /** Lifts the maximum for this duration option, which is an age and sets no timer. */
  readonly isAge?: true;
  readonly description: string;
};

export type ArgSpec = {
  readonly name: string;
  readonly optional?: true;
  readonly many?: true;
  /** The words are a program of the user's and its arguments, which belong behind `--`. */
  readonly isProgram?: true;
  readonly description: string;
};

/** Formats an argument in cac's notation: `<file>`, `[file]` or `[...files]`. */
export function argUsage({ name, optional, many }: ArgSpec): string {
  const inner = many === true ? `...${name}` : name;
  return optional === true ? `[${inner}]` : `<${inner}>`;
}

type Value<Form extends OptionType> = Form extends "flag"
  ? boolean
  : Form extends "count" | "duration" | "size"
    ? number
    : Form extends readonly (infer Word)[]
      ? Word
      : string;
type OptionValue<O extends OptionSpec> = O extends { many: true }
  ? readonly Value<O["type"]>[]
  : O["type"] extends "flag"
    ? boolean
    : O extends { default: string } | { isRequired: true }
      ? Value<O["type"]>
      : Value<O["type"]> | undefined;
type ArgValue<A extends ArgSpec> = A extends { many: true }
  ? readonly string[]
  : A extends { optional: true }
    ? string | undefined
    : string;

/** An option on the command line, under its main name. */
export type GivenOption = { readonly name: string; readonly value: string | number | boolean };

export type Context<O extends readonly OptionSpec[] = [], A extends readonly ArgSpec[] = []> = {
  readonly options: { readonly [Each in O[number] as Each["name"]]: OptionValue<Each> };
  readonly args: { readonly [Each in A[number] as Each["name"]]: ArgValue<Each> };
  /** The words after `cairn`, with the command's name first, from which a `Refusal` makes its corrections. */
  readonly words: readonly string[];
  /** The typed options in their order, without defaults and variables. */
  readonly given: readonly GivenOption[];
  /** Whether --json was given. */
  readonly json: boolean;
  readonly cluster: string | undefined;
  readonly timeoutMs: number;
  readonly yes: boolean;
  /**
   * Aborted by SIGINT or SIGTERM. A command that reads it must end soon after an abort; one that
   * never reads it is ended at once.
   */
  readonly signal: AbortSignal;
  /**
   * Prints the result to stdout: with --json one object per line (one per row of a list), otherwise
   * the text.
   */
  answer(value: object, text: string): Promise<void>;
  /** Prints exactly these bytes to stdout. */
  answerBytes(value: Uint8Array): Promise<void>;
  /** Prints anything other than the result to stderr. */
  logLine(text: string): void;
  /**
   * Shows the plan and asks for confirmation, unless --yes was given. Throws NEEDS_ANSWER if it
   * cannot prompt. Returns false, and sets the exit status, if the user declines.
   */
  confirm(plan: string): Promise<boolean>;
  /** Sets the exit status of a command that ends without throwing. */
  exitWith(status: number): void;
};

/** Copies a context with changes. A spread would read `signal`, after which a signal no longer ends the command. */
export const contextWith = <C extends object, Changes extends object>(
  ctx: C,
  changes: Changes,
): Omit<C, keyof Changes> & Changes =>
  Object.create(Object.prototype, {
    ...Object.getOwnPropertyDescriptors(ctx),
    ...Object.getOwnPropertyDescriptors(changes),
  });

export type OptionValues = Readonly<
  Record<string, string | number | boolean | undefined | readonly (string | number)[]>
>;
export type ArgValues = Readonly<Record<string, string | undefined | readonly string[]>>;
/** A context whose options and arguments are only known by name. */
export type AnyContext = Omit<Context, "options" | "args"> & {
  readonly options: OptionValues;
  readonly args: ArgValues;
};

type Common = {
  /** The command's name as it is typed, such as `merge fetch`. */
  readonly name: string;
  /** Other names that work, such as those of other tools. The help leaves them out. */
  readonly spellings?: readonly string[];
  readonly summary: string;
  /** Extra text for the command's own help, below the summary. */
  readonly details?: string;
  /** The command keeps running if stdout is closed, because it is a server or its exit status is the result. */
  readonly finishesUnread?: boolean;
  /** Its result has a secret, so a file that takes its stdout is closed to other users first. */
  readonly printsSecret?: true;
  /** Error codes that the command may end with, besides USAGE and FAILED. */
  readonly errors: readonly string[];
  /** Hints that replace those of the error table, where those would not help with this command. */
  readonly hints?: Readonly<Partial<Record<ErrorCode, string>>>;
  /** Complete command lines, shown in the help and the manual page. */
  readonly examples: readonly string[];
  /** Hidden from help and completion, because it is meant for programs or another has replaced it. */
  readonly hidden?: true;
  /** What a command whose output a shell evaluates prints when it fails, since `eval` ignores its exit status. */
  failingScript?(cluster: string | undefined): Promise<string>;
  /** Whether this line changes nothing, for a command whose name does not tell. */
  onlyReads?(line: Pick<AnyContext, "args" | "options">): boolean;
};
export type CommandSpec = Common & {
  readonly options: readonly OptionSpec[];
  readonly args: readonly ArgSpec[];
  run(ctx: AnyContext): Promise<void>;
};

export function command<const O extends readonly OptionSpec[], const A extends readonly ArgSpec[]>(
  spec: Common & { readonly options: O; readonly args: A; run(ctx: Context<O, A>): Promise<void> },
): CommandSpec {
  // The only cast from untyped values to the declared types. parse.ts built every value from these
  // same declarations.
  return { ...spec, run: (ctx) => spec.run(ctx as Context<O, A>) };
}

/** The options that every command accepts. */
export const commonOptions: readonly OptionSpec[] = [
  {
    name: "json",
    type: "flag",
    description: "print results and errors as JSON, one object per line",
  },
  {
    name: "cluster",
    type: "string",
    value: "NAME|DIR|URL,…",
    description:
      "a login, or a cluster's files or addresses (default: CAIRN_CLUSTER, a running `up`, the current login, this machine's node)",
  },
  {
    name: "timeout",
    type: "duration",
    value: "TIME",
    default: "10s",
    description: "give up after this long",
  },
  { name: "yes", type: "flag", description: "do not ask for confirmation" },
  { name: "help", short: "h", type: "flag", description: "show this help" },
];

/** The common options of one command, without those that it overrides. */
export const commonOptionsOf = ({ options }: Pick<CommandSpec, "options">): readonly OptionSpec[] =>
  commonOptions.filter(({ name }) => !options.some((own) => own.name === name));

/** All options of one command: its own, and then the common ones. */
export const declaredOptionsOf = (spec: Pick<CommandSpec, "options">): readonly OptionSpec[] => [
  ...spec.options,
  ...commonOptionsOf(spec),
];
