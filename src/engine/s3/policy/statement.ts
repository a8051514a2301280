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
  /** The patterns of a key's own policy that `covers` matches, unless it has a `NotResource`. */
  readonly paths?: readonly string[];
  /** Whether a key's own policy lists versions only because it allows `s3:ListBucket`. */
  readonly impliesVersionList?: boolean;
  readonly conditions: readonly Condition[];
  /** The patterns of its `Resource` or `NotResource`. */
  readonly patterns: readonly string[];
  /** Its JSON as it was written. */
  readonly source: unknown;
  /** The named policy that has it. It is absent in a bucket's policy and in an inline one. */
  readonly policyName?: string | undefined;
};
export type Policy = readonly Statement[];

/** A token's claims by name. Only `groups` can have several values, and a local user has that too. */
export type Claims = Readonly<Record<string, readonly string[]>>;
/** The values of a policy's variables. */
export type PolicyUser = {
  readonly name: string;
  readonly claims: Claims;
  /** A local user's groups, with the disabled ones, which `claims` leaves out. */
  readonly allGroups?: readonly string[] | undefined;
};
