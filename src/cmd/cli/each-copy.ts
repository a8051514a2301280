/**
 * Runs a check on several copies of one thing, so that a damaged copy does not hide the state of
 * the others. A single copy fails with its own error. With several, each failure becomes an output
 * row, and the command fails with the first one's code.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { AnyContext } from "./spec.ts";

export async function checkEachCopy<Copy>(
  ctx: Pick<AnyContext, "answer">,
  copies: readonly Copy[],
  check: (copy: Copy) => Promise<void>,
): Promise<void> {
  const failures: EngineError[] = [];
  for (const copy of copies) {
    try {
      await check(copy);
    } catch (error) {
      if (!(error instanceof EngineError) || copies.length === 1) throw error;
      failures.push(error);
      const { code, message } = error;
      await ctx.answer({ ok: false, error: { code, message } }, `error[${code}]: ${message}`);
    }
  }
  const [first] = failures;
  if (first !== undefined)
    throw new EngineError(
      first.code,
      `${failures.length} of ${copies.length} copies failed, the first: ${first.message}`,
      { cause: first },
    );
}
