/**
 * The places that a survey of access asks about, and the objects in them that have an ACL of their own.
 */
import type { Task } from "../../../host/task.ts";
import { findVersion } from "../../metadata/objects.ts";
import { nextRowKey, type S3Rows } from "../../metadata/rows.ts";
import { type Bucket, keyParts, objectRow, rowKeys } from "../../metadata/schema.ts";
import { wildcard } from "../../policy/patterns.ts";
import { placePrefixOf } from "../../policy/place.ts";
import { effectiveAcl, policyOf } from "../../policy/settings.ts";
import { checkKey } from "../../protocol/request.ts";
import { yieldToLoop } from "../body/long-lists.ts";
import type { S3Call } from "../call.ts";

const PAGE_ROWS = 1_000;
/** How many objects are judged of those that have the same ACL and match the same patterns. */
const ALIKE_COUNT_MAX = 3;

export type SurveyedPlace = {
  readonly name: string;
  readonly bucket: Bucket;
  /** The prefix of the keys, or with `isObject` the one key. */
  readonly prefix: string;
  readonly isObject: boolean;
  readonly versionId: string | null;
  /** Some keys of objects whose ACL differs from the bucket's default. */
  ownAcls: readonly string[];
};

export const placeText = ({ name, prefix, isObject }: SurveyedPlace): string =>
  `${name}/${prefix}${isObject ? "" : "*"}`;

export const objectPlace = (
  name: string,
  bucket: Bucket,
  key: string,
  versionId: string | null = null,
): SurveyedPlace => ({
  ...{ name, bucket, versionId },
  ...{ prefix: checkKey(key), isObject: true, ownAcls: [] },
});

/** Reads a place as a person types it. The name of an object means that object. */
export function typedPlace(
  rows: S3Rows,
  name: string,
  bucket: Bucket,
  typed: string,
): SurveyedPlace {
  const prefix = checkKey(placePrefixOf(typed));
  const isName = prefix === `${typed}/`;
  if (isName && findVersion(rows, bucket, typed, null)?.version.isMarker === false)
    return objectPlace(name, bucket, typed);
  return { name, bucket, prefix, isObject: false, versionId: null, ownAcls: [] };
}

/** Fills in `ownAcls` from at most `countMax` objects. Returns false if the place has more. */
export function* findOwnAcls(call: S3Call, place: SurveyedPlace, countMax: number): Task<boolean> {
  const { name, bucket, prefix, isObject } = place;
  if (isObject || call.peek((rows) => effectiveAcl(rows, bucket, "public-read")) === "private")
    return true;
  const matchers = call
    .peek((rows) => policyOf(rows, name, bucket))
    .flatMap(({ patterns }) => patterns.map(wildcard));
  const alike = new Map<string, string[]>();
  const start = rowKeys.current(bucket.id, prefix);
  for (let [from, count] = [start, 0]; ;) {
    const page = call.peek((rows) => rows.page(start, from, Math.min(PAGE_ROWS, countMax + 1)));
    for (const row of page) {
      const { acl } = objectRow.decode(row.value);
      if (acl === null) continue;
      const key = keyParts.currentKey(row.key);
      const kind = `${acl} ${matchers.map((matches) => Number(matches(`${name}/${key}`))).join("")}`;
      const keys = alike.getOrInsert(kind, []);
      if (keys.length < ALIKE_COUNT_MAX) keys.push(key);
    }
    place.ownAcls = [...alike.values()].flat();
    count += page.length;
    const last = page[PAGE_ROWS - 1];
    if (count > countMax || last === undefined) return count <= countMax;
    from = nextRowKey(last.key);
    yield* yieldToLoop(call);
  }
}
