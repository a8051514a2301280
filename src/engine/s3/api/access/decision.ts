/**
 * What the evaluator decides and by which rule, as data, and the words for that rule. They are for
 * operators and for `s3 access`. A refused client is told none of it.
 */
import type { AccountAction, Action } from "../../policy/actions.ts";
import { type Grant, grantText } from "../../policy/keys.ts";
import type { Statement } from "../../policy/statement.ts";
import { S3Error } from "../../protocol/errors.ts";
import { statementText } from "../buckets/rule-words.ts";

const GROUNDS = {
  "root key": "the rights of the root key",
  "inline policy": "its inline policy",
  "bucket ACL": "the bucket's ACL",
  "object ACL": "the object's ACL",
  "public bucket": "the bucket's setting --public-read",
} as const;

/** Whether an action is allowed, and what decides. `by` is null if nothing allows it. */
export type Decision = {
  readonly isAllowed: boolean;
  readonly by: Statement | Grant | keyof typeof GROUNDS | null;
  /** Whether the read is allowed but its object is missing, so that the right to list has decided. */
  readonly isOfMissingObject?: true;
};

export const NOTHING_ALLOWS: Decision = { isAllowed: false, by: null };
export const OUTSIDE_INLINE: Decision = { isAllowed: false, by: "inline policy" };

/** An action that the evaluator has refused. */
export type RefusedAction = {
  readonly action: Action | AccountAction | "ForceDeleteBucket";
  /** `BUCKET` or `BUCKET/KEY`. */
  readonly resource: string;
  readonly decision: Decision;
};

/** The AccessDenied of the evaluator. Its response is that of any other. */
export class DeniedByRule extends S3Error {
  readonly refused: RefusedAction | null;

  /** Make it right after the evaluator has refused, since the call remembers only the last refusal. */
  constructor(call: { readonly lastRefused: RefusedAction | null }, message?: string) {
    super("AccessDenied", message);
    this.refused = call.lastRefused;
  }
}

const statementRules = new WeakMap<Statement, string>();

/** Names what decides. The text is empty if nothing allows the action. */
export function ruleOf({ by }: Decision): string {
  if (by === null) return "";
  if (typeof by === "string") return GROUNDS[by];
  if ("rights" in by) return `its grant ${grantText(by)}`;
  return statementRules.getOrInsertComputed(by, ({ policyName, principals, source }) => {
    const unnamed = principals.length > 0 ? "the bucket's policy" : GROUNDS["inline policy"];
    return `${policyName === undefined ? unnamed : `the policy ${policyName}`} (${statementText(source)})`;
  });
}
