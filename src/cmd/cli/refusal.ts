/**
 * A refusal that knows what the user meant, and carries the corrected command lines. They are
 * printed below the error, ready to paste.
 */
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";
import type { CommandSpec } from "./spec.ts";

/** The words of a command line after `cairn`. */
export type CommandWords = readonly string[];

type RefusalDetails = {
  /** The line's command, or else its group, if the parser found one. Without a correction, its help is offered. */
  readonly spec?: CommandSpec | undefined;
  readonly group?: CommandWords;
  /** Corrections that need a shell: several commands, a redirection or another program. */
  readonly shellLines?: readonly string[];
};

export class Refusal extends EngineError {
  /** Lines that the user may have meant. None destroys more than the typed line would. */
  readonly corrections: readonly CommandWords[];
  readonly details: RefusalDetails;

  constructor(
    code: ErrorCode,
    message: string,
    corrections: readonly CommandWords[],
    details: RefusalDetails = {},
  ) {
    super(code, message);
    this.corrections = corrections;
    this.details = details;
  }
}

/** The options whose value may be or hold a secret, each with what a printed line shows instead. */
const WITHOUT_SECRET: ReadonlyMap<string, (value: string) => string> = new Map([
  // The token can also come from CAIRN_TOKEN, which a refusal of the printed line says.
  ["--cluster", (value: string) => value.replaceAll(/(https?:\/\/)[^/]*@/g, "$1")],
  // This word is too short for a secret, so the line is refused if it is pasted as it is.
  ["--secret-key", () => "SECRET"],
]);

export function withoutSecret(word: string, at: number, words: CommandWords): string {
  const [, option, value = word] = /^(--[a-z-]+)=(.*)$/s.exec(word) ?? [];
  const shown = WITHOUT_SECRET.get(option ?? words[at - 1] ?? "")?.(value) ?? value;
  return option === undefined ? shown : `${option}=${shown}`;
}

/** The options of `s3 user create` whose value is the next word. */
const USER_OPTION = /^(-o|--(policy|group|secret-key(-file)?|output|cluster|timeout))$/;

/** `s3 user create` takes a secret behind the name. */
function withoutSecretArgument(words: CommandWords): CommandWords {
  if (words.slice(0, 3).join(" ") !== "s3 user create") return words;
  const isArgument = (word: string, at: number): boolean =>
    words.slice(0, at).includes("--") ||
    !(at < 3 || word.startsWith("-") || USER_OPTION.test(words[at - 1] ?? ""));
  const nameAt = words.findIndex(isArgument);
  return words.map((word, at) => (at > nameAt && isArgument(word, at) ? "SECRET" : word));
}

/** A command line as a shell reads it. It lacks the secrets that were typed, since errors end up in logs and mails. */
export const commandLineOf = (words: CommandWords): string =>
  ["cairn", ...withoutSecretArgument(words).map(withoutSecret).map(shellQuote)].join(" ");
