/**
 * Confirmation before an irreversible action. The plan and the prompt go to stderr, so stdout holds
 * only the result. If stdin or stderr is not a terminal there is no prompt, and the error names the
 * option that confirms.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { escapeText } from "../../engine/base/text.ts";

/** Prints the plan and asks to continue. Returns an exit status: 0 for yes, 1 for no, and 130 for Ctrl-C. */
export async function confirmPlan(plan: string, yes: boolean): Promise<number> {
  if (plan !== "") process.stderr.write(`${escapeText(plan)}\n`);
  if (yes) return 0;
  if (!process.stdin.isTTY || !process.stderr.isTTY)
    throw new EngineError(
      "NEEDS_ANSWER",
      "cannot prompt: stdin or stderr is not a terminal; review the plan above, then pass --yes",
    );
  const { confirm, isCancel } = await import("@clack/prompts");
  // The prompt library wraps text at `columns`, which is 0 if the terminal does not report its width.
  process.stderr.columns ||= 80;
  const answer = await confirm({
    message: "Continue?",
    initialValue: false,
    output: process.stderr,
  });
  return isCancel(answer) ? 130 : answer ? 0 : 1;
}
