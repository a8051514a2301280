/**
 * One command as `save` writes it. A long `run` is saved with `show=none`, which changes nothing but
 * its output, so that the file stays small enough to read and to load.
 */
import { isBreakLine, printCalls, type Stanza, type VerbCall } from "../grammar/grammar.ts";

const RUN_LINES_MAX = 2_000;

/** Builds the saved stanza of one command. A silenced `run` keeps its breakpoint lines and `errors`. */
export function savedStanza(
  call: VerbCall,
  answer: readonly string[],
  errors: readonly string[],
): Stanza {
  if (!["run", "continue"].includes(call[0]?.value ?? "") || answer.length <= RUN_LINES_MAX) {
    const line = { kind: "verbs", text: printCalls([call]), calls: [call] } as const;
    return { lineNumber: 0, lines: [line], answer };
  }
  const quiet = [...call.filter(({ key }) => key !== "show"), { key: "show", value: "none" }];
  const kept = answer.filter((line) => isBreakLine(line) || errors.includes(line));
  return { ...savedStanza(quiet, [], []), answer: kept };
}
