/**
 * What a life knows from its own lines and their exit statuses. It is plain data, so that a backup can
 * keep a copy. Where a line's outcome is unknown, a note has every value that may be right.
 */

export type StoredObject = {
  /** The name of its file below `files`, which is also its first word and its metadata `content`. */
  readonly content: string;
  readonly isEncrypted: boolean;
  /** False once a line has asked for the reduced class. */
  readonly isStandard: boolean;
};

export type Bucket = {
  isPublicRead: boolean;
  isReduced: boolean;
  isVersioned: boolean;
  /** Whether it is a website, or null if either may be right. */
  isSite: boolean | null;
  /** Each content that was replaced or deleted while versioning was enabled, as `KEY CONTENT`. */
  readonly olderVersions: Set<string>;
};

export type Principal = {
  readonly kind: "key" | "share" | "user" | "account" | "token";
  /** Its name in a line. */
  readonly word: string;
};

/** The byte that fills each part of a volume. */
export type Image = readonly number[];

export type Notes = {
  readonly buckets: Map<string, Bucket>;
  /** By `BUCKET/KEY`. Null stands for a missing object. After a broken promise the list is empty, and anything may be there. */
  readonly objects: Map<string, readonly (StoredObject | null)[]>;
  readonly keys: Map<string, readonly (string | null)[]>;
  /** Volumes, and snapshots as `VOLUME:SNAPSHOT`. */
  readonly images: Map<string, Image>;
  readonly logEntries: Set<string>;
  readonly principals: Map<string, Principal>;
  readonly groups: Set<string>;
  readonly policies: Set<string>;
  /** The credentials that have ended for good, such as a replaced secret. */
  readonly ended: Set<string>;
  /** The cluster's settings that a step has set. */
  readonly settings: Map<string, number>;
};

export const emptyNotes = (): Notes => ({
  buckets: new Map(),
  objects: new Map(),
  keys: new Map(),
  images: new Map(),
  logEntries: new Set(),
  principals: new Map(),
  groups: new Set(),
  policies: new Set(),
  ended: new Set(),
  settings: new Map(),
});

export const newBucket = (isPublicRead = false): Bucket => ({
  isPublicRead,
  isReduced: false,
  isVersioned: false,
  isSite: false,
  olderVersions: new Set(),
});

export const bucketOf = (place: string): string => place.split("/")[0] ?? place;

/** The objects below a prefix that are known to exist. */
export function objectsBelow(notes: Notes, prefix: string): Map<string, StoredObject> {
  const found = new Map<string, StoredObject>();
  for (const [place, [only, ...others]] of notes.objects)
    if (place.startsWith(prefix) && only && others.length === 0) found.set(place, only);
  return found;
}

/** Notes a write or a deletion. If its line has failed, either value may be there. */
export function noteObject(
  notes: Notes,
  place: string,
  object: StoredObject | null,
  isCertain: boolean,
): void {
  const before = notes.objects.get(place) ?? [null];
  const bucket = notes.buckets.get(bucketOf(place));
  if (bucket?.isVersioned && before.length === 1 && before[0])
    bucket.olderVersions.add(`${place.slice(place.indexOf("/") + 1)} ${before[0].content}`);
  if (isCertain || before.length > 0)
    notes.objects.set(place, isCertain ? [object] : [...before, object]);
}
