/**
 * What is left open about a request that nobody has sent, so that the evaluator can say who could send it.
 */
import { type Condition, isUserKey } from "../../policy/conditions.ts";
import { isWriteCondition } from "./context.ts";

export type Supposition = {
  /** Whether each condition on something unknown goes in the caller's favour, or against it. */
  readonly isBestCase: boolean;
  /** Whether the key stands for any object that was stored without an ACL, and not for a stored one. */
  readonly isAnyObject: boolean;
  /** Whether the caller stands for anybody who signs in at a provider. */
  readonly isAnyPerson: boolean;
};

type Supposed = {
  readonly action: string;
  readonly delimiter?: string;
  readonly versionId?: string | null | undefined;
  readonly supposed?: Supposition;
};

/** Whether a condition depends on something that differs between the requests that `ask` stands for. */
export function isUnknown({ key }: Condition, ask: Supposed, isSigned: boolean): boolean {
  const { action, supposed } = ask;
  if (isUserKey(key)) return supposed?.isAnyPerson === true;
  if (isWriteCondition(key)) return action === "PutObject";
  switch (key) {
    case "s3:prefix":
    case "aws:currenttime":
      return false;
    case "s3:authtype":
    case "s3:signatureversion":
    case "s3:signatureage":
      return isSigned;
    case "s3:delimiter":
      return action === "ListBucket" && ask.delimiter === undefined;
    case "s3:max-keys":
      return action === "ListBucket";
    case "s3:versionid":
      return ask.versionId != null && supposed?.isAnyObject === true;
    case "s3:existingobjecttag/":
      return action !== "ListBucket" && supposed?.isAnyObject === true;
    case "s3:if-match":
      return action === "PutObject" || action === "DeleteObject";
    case "s3:if-none-match":
    case "s3:x-amz-copy-source":
    case "s3:objectcreationoperation":
      return action === "PutObject";
    default:
      return true;
  }
}
