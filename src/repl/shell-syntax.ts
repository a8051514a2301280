/**
 * Finds what a shell would act on in a line of the live prompt, which has no shell. Taken as text,
 * `<FILE` would become a key's value, and `~/saved` a directory named `~`.
 */
import { withoutComment } from "../engine/debugger/grammar/grammar.ts";

/** The escapes and quotes of the REPL's grammar. */
const QUOTED = /\\[ "'#;=\\]|'[^']*'|"(?:\\.|[^"\\])*"/g;
const EXPANSION = /\$(?:[A-Za-z_]\w*|[{(])|`/;
/** A redirection, a pipe or `&` at the start of a word, or a home directory. */
const OPERATOR = /(?<=^|\s)(?:[12]?>|[<|&])|(?<=[\s:=])~(?=\/|;?\s|$)/;
const INSIDE_A_WORD = /[<>|&]|;(?=\S)/;

/** A piece of shell syntax. `isCertain` is false inside a word, such as a URL, where it is more likely text. */
export type ShellSyntax = { readonly text: string; readonly isCertain: boolean };

export function shellSyntaxIn(typed: string): ShellSyntax | null {
  const code = typed.split("\n").map(withoutComment).join(" ");
  const unquoted = code.replace(QUOTED, ".");
  const expanded = code.replace(QUOTED, (part) => (part.startsWith('"') ? part : "."));
  const certain = OPERATOR.exec(unquoted) ?? EXPANSION.exec(expanded);
  const found = certain ?? INSIDE_A_WORD.exec(unquoted);
  return found && { text: found[0], isCertain: certain !== null };
}
