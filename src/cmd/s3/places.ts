/**
 * Reads where a copy comes from and goes to. `s3://` is a bucket, a path is a path, and `-` is stdin or
 * stdout. A URL is a bucket of another store. `s3 cp` also takes a bare BUCKET/KEY where no other reading fits.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { BucketPrefix } from "../../engine/client/copier/bucket.ts";
import { statOrNull } from "../../engine/client/copier/walk.ts";
import { OtherStore } from "../../engine/client/other-store.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { folderPrefixOf } from "../../engine/s3/policy/place.ts";
import { type CommandWords, Refusal } from "../cli/refusal.ts";
import type { Context } from "../cli/spec.ts";
import { quoteIfUnsafe, splitObjectPath } from "./address.ts";

export type BucketPlace = {
  readonly bucket: string;
  readonly key: string;
  /** The endpoint of another store than this cluster. */
  readonly store?: string;
};
export type Place = BucketPlace | { readonly path: string };
export type Places = { readonly from: Place; readonly to: Place };
/** The two arguments as they were typed, and the line that has them. */
export type TypedPlaces = Pick<Context, "words" | "given"> & {
  readonly source: string;
  readonly target: string;
};

const SCHEME = "s3://";
/** Begins with what could be a bucket's name. */
const BARE = /^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](\/|$)/;

export const isBucket = (place: Place): place is BucketPlace => "bucket" in place;
export const hasScheme = (word: string): boolean => word.startsWith(SCHEME);

/** The folder that a place names. */
export const folderOf = ({ bucket, key }: BucketPlace): BucketPrefix => ({
  bucket,
  prefix: folderPrefixOf(key),
});

/** Whether one of the two folders contains the other. */
export function overlap(one: BucketPlace, other: BucketPlace): boolean {
  const [a, b] = [folderOf(one).prefix, folderOf(other).prefix];
  return one.bucket === other.bucket && (a.startsWith(b) || b.startsWith(a));
}

/** The typed line with another verb, other arguments or more options. */
export function corrected(
  typed: TypedPlaces,
  change: Partial<Record<"verb" | "source" | "target" | "option", string>>,
): CommandWords {
  const words = [...typed.words];
  const verbAt = words.indexOf("s3") + 1;
  const isValue = (at: number): boolean =>
    /^-[^=]+$/.test(words[at - 1] ?? "") && typed.given.some(({ value }) => value === words[at]);
  const isArgument = (text: string) => (word: string, at: number) =>
    at > verbAt && word === text && !isValue(at);
  const sourceAt = words.findIndex(isArgument(typed.source));
  const targetAt = words.findLastIndex(isArgument(typed.target));
  if (change.source !== undefined) words[sourceAt] = change.source;
  if (change.target !== undefined) words[targetAt] = change.target;
  if (change.verb !== undefined) words[verbAt] = change.verb;
  if (change.option !== undefined)
    words.splice(words.includes("--") ? words.indexOf("--") : words.length, 0, change.option);
  return words;
}

