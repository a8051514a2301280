/**
 * Reads the question of a survey of access, and decides how much of the answer its caller may see.
 */
import type { Task } from "../../../host/task.ts";
import { readDirectory } from "../../identity/edit.ts";
import { bucketRow, keyParts, prefixes } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { accountEffect, hideMissingBucket } from "../access/key-rights.ts";
import { Permissions } from "../access/permissions.ts";
import { findBucket, type S3Call } from "../call.ts";
import { Fields, invalidArgument } from "../minio-admin/admin-call.ts";
import { checkVersionId } from "../objects/object-read.ts";
import type { HolderName } from "./answer.ts";
import { bucketDraft, type DraftRows, identityDraft } from "./draft.ts";
import { allHolders, keyHolder, STRANGER } from "./holders.ts";
import { objectPlace, type SurveyedPlace, typedPlace } from "./places.ts";

const PLACE_COUNT_MAX = 1_000;
const HIDDEN_HOLDERS =
  "Access keys and users are left out, since that takes admin:ListUsers and admin:ListServiceAccounts.";

export type Question = {
  readonly places: readonly SurveyedPlace[];
  /** The buckets whose rules the caller may see. Of any other it learns only the extents. */
  readonly explained: ReadonlySet<string>;
  readonly holders: readonly HolderName[];
  readonly draft: DraftRows | null;
  readonly isQuick: boolean;
  readonly gaps: string[];
};

function placesIn(call: S3Call, fields: Fields, gaps: string[]): SurveyedPlace[] {
  const name = fields.text("bucket");
  const [typed, keys] = [fields.texts("places"), fields.texts("objects")];
  if (typed.length + keys.length > PLACE_COUNT_MAX)
    throw invalidArgument(`A question has at most ${PLACE_COUNT_MAX} places.`);
  return call.read((rows) => {
    if (name === undefined) {
      const page = rows.page(prefixes.bucket, prefixes.bucket, PLACE_COUNT_MAX + 1);
      if (page.splice(PLACE_COUNT_MAX).length > 0)
        gaps.push(`Only the first ${PLACE_COUNT_MAX} buckets are covered.`);
      return page.map(({ key, value }) =>
        typedPlace(rows, keyParts.name(key), bucketRow.decode(value), ""),
      );
    }
    const bucket = findBucket(rows, name);
    if (bucket === null) {
      hideMissingBucket(call, name, "");
      throw new S3Error("NoSuchBucket");
    }
    const versionId = checkVersionId(fields.text("versionId"));
    return [
      ...(typed.length + keys.length === 0 ? [""] : typed).map((each) =>
        typedPlace(rows, name, bucket, each),
      ),
      ...keys.map((key) => objectPlace(name, bucket, key, versionId)),
    ];
  });
}

/** Throws AccessDenied unless the caller may list or read each place, or see its bucket's policy. */
function explainedAmong(
  call: S3Call,
  places: readonly SurveyedPlace[],
  isAdmin: boolean,
): Set<string> {
  const explained = new Set<string>();
  for (const [name, ofBucket] of Map.groupBy(places, (place) => place.name)) {
    const permissions = new Permissions(call, {
      name,
      bucket: (ofBucket[0] as SurveyedPlace).bucket,
    });
    const maySee = ({ prefix: key, isObject }: SurveyedPlace): boolean =>
      permissions.allows({ action: "ListBucket", key, delimiter: "/" }) ||
      permissions.allows({
        action: "ListBucket",
        key: key.replace(/[^/]*\/?$/, ""),
        delimiter: "/",
      }) ||
      (isObject && permissions.allows({ action: "GetObject", key }));
    if (permissions.allows({ action: "GetBucketPolicy" })) explained.add(name);
    else if (!isAdmin && !ofBucket.every(maySee)) throw new S3Error("AccessDenied");
  }
  return explained;
}

export function* readQuestion(call: S3Call, fields: Fields): Task<Question> {
  const gaps: string[] = [];
  const isAdmin = (["admin:ListUsers", "admin:ListServiceAccounts"] as const).every(
    (action) => accountEffect(call, action) === "allow",
  );
  const as = "as" in fields.values ? (fields.text("as") ?? "") : null;
  const change = fields.values["change"]
    ? new Fields(JSON.stringify(fields.values["change"]))
    : null;
  const isOfBucket = change?.text("kind") === "bucket";
  const isAboutOthers = (as && as !== call.accessKey) || (change !== null && !isOfBucket);
  if (!isAdmin && (isAboutOthers || fields.text("bucket") === undefined))
    throw new S3Error("AccessDenied", "This takes admin:ListUsers and admin:ListServiceAccounts.");
  const places = placesIn(call, fields, gaps);
  const explained = explainedAmong(call, places, isAdmin);
  const question = { places, explained, gaps, isQuick: fields.values["isQuick"] === true };
  let draft: DraftRows | null = null;
  if (change !== null && isOfBucket) {
    const [place] = places;
    if (place === undefined || place.name !== fields.text("bucket"))
      throw invalidArgument("A change of a bucket needs that bucket.");
    if (!explained.has(place.name)) throw new S3Error("AccessDenied");
    draft = bucketDraft(change, place.name, place.bucket);
  }
  if (as === "" && (change === null || isOfBucket))
    return { ...question, draft, holders: [STRANGER] };
  if (!isAdmin && as === null)
    return { ...question, draft, holders: [STRANGER], gaps: [...gaps, HIDDEN_HOLDERS] };
  const directory = yield* readDirectory(call.services);
  const known = allHolders(directory);
  if (change !== null && !isOfBucket) draft = identityDraft(change, directory);
  if (as === null) {
    const all = [STRANGER, ...known, ...(draft === null ? [] : allHolders(directory))];
    const holders = new Map(all.map((each) => [`${each.kind} ${each.name}`, each]));
    return { ...question, draft, holders: [...holders.values()] };
  }
  const holder = as === "" ? STRANGER : keyHolder(directory, as);
  if (holder === null)
    throw new S3Error(
      "NoSuchEntity",
      `There is no access key ${JSON.stringify(as.slice(0, 200))}.`,
    );
  return { ...question, draft, holders: [holder] };
}
