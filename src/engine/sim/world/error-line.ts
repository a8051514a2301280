/**
 * The line by which a simulated command says that it failed.
 */

import { errorCodeOf } from "../../base/errors.ts";
import type { AnyWorld } from "./any-world.ts";

/** An error as a scenario shows it. */
export const errorLine = (code: string, detail: string): string => `error[${code}]: ${detail}`;

/** Makes the present verb fail without throwing, and returns the line of its error. */
export const reportError = (
  { trace }: Pick<AnyWorld, "trace">,
  code: string,
  detail: string,
): string => errorLine(code, trace.report(errorCodeOf(code), detail));
