/**
 * What is left of a policy or of grants if a later version of them must allow it too. Statements are
 * compared as they are written, so one that was edited counts as removed.
 */

import { GRANT_COUNT_MAX } from "../../s3/metadata/schema.ts";
import {
  type Grant,
  grantsAllow,
  grantText,
  parseGrant,
  type Right,
} from "../../s3/policy/keys.ts";
import { S3Error } from "../../s3/protocol/errors.ts";

type Statement = { readonly Effect: string };

/** The statements of these policies, each by its JSON. */
const statementsIn = (texts: readonly (string | null)[]): Map<string, Statement> =>
  new Map(
    texts
      .flatMap((text): Statement[] => (text === null ? [] : (JSON.parse(text).Statement ?? [])))
      .map((each) => [JSON.stringify(each), each]),
  );

const isDeny = ({ Effect }: Statement): boolean => Effect === "Deny";

/** The Allows that both sides have, and the Denies of either. Null if that is just what `own` has. */
function commonStatements(
  ownTexts: readonly (string | null)[],
  laterTexts: readonly (string | null)[],
): Statement[] | null {
  const [own, later] = [statementsIn(ownTexts), statementsIn(laterTexts)];
  const kept = [...own].filter(([json, each]) => isDeny(each) || later.has(json));
  const added = [...later].filter(([json, each]) => isDeny(each) && !own.has(json));
  if (kept.length === own.size && added.length === 0) return null;
  return [...kept, ...added].map(([, each]) => each);
}

/** Whether the policies `own` may allow something that the policies `later` do not. */
export const mayAllowMore = (own: readonly string[], later: readonly string[]): boolean =>
  commonStatements(own, later) !== null;

/**
 * Returns a policy that allows no more than either, or `own` itself if that does. Null stands for no
 * statements. `check` throws an S3Error for a policy that is too large, which then has only the later Denies.
 */
export function narrowedPolicy(
  own: string | null,
  later: string | null,
  check: (text: string) => unknown,
): string | null {
  const common = commonStatements([own], [later]);
  if (common === null) return own;
  const textOf = (Statement: readonly Statement[]): string | null =>
    Statement.length === 0 ? null : JSON.stringify({ Version: "2012-10-17", Statement });
  try {
    const text = textOf(common);
    if (text !== null) check(text);
    return text;
  } catch (error) {
    if (!(error instanceof S3Error)) throw error;
    return textOf([...statementsIn([later]).values()].filter(isDeny));
  }
}

/** The grants, each with only those rights that `others` give on all of its keys. */
const coveredBy = (grants: readonly string[], others: readonly Grant[]): string[] =>
  grants.map(parseGrant).flatMap(({ bucket, prefix, rights: all }) => {
    const rights = [...all].filter((each) => grantsAllow(others, each as Right, bucket, prefix));
    return rights.length === 0 ? [] : grantText({ bucket, prefix, rights: rights.join("") });
  });

/** Returns the grants that both lists give, or null if `later` gives all of `own`. */
export function narrowedGrants(own: readonly string[], later: readonly string[]): string[] | null {
  const kept = coveredBy(own, later.map(parseGrant));
  if (Bun.deepEquals(kept, own.map(parseGrant).map(grantText))) return null;
  return [...new Set([...kept, ...coveredBy(later, own.map(parseGrant))])].slice(
    0,
    GRANT_COUNT_MAX,
  );
}
