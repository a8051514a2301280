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

/** A command line as a shell reads it. */
export const commandLineOf = (words: CommandWords): string =>
  ["cairn", ...words.map(shellQuote)].join(" ");
