/**
 * The evaluator of policies: what a list of statements says of one action of one request. The
 * statements may be those of a bucket's policy, of a user's policies, or of an inline policy.
 */
import { findVersion } from "../../metadata/objects.ts";
import type { Bucket, NameValues } from "../../metadata/schema.ts";
import {
  type Action,
  denyingActions,
  isObjectAction,
  versionedAction,
} from "../../policy/actions.ts";
import type { Condition } from "../../policy/conditions.ts";
import type { Right } from "../../policy/keys.ts";
import type { Policy, Statement } from "../../policy/statement.ts";
import type { S3Call } from "../call.ts";
import {
  conditionValues,
  isAboutGroups,
  isWriteCondition,
  type PolicyContext,
  variesByObject,
} from "./context.ts";
import { isUnknown, type Supposition } from "./supposition.ts";

export type Effect = "allow" | "deny" | null;

export type AccessCheck = {
  readonly action: Action;
  /** The object's key, or the prefix of a listing. */
  readonly key?: string | undefined;
  /** The delimiter of a listing that is not the request itself. */
  readonly delimiter?: string;
  readonly versionId?: string | null | undefined;
  readonly etag?: string | undefined;
  /** The right that a grant needs, if it is not the action's usual one. */
  readonly right?: Right | null;
  /** True if the values to write are in the still unread body. The operation checks again after reading it. */
  readonly isBodyUnread?: boolean;
  /** The name by which policies and grants judge the object, if that is not its key. */
  readonly judgedAs?: string;
  /** Present if no such request was sent, and only a part of it is known. */
  readonly supposed?: Supposition;
};

export class PolicyJudge {
  private readonly call: S3Call;
  private readonly name: string;
  private readonly bucket: Bucket | null;
  private readonly headers: S3Call["headers"];
  /** Caches, by action and prefix, the conditions that are the same for every object of the request. */
  private readonly settled = new Map<string, Map<Condition, boolean>>();

  /** `name` is the bucket's, or empty for an action that concerns no bucket. */
  constructor(call: S3Call, name: string, bucket: Bucket | null, headers = call.headers) {
    this.call = call;
    this.name = name;
    this.bucket = bucket;
    this.headers = headers;
  }

  effectOf(ask: AccessCheck, policy: Policy): Effect {
    const statement = this.statementFor(ask, policy);
    return statement === null ? null : statement.isAllow ? "allow" : "deny";
  }

  /** The statement that decides: the first Deny that applies, or else the first Allow. */
  statementFor(ask: AccessCheck, policy: Policy): Statement | null {
    if (policy.length === 0) return null;
    const { action, versionId = null, supposed } = ask;
    const key = ask.judgedAs ?? ask.key;
    const resource = isObjectAction(action) ? `${this.name}/${key}` : this.name;
    const allowing = [versionId === null ? action : versionedAction(action)];
    const denying = denyingActions(action, versionId !== null);
    const context = this.contextOf(ask);
    // The parts of an upload do not repeat its headers, which were checked when it began.
    const isPart = action === "PutObject" && this.call.query.has("uploadId");
    const isWriteUnknown = isPart || ask.isBodyUnread === true;
    const applies = ({ isAllow, actions, covers, conditions }: Statement): boolean =>
      (isAllow ? allowing : denying).some((each) => actions.has(each)) &&
      covers(resource) &&
      conditions.every((each) => {
        if (isWriteUnknown && isWriteCondition(each.key)) return isAllow;
        if (supposed && isUnknown(each, ask, this.call.caller.key !== null))
          return isAllow === supposed.isBestCase;
        return this.holdsInStatement(each, context, isAllow);
      });
    const found = policy.filter(applies);
    return found.find(({ isAllow }) => !isAllow) ?? found[0] ?? null;
  }

  contextOf({ action, key, delimiter, versionId = null, etag }: AccessCheck): PolicyContext {
    const { call, headers, bucket } = this;
    let tags: NameValues | null = isObjectAction(action) ? null : [];
    const existingTags = (): NameValues => {
      tags ??= call.peek(
        (rows) => (bucket && findVersion(rows, bucket, key ?? "", versionId))?.version.tags ?? [],
      );
      return tags;
    };
    const prefix = isObjectAction(action) ? undefined : key;
    return {
      call,
      headers,
      action,
      prefix,
      delimiter,
      versionId: versionId ?? undefined,
      etag,
      existingTags,
    };
  }

  /**
   * A condition on groups is tested with and without the disabled ones, and one on the address with each of a
   * forwarded request's. The strictest result counts.
   */
  private holdsInStatement(
    condition: Condition,
    context: PolicyContext,
    isAllow: boolean,
  ): boolean {
    const holds = this.holds(condition, context);
    const others = this.otherValuesFor(condition);
    const holdsFor = (values: readonly string[]): boolean => condition.holds(values);
    return isAllow ? holds && others.every(holdsFor) : holds || others.some(holdsFor);
  }

  private otherValuesFor(condition: Condition): (readonly string[])[] {
    const { caller, request } = this.call;
    if (condition.key === "aws:sourceip")
      return request.claimedAddresses?.map((each) => [each]) ?? [];
    const allGroups = caller.key?.identity?.user.allGroups;
    return allGroups !== undefined && isAboutGroups(condition) ? [allGroups] : [];
  }

  holds(condition: Condition, context: PolicyContext): boolean {
    const evaluate = (): boolean => condition.holds(conditionValues(condition, context));
    if (variesByObject(condition.key)) return evaluate();
    const { action, prefix } = context;
    const id = prefix === undefined ? action : `${action} ${prefix}`;
    const known = this.settled.get(id) ?? new Map<Condition, boolean>();
    if (!known.has(condition)) this.settled.set(id, known.set(condition, evaluate()));
    return known.get(condition) === true;
  }
}
