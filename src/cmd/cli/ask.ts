/**
 * Asking a person before something that cannot be taken back. The plan and the question go to stderr, so stdout stays
 * the answer; where stdin or stderr is no terminal nothing is asked, and the error names the flag that answers.
 */
import { EngineError } from "../../engine/base/errors.ts";

/** The exit status that the answer stands for: 0 to go on, 1 for no, 130 for Ctrl-C, which a terminal that asks sends as a key. */
export async function confirmPlan(plan: string, yes: boolean): Promise<number> {
  if (plan !== "") process.stderr.write(`${plan}\n`);
  if (yes) return 0;
  if (!process.stdin.isTTY || !process.stderr.isTTY)
    throw new EngineError(
      "NEEDS_ANSWER",
      "nobody can be asked here: look at the plan above, then pass --yes",
    );
  const { confirm, isCancel } = await import("@clack/prompts");
  const answer = await confirm({ message: "Go on?", initialValue: false, output: process.stderr });
  return isCancel(answer) ? 130 : answer ? 0 : 1;
}
