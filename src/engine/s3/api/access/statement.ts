/**
 * A statement of any kind of policy, as the evaluator sees it.
 */
import type { Condition } from "./conditions.ts";
import type { Matcher } from "./patterns.ts";

export type Statement = {
  readonly isAllow: boolean;
  /** Access keys, or `*` for everyone. Empty in a key's own policy. */
  readonly principals: readonly string[];
  readonly actions: ReadonlySet<string>;
  /** Matches the statement's resources against `BUCKET` or `BUCKET/KEY`. */
  readonly covers: Matcher;
  readonly conditions: readonly Condition[];
};
export type Policy = readonly Statement[];
