/**
 * Reads the settings of a bucket on both sides, and finds those that an import has to change.
 */

import { lenientText } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { BUCKET_SETTINGS, ORDERED_SETTINGS } from "../../s3/protocol/bucket-settings.ts";
import { HttpRefusal, withRetries } from "../retry.ts";
import type { S3Client, S3ClientRequest } from "../s3.ts";
import { canonical, type ImportJob } from "./job.ts";
import { stateDigestOf } from "./record.ts";

/** An import copies no ACLs, since they name the other store's accounts, and so does not turn them on either. */
const IMPORTED = ORDERED_SETTINGS.filter((name) => name !== "acl" && name !== "ownership").map(
  (name) => BUCKET_SETTINGS[name],
);
/** The sub-resources, in the order in which they are set. Cairn refuses those that it lacks, which lists them as differences. */
export const SETTING_NAMES = [
  "versioning",
  "object-lock",
  ...IMPORTED.map(({ resource }) => resource),
  "notification",
  "replication",
  "logging",
] as const;
export type SettingName = (typeof SETTING_NAMES)[number];
/** The document of each setting that a bucket has. */
export type BucketSettings = Partial<Record<SettingName, string>>;

/** The settings that say who may use a bucket. A change to them in Cairn outlasts a later run. */
export const ACCESS_SETTINGS = IMPORTED.flatMap(({ resource, opens }) =>
  opens === null ? [] : [resource],
);
/** The settings that follow the source when it drops them. The others may be the operator's own additions. */
const DROPPED: readonly SettingName[] = ["tagging", "lifecycle", "policy"];
/** The elements that say nothing about a setting's effect. */
const IDLE_ELEMENT = /^(@.*|ID|Id|ExpiryUpdatedAt|BucketKeyEnabled)$/;
/** SeaweedFS answers a sub-resource that it lacks with the bucket's listing. */
const LISTING = /^\s*(<\?xml[^>]*>\s*)?<ListBucketResult[\s>/]/;
const OWN_ENCRYPTION = element(
  "ServerSideEncryptionConfiguration",
  element("Rule", element("ApplyServerSideEncryptionByDefault", leaf("SSEAlgorithm", "AES256"))),
);

/** Reads a document. Returns null if it is absent, or if the store has no such thing. A denial is an error. */
export const readIfAny = (
  { retry }: ImportJob,
  client: S3Client,
  request: Pick<S3ClientRequest, "path" | "query">,
): Promise<string | null> =>
  withRetries(retry, () => client.bytes({ ...request, method: "GET" })).then(
    (bytes) => {
      const text = lenientText(bytes);
      return LISTING.test(text) ? null : text;
    },
    (error: unknown) => {
      if (error instanceof HttpRefusal && [404, 405, 501].includes(error.answer.status))
        return null;
      throw error;
    },
  );

/** `read` gives the document of a sub-resource, or null. */
export async function readSettings(
  read: (name: SettingName) => Promise<string | null>,
): Promise<BucketSettings> {
  const settings: BucketSettings = {};
  for (const name of SETTING_NAMES) {
    const text = await read(name);
    if (text !== null && meaningOf(name, text) !== null) settings[name] = text;
  }
  return settings;
}

