/**
 * A refusal that knows what the user meant, and carries the corrected command lines. They are
 * printed below the error, ready to paste.
 */
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";

/** The words of a command line after `cairn`. */
export type CommandWords = readonly string[];

export class Refusal extends EngineError {
  /** Lines that the user may have meant. None destroys more than the typed line would. */
  readonly corrections: readonly CommandWords[];

  constructor(code: ErrorCode, message: string, corrections: readonly CommandWords[]) {
    super(code, message);
    this.corrections = corrections;
  }
}

/** A command line as a shell reads it. */
export const commandLineOf = (words: CommandWords): string =>
  ["cairn", ...words.map(shellQuote)].join(" ");