/** Reads a word that is no bucket. It refuses the address of something else, which would become a directory. */
export function localPlace(typed: TypedPlaces, side: "source" | "target"): Place {
  const path = typed[side];
  if (path === "") throw new EngineError("USAGE", `the ${side} is empty`);
  if (!/^(s3:|\w+:\/\/)/i.test(path) || statOrNull(path) !== null) return { path };
  const [, rest] = /^s3a?:\/*(.+)$/is.exec(path) ?? [];
  throw new Refusal(
    "USAGE",
    `${quoteIfUnsafe(path)} is neither a local path nor s3://BUCKET/KEY`,
    rest === undefined ? [] : [corrected(typed, { [side]: SCHEME + rest })],
  );
}

/** Splits the URL of another store into its endpoints and the rest, which is not decoded. */
export function splitStoreUrl(url: string): { readonly store: string; readonly path: string } {
  const [, store, path = ""] =
    /^(https?:\/\/(?:,https?:\/\/|[^/@?#\s])+)(?:\/(.*))?$/s.exec(url) ?? [];
  if (store !== undefined) return { store, path };
  // The message leaves out the URL, which may hold a password.
  throw new EngineError("USAGE", "another store is an http:// or https:// URL without credentials");
}

export function inOtherStore(url: string): BucketPlace {
  const { store, path } = splitStoreUrl(url);
  if (path === "") throw new EngineError("USAGE", `${quoteIfUnsafe(url)} names no bucket`);
  return { ...splitObjectPath(path), store };
}

type Reading = {
  readonly isTree: boolean;
  /** Whether a bare word may be a bucket, as in the first releases of `s3 cp`. */
  readonly takesBare: boolean;
  client(): Promise<S3Client>;
};

/** Reads the arguments of `s3 cp`, `mv` or `sync`. A line with two readings is refused, with both spelled out. */
export async function readPlaces(typed: TypedPlaces, reading: Reading): Promise<Places> {
  const { source, target } = typed;
  if (hasScheme(source) && hasScheme(target)) return inBuckets(typed);
  if (!hasScheme(source) && !hasScheme(target)) return readWithoutScheme(typed, reading);
  const side = hasScheme(source) ? "target" : "source";
  const word = typed[side];
  const local = /^https?:\/\//.test(word) ? inOtherStore(word) : localPlace(typed, side);
  const usual =
    side === "target"
      ? { from: splitObjectPath(source), to: local }
      : { from: local, to: splitObjectPath(target) };
  if (!BARE.test(word) || !(await fitsBuckets(typed, side, reading))) return usual;
  const asBucket = corrected(typed, { [side]: SCHEME + word });
  // A download makes its directories, so any target can be a local one.
  if (side === "target" || statOrNull(word) !== null)
    throw new Refusal(
      "USAGE",
      `${quoteIfUnsafe(word)} can be a local path or a place in the bucket ${splitObjectPath(word).bucket}`,
      [corrected(typed, { [side]: `./${word}` }), asBucket],
    );
  if (reading.takesBare) return inBuckets(typed);
  // A key for one bucket is denied every other name, which shows no bucket.
  if ((await hasBucket(await reading.client(), splitObjectPath(word).bucket)) === null)
    return usual;
  throw new Refusal("NOT_FOUND", `${quoteIfUnsafe(word)} is no local file or directory`, [
    asBucket,
  ]);
}

const inBuckets = ({ source, target }: TypedPlaces): Record<keyof Places, BucketPlace> => ({
  from: splitObjectPath(source),
  to: splitObjectPath(target),
});

async function readWithoutScheme(typed: TypedPlaces, reading: Reading): Promise<Places> {
  const { source, target } = typed;
  const isUpload = source === "-" || statOrNull(source) !== null;
  const client = await reading.client();
  const isInBuckets =
    BARE.test(source) &&
    BARE.test(target) &&
    (await fitsBuckets(typed, "source", reading)) &&
    (await hasBucket(client, splitObjectPath(target).bucket)) !== false;
  if (isInBuckets && reading.takesBare) return inBuckets(typed);
  const side = isUpload ? "target" : "source";
  const remote = await existingBucketPlace(client, typed[side]);
  const lacksRecursive = !reading.isTree && statOrNull(source)?.isDirectory() === true;
  const corrections = [
    ...(isInBuckets ? [{ source: SCHEME + source, target: SCHEME + target }] : []),
    ...(remote === null ? [] : [{ [side]: remote }]),
  ].map((change) =>
    corrected(typed, { ...change, ...(lacksRecursive && { option: "--recursive" }) }),
  );
  const hasPath = !BARE.test(target) || !(isUpload || BARE.test(source));
  if (hasPath || (isUpload && remote !== null) || isInBuckets)
    throw new Refusal("USAGE", "the source or the target must begin with s3://", corrections);
  const missing = remote === SCHEME + source ? target : typed[side];
  const message = `NoSuchBucket: ${quoteIfUnsafe(missing)} is ${missing === source ? "no local file, and " : ""}in no bucket`;
  throw new Refusal("NOT_FOUND", `${message}; a bucket is written s3://BUCKET/KEY`, corrections);
}

/** The word with `s3://`, if its bucket exists. mc and rclone write the name of a server before the bucket's. */
async function existingBucketPlace(client: S3Client, word: string): Promise<string | null> {
  for (const rest of [word, word.replace(/^\w[\w-]*[/:]/, "")])
    if (BARE.test(rest) && (await hasBucket(client, splitObjectPath(rest).bucket)) !== false)
      return SCHEME + rest;
  return null;
}

/** Whether the line would work as a copy between buckets, as far as its bare `side` decides that. */
async function fitsBuckets(
  typed: TypedPlaces,
  side: "source" | "target",
  reading: Reading,
): Promise<boolean> {
  const { from, to } = inBuckets(typed);
  const { isTree } = reading;
  const client = await reading.client();
  if (side === "source" && statOrNull(typed.source) === null)
    return (await hasBucket(client, from.bucket)) !== false;
  if (isTree && overlap(from, to)) return false;
  const isListed = await listsBucket(client, (side === "target" ? to : from).bucket);
  if (side === "target" || !isListed) return isListed;
  if (isTree) return hasKeysBelow(client, from);
  const { bucket, key } = from;
  if (key === "" || (bucket === to.bucket && key === keyInto(to, lastStep(key)))) return false;
  return (
    (await succeeds(client, client.headersOf({ method: "HEAD", path: `${bucket}/${key}` }))) ===
    true
  );
}

export const lastStep = (path: string): string => path.slice(path.lastIndexOf("/") + 1);
export const isFolderKey = ({ key }: BucketPlace): boolean => key === "" || key.endsWith("/");
/** The key that a single source gets. A bucket or a final slash means "into it". */
export const keyInto = (to: BucketPlace, name: string): string =>
  isFolderKey(to) ? to.key + name : to.key;

export async function hasKeysBelow(client: S3Client, place: BucketPlace): Promise<boolean> {
  const query = { "list-type": "2", "max-keys": "1", prefix: folderOf(place).prefix };
  const listing = client.xml({ method: "GET", path: place.bucket, query }, "ListBucketResult");
  return (await succeeds(client, listing)) === true && (await listing).all("Contents").length > 0;
}

/** Whether a bucket exists, or null if the access key may not ask. */
export const hasBucket = (client: S3Client, bucket: string): Promise<boolean | null> =>
  succeeds(client, client.headersOf({ method: "HEAD", path: bucket }));

/** Whether the access key sees a bucket. Unlike a request to that bucket, this is never logged as refused. */
async function listsBucket(client: S3Client, name: string): Promise<boolean> {
  const request = { method: "GET", path: "", query: { prefix: name } } as const;
  const listing = client.xml(request, "ListAllMyBucketsResult");
  if ((await succeeds(client, listing)) !== true) return false;
  const buckets = (await listing).child("Buckets")?.all("Bucket") ?? [];
  return buckets.some((each) => each.text("Name") === name);
}

/** Whether a request finds what it asks for, or null if it is denied. */
const succeeds = (client: S3Client, request: Promise<unknown>): Promise<boolean | null> =>
  request.then(
    () => true,
    (error: unknown) => {
      const code = error instanceof EngineError ? error.code : null;
      // Cairn answers 400 for an invalid name, but other stores also for an expired token.
      if (code === "NOT_FOUND" || (code === "USAGE" && !(client instanceof OtherStore)))
        return false;
      if (code === "S3_DENIED") return null;
      throw error;
    },
  );