/** Adapts the source's settings so that they have no more effect in Cairn, and says what that changed. */
export function adaptSettings(
  settings: BucketSettings,
  isMinio: boolean,
): { readonly wanted: BucketSettings; readonly notes: readonly string[] } {
  const [wanted, notes]: [BucketSettings, string[]] = [{ ...settings }, []];
  if (settings.encryption !== undefined) wanted.encryption = OWN_ENCRYPTION;
  if (settings.encryption?.includes("aws:kms"))
    notes.push("its default encryption uses a key of Cairn instead of the KMS");
  if (settings.website !== undefined && settings.policy === undefined)
    notes.push(
      "its website serves only public objects; `cairn s3 bucket public BUCKET` publishes them",
    );
  if (!isMinio || settings.policy === undefined) return { wanted, notes };
  // MinIO asks a bucket's policy only about anonymous requests. Cairn would grant a named key its rights.
  const policy = JSON.parse(settings.policy);
  const all: { Effect?: string; Principal?: { AWS?: unknown } }[] = [policy.Statement].flat();
  const kept = all
    .filter(({ Principal }) => [Principal?.AWS ?? Principal].flat().includes("*"))
    .map((statement) => ({ ...statement, Principal: { AWS: ["*"] } }));
  if (kept.length < all.length)
    notes.push("its policy's statements for named users are left out, as MinIO ignores them");
  if (kept.some(({ Effect }) => Effect === "Deny"))
    notes.push("a Deny in its policy binds users too, and in MinIO only anonymous requests");
  if (kept.length > 0) wanted.policy = JSON.stringify({ ...policy, Statement: kept });
  else delete wanted.policy;
  return { wanted, notes };
}

/** A policy without its Allow statements, or undefined if it has no others. */
export function denialsOf(text: string): string | undefined {
  const policy = JSON.parse(text);
  const Statement = [policy.Statement].flat().filter(({ Effect }) => Effect === "Deny");
  return Statement.length === 0 ? undefined : JSON.stringify({ ...policy, Statement });
}

/** The policy that allows only what both allow by the same statement, and denies what either denies. */
export function strictestOf(
  own: string | undefined,
  other: string | undefined,
): string | undefined {
  const [ours = [], theirs = []] = [own, other].map((text): { Effect: string }[] =>
    text === undefined ? [] : [JSON.parse(text).Statement].flat(),
  );
  const [isOurs, isTheirs] = [new Set(ours.map(canonical)), new Set(theirs.map(canonical))];
  const Statement = [
    ...ours.filter((each) => each.Effect === "Deny" || isTheirs.has(canonical(each))),
    ...theirs.filter((each) => each.Effect === "Deny" && !isOurs.has(canonical(each))),
  ];
  return Statement.length === 0
    ? undefined
    : JSON.stringify({ ...JSON.parse(own ?? other ?? ""), Statement });
}

/** Names the state of a setting in an import's record. */
export const settingStateOf = (name: SettingName, text: string | undefined): string =>
  stateDigestOf(meaningOf(name, text));

export function changedSettings(wanted: BucketSettings, present: BucketSettings): SettingName[] {
  // A website's document without hosts keeps those that it was given in Cairn.
  const compared = (name: SettingName): string | undefined =>
    name === "website" && wanted.website?.includes("<Hosts>") === false
      ? present.website?.replace(/<Hosts>.*<\/Hosts>/, "")
      : present[name];
  return SETTING_NAMES.filter(
    (name) =>
      (wanted[name] !== undefined || DROPPED.includes(name)) &&
      meaningOf(name, wanted[name]) !== meaningOf(name, compared(name)),
  );
}

/** A text that is equal for the documents of two stores if they mean the same, or null for an empty one. */
function meaningOf(name: SettingName, text: string | undefined): string | null {
  if (text === undefined || text.trim() === "") return null;
  try {
    const meant = name === "policy" ? JSON.parse(text) : pruned(Bun.XML.parse(text));
    return meant === null ? null : canonical(meant);
  } catch (cause) {
    throw new EngineError("FAILED", `its setting ${name} cannot be parsed`, { cause });
  }
}

/** Drops the elements that are empty, false or idle, which each store writes in its own way. */
function pruned(value: unknown): unknown {
  if (typeof value === "string")
    return /^(\s*|false)$/.test(value) ? null : value.replace(/(T\d\d:\d\d:\d\d)\.0+Z$/, "$1Z");
  const members = Object.entries(value ?? {})
    .map(([name, each]) => [name, IDLE_ELEMENT.test(name) ? null : pruned(each)] as const)
    .filter(([, each]) => each !== null);
  if (members.length === 0) return null;
  return Array.isArray(value) ? members.map(([, each]) => each) : Object.fromEntries(members);
}
