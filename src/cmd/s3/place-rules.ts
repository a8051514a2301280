/**
 * What the commands for a place in a bucket share. Each reads a setting, changes the rules for that place,
 * and writes the others back as they were, unless the setting has changed meanwhile.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { BucketPrefix } from "../../engine/client/copier/bucket.ts";
import { listVersions } from "../../engine/client/copier/listing.ts";
import { HttpRefusal } from "../../engine/client/retry.ts";
import type { S3Client, S3ClientRequest } from "../../engine/client/s3.ts";
import { settingDigestOf } from "../../engine/s3/api/buckets/if-setting.ts";
import type { Rule } from "../../engine/s3/api/buckets/rule-words.ts";
import { IF_SETTING_HEADER } from "../../engine/s3/api/buckets/setting-json.ts";
import { checkPlace, placePrefixOf } from "../../engine/s3/policy/place.ts";
import { quoteIfUnsafe, splitObjectPath } from "./address.ts";

const EDIT_ATTEMPTS_MAX = 8;

export const placeArg = {
  name: "place",
  description: "BUCKET, BUCKET/FOLDER, or BUCKET/PREFIX* for every key that begins like this",
} as const;

export function placeIn(text: string): BucketPrefix {
  const { bucket, key } = splitObjectPath(text);
  return { bucket, prefix: placePrefixOf(key) };
}

export const placeText = ({ bucket, prefix }: BucketPrefix): string =>
  quoteIfUnsafe(prefix === "" ? bucket : `${bucket}/${prefix}*`);

/** Reads a bucket's setting, or null if it is not set. A bucket that does not exist is NOT_FOUND. */
export async function storedSetting(
  client: S3Client,
  bucket: string,
  name: string,
): Promise<Uint8Array | null> {
  try {
    return await client.bytes({ method: "GET", path: bucket, query: { [name]: "" } });
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "NOT_FOUND") throw error;
    await client.headersOf({ method: "HEAD", path: bucket });
    return null;
  }
}

/** A `catch` handler for a setting that only adds to what a command says. */
export const nullIfDenied = (error: unknown): Promise<null> =>
  error instanceof EngineError && error.code === "S3_DENIED"
    ? Promise.resolve(null)
    : Promise.reject(error);

/** The rules after an edit, and the request that stores them, or null if they are stored already. */
type Edit = { readonly rules: Rule[]; readonly request: S3ClientRequest | null };

/** Edits a setting, and begins again if somebody else changes it meanwhile. Returns the new rules. */
export async function editSetting(
  client: S3Client,
  bucket: string,
  name: string,
  edit: (stored: Uint8Array | null) => Edit,
): Promise<Rule[]> {
  for (let attempt = 1; ; attempt++) {
    const stored = await storedSetting(client, bucket, name);
    const { rules, request } = edit(stored);
    if (request === null) return rules;
    const headers = { ...request.headers, [IF_SETTING_HEADER]: settingDigestOf(stored) };
    try {
      await client.headersOf({ ...request, headers });
      return rules;
    } catch (error) {
      if (!(error instanceof HttpRefusal) || error.answer.status !== 412) throw error;
      if (attempt === EDIT_ATTEMPTS_MAX)
        throw new EngineError("S3_CONFLICT", `others keep changing the ${name} of ${bucket}`, {
          hint: "this command has not changed it; run it again",
        });
    }
  }
}

/** The first key with a prefix, or null if there is none. It is undefined if the caller may not list. */
async function firstKeyOf(
  client: S3Client,
  { bucket, prefix }: BucketPrefix,
): Promise<string | null | undefined> {
  const listing = listVersions({ client, bucket, hasVersions: false, pageSize: 1 }, prefix);
  const first = await listing.next().catch(nullIfDenied);
  return first === null ? undefined : (first.value?.key ?? null);
}

/** Throws USAGE if a typed place can match nothing. With `mayBeObject`, it may be an object's name. */
export async function mustCoverSomething(
  client: S3Client,
  text: string,
  mayBeObject = false,
): Promise<void> {
  const { bucket, key } = splitObjectPath(text);
  const firstKey = async (prefix: string): Promise<string | null> =>
    (await firstKeyOf(client, { bucket, prefix })) ?? null;
  if (!mayBeObject || (await firstKey(key)) !== key) await checkPlace(key, firstKey);
}

/** Says that a folder is empty, since a mistyped one is closed too, and its answer would reassure. */
export async function noteIfEmpty(
  client: S3Client,
  place: BucketPrefix,
  logLine: (text: string) => void,
): Promise<void> {
  if (place.prefix !== "" && (await firstKeyOf(client, place)) === null)
    logLine(`${placeText(place)} has no object; check its spelling`);
}
