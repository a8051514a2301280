/**
 * A refusal that knows what the user meant, and carries the corrected command lines. They are
 * printed below the error, ready to paste.
 */
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";
import type { CommandSpec } from "./spec.ts";

/** The words of a command line after `cairn`. */
export type CommandWords = readonly string[];

/** What the parser has understood of a line: its command, or only its group. Without a correction, their help is offered. */
type RefusalSubject = { readonly spec?: CommandSpec | undefined; readonly group?: CommandWords };

export class Refusal extends EngineError {
  /** Lines that the user may have meant. None destroys more than the typed line would. */
  readonly corrections: readonly CommandWords[];
  readonly subject: RefusalSubject;

  constructor(
    code: ErrorCode,
    message: string,
    corrections: readonly CommandWords[],
    subject: RefusalSubject = {},
  ) {
    super(code, message);
    this.corrections = corrections;
    this.subject = subject;
  }
}

/** A command line as a shell reads it. */
export const commandLineOf = (words: CommandWords): string =>
  ["cairn", ...words.map(shellQuote)].join(" ");
