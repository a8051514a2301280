/**
 * The access key and the buckets that a node's settings ask for (docs/reference/settings.md). Any
 * number of nodes may apply the same ones at the same time, and at every start.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { AclDefaults } from "../api/access/acl-defaults.ts";
import { newAuditKey } from "../api/audit/keys.ts";
import { OPEN_CORS } from "../api/buckets/cors.ts";
import { findBucket } from "../api/call.ts";
import { readBarrier } from "../chunks/deps.ts";
import type { Declaration } from "../identity/declaration.ts";
import { editIdentities } from "../identity/edit.ts";
import { applySecret, applySettings } from "../identity/settings.ts";
import { auditOf } from "../metadata/audit/trail.ts";
import type { S3Command } from "../metadata/commands.ts";
import { isDroppedKey } from "../metadata/dropped-key.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { type Bucket, keyRow, presetRow, rowKeys, settingRow } from "../metadata/schema.ts";
import { ALL_RIGHTS, PRESET_KEY_NAME, type S3Credentials } from "../policy/keys.ts";
import { ACLS_ON, hasAccessBlock } from "../policy/settings.ts";
import { isBucketName } from "../protocol/request.ts";
import { OWNER_ID } from "../protocol/unsupported.ts";
import { editorOf } from "./identities.ts";
import { createKey, listKeys } from "./keys.ts";
import type { S3Admin } from "./routes.ts";

/** The bucket options that grant access. The cluster records them, so a restart never reopens a closed bucket. */
export const ACCESS_TRAITS = ["public", "cors"] as const;
const TRAITS = [...ACCESS_TRAITS, "versioned", "audited"] as const;
const BUCKETS_MAX = 1_000;

type Opening = (typeof ACCESS_TRAITS)[number];
type PresetBucket = {
  readonly name: string;
  readonly traits: readonly (typeof TRAITS)[number][];
};
export type Presets = {
  readonly key: S3Credentials | null;
  readonly buckets: readonly PresetBucket[];
  readonly identities?: Declaration | undefined;
  /** Present if `key` is the root user of `cairn server`. `folders` are empty data folders that become buckets. */
  readonly server?: { readonly folders: readonly string[] };
};
export type ReportChange = (
  level: "info" | "warn",
  message: string,
  fields: Record<string, string>,
) => void;

/** Parses a bucket list, `NAME[:TRAIT…],…`. Throws BAD_OPTION. */
export function parseBuckets(text: string): PresetBucket[] {
  const refuse = (why: string): never => {
    throw new EngineError("BAD_OPTION", `--s3-buckets: ${why}`);
  };
  const items = text.split(/[\s,]+/).filter((item) => item !== "");
  if (items.length > BUCKETS_MAX) refuse(`expected at most ${BUCKETS_MAX} buckets`);
  const names = new Set<string>();
  return items.map((item) => {
    const [name = "", ...words] = item.split(":");
    if (!isBucketName(name))
      refuse(
        `${JSON.stringify(name)} is not a bucket name: use 3 to 63 lower-case letters, digits, dots and hyphens`,
      );
    if (names.has(name)) refuse(`${name} is listed twice`);
    names.add(name);
    const unknown = words.find((word) => !TRAITS.some((trait) => trait === word));
    if (unknown !== undefined)
      refuse(`${name} has ${JSON.stringify(unknown)}, expected any of ${TRAITS.join(", ")}`);
    return { name, traits: TRAITS.filter((trait) => words.includes(trait)) };
  });
}

/**
 * Creates the configured key, buckets and identities, and returns why some identities were left out.
 * Throws an EngineError if work remains, and may then be run again.
 */
export function* applyPresets(
  admin: S3Admin,
  { key, buckets, identities, server }: Presets,
  notify: ReportChange,
  acls: AclDefaults,
): Task<readonly string[]> {
  yield* readBarrier(admin.table.deps);
  if (buckets.length + (server?.folders.length ?? 0) > 0) yield* acls.settle(admin.table);
  const apply = (bucket: PresetBucket): Task =>
    applyBucket(admin, bucket, acls.areOnInNewBuckets, notify);
  const accounts = Object.keys(identities?.serviceAccounts ?? {});
  if (key !== null && server !== undefined) {
    yield* applyFolders(admin, server.folders, apply, notify);
    yield* applyRootUser(admin, key, accounts, notify);
  } else if (key !== null) {
    yield* applyKey(admin, key, accounts, notify);
    yield* nameKey(admin, key.accessKey);
  }
  for (const bucket of buckets) yield* apply(bucket);
  if (identities === undefined) return [];
  const { conflicts, changed } = yield* editIdentities(editorOf(admin), "", (directory) =>
    applySettings(directory, identities),
  );
  for (const accessKey of changed)
    notify("warn", "access key was changed to what the settings say", { accessKey });
  return conflicts;
}

function* commit(admin: S3Admin, command: S3Command): Task {
  const { error } = yield* admin.table.commit(command);
  if (error !== "") throw new EngineError("S3_CONFLICT", `${command.kind} was refused: ${error}`);
}

/** Creates or updates the configured key. It keeps any grants that an operator has set since. `accounts` are the declared ones. */
function* applyKey(
  admin: S3Admin,
  key: S3Credentials & { name?: string },
  accounts: readonly string[],
  notify: ReportChange,
): Task {
  const { table, keyring } = admin;
  const { accessKey, secretKey } = key;
  const rowKey = rowKeys.accessKey(accessKey);
  const row = table.deps.read((rows) => rows.get(rowKey, keyRow));
  // The secret of a disabled key is kept up to date too, so that enabling it revives no leaked one.
  const hasSecret = (): boolean =>
    table.deps.read((rows) => {
      const now = rows.get(rowKey, keyRow);
      return (
        keyring.find(rows, accessKey, now && { ...now, limits: null })?.secretKey === secretKey
      );
    });
  if (row?.isRevoked === true)
    return notify("warn", "the key of the settings was revoked: choose another access key", {
      accessKey,
    });
  if (row?.identity)
    return notify("warn", "a user has the name of the settings' key: choose another", {
      accessKey,
    });
  if (row === null) {
    if (hasSecret()) return; // The configured key is the root key.
    yield* createKey(admin, { ...key, grants: [ALL_RIGHTS] });
    return notify("info", "access key created", { accessKey });
  }
  if (row.limits?.isDisabled)
    notify("warn", "the key of the settings stays disabled until `s3 key update --enable`", {
      accessKey,
    });
  if (isDroppedKey(row)) {
    // 0.8.0 took the grants of a former root user.
    const grants = row.grants.length === 0 ? [ALL_RIGHTS] : null;
    yield* commit(admin, { kind: "update-key", accessKey, grants, name: PRESET_KEY_NAME });
  }
  if (!keyring.isUnreadable(accessKey, row) && hasSecret()) return;
  yield* editIdentities(editorOf(admin), "", (directory) => applySecret(directory, key, accounts));
  yield* readBarrier(table.deps);
  if (!hasSecret()) throw new EngineError("S3_CONFLICT", `${accessKey} has just changed`);
  notify("warn", "access key has the new secret of the settings", { accessKey });
}

/**
 * Creates a bucket per folder, at the first start only. Every start counts as the first until an access
 * key exists, so a crash loses no bucket.
 */
function* applyFolders(
  admin: S3Admin,
  folders: readonly string[],
  apply: (bucket: PresetBucket) => Task,
  notify: ReportChange,
): Task {
  const isFirstStart = (yield* listKeys(admin)).keys.every(({ isRoot }) => isRoot);
  for (const name of folders)
    if (isFirstStart) yield* apply({ name, traits: [] });
    else if (admin.table.deps.read((rows) => findBucket(rows, name)) === null)
      notify("warn", "only a first start makes a bucket of a folder", { folder: name });
}

/** Sets the root user. A key that had another purpose gets all rights. */
function* applyRootUser(
  admin: S3Admin,
  root: S3Credentials,
  accounts: readonly string[],
  notify: ReportChange,
): Task {
  const { accessKey } = root;
  yield* applyKey(admin, { ...root, name: PRESET_KEY_NAME }, accounts, notify);
  const row = admin.table.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow));
  if (row === null || row.isRevoked || row.identity !== null || row.name === PRESET_KEY_NAME)
    return;
  const grants = [ALL_RIGHTS];
  yield* commit(admin, { kind: "update-key", accessKey, grants, name: PRESET_KEY_NAME });
}

/** Labels an access key as created by settings. */
function* nameKey(admin: S3Admin, accessKey: string): Task {
  const { deps } = admin.table;
  yield* readBarrier(deps);
  const row = deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow));
  if (row === null || row.isRevoked || row.name !== null || row.identity !== null) return;
  yield* commit(admin, { kind: "update-key", accessKey, grants: null, name: PRESET_KEY_NAME });
}

/** Returns a policy that lets anyone read the objects, but not list them. */
const publicPolicy = (bucket: string): string =>
  JSON.stringify({
    Version: "2012-10-17",
    Statement: [
      {
        Effect: "Allow",
        Principal: { AWS: ["*"] },
        Action: ["s3:GetObject"],
        Resource: [`arn:aws:s3:::${bucket}/*`],
      },
    ],
  });

export const traitSetting = (
  opening: Opening,
  bucket: string,
): { name: "policy" | "cors"; json: string } =>
  opening === "public"
    ? { name: "policy", json: JSON.stringify(publicPolicy(bucket)) }
    : { name: "cors", json: JSON.stringify(OPEN_CORS) };

function* applyBucket(
  admin: S3Admin,
  { name, traits }: PresetBucket,
  hasAcls: boolean,
  notify: ReportChange,
): Task {
  const { deps } = admin.table;
  const wanted = ACCESS_TRAITS.filter((opening) => traits.includes(opening));
  const before = deps.read((rows) => rows.get(rowKeys.preset(name), presetRow))?.openings ?? [];
  const changed = ACCESS_TRAITS.filter((each) => wanted.includes(each) !== before.includes(each));
  const named = { by: OWNER_ID, bucket: name };
  if (deps.read((rows) => findBucket(rows, name)) === null) {
    const opened = [
      ...wanted.map((opening) => traitSetting(opening, name)),
      ...(hasAcls ? [{ name: "ownership", json: JSON.stringify(ACLS_ON) }] : []),
    ];
    const settings = opened.length === 0 ? null : opened;
    yield* commit(admin, {
      kind: "create-bucket",
      ...named,
      isPublic: false,
      settings,
      lock: null,
    });
    notify("info", "bucket created", { bucket: name });
    yield* readBarrier(deps);
  }
  const bucket = deps.read((rows) => findBucket(rows, name));
  if (bucket === null) throw new EngineError("S3_CONFLICT", `${name} has just been deleted`);
  const inBucket = { ...named, bucketId: bucket.id };
  // Leave suspended versioning alone, since an operator chose it.
  if (traits.includes("versioned") && bucket.versioning === "")
    yield* commit(admin, {
      kind: "set-bucket",
      ...inBucket,
      versioning: "Enabled",
      isPublic: null,
    });
  if (traits.includes("audited") && deps.read((rows) => auditOf(rows, bucket.id)) === null) {
    const key = newAuditKey({ keyring: admin.keyring, random: admin.view.random });
    const first = { replaces: null, isKeyLost: null };
    if (deps.read((rows) => rows.isLogRekor()))
      notify("warn", "bucket is not audited, since the log is a Rekor log", { bucket: name });
    else yield* commit(admin, { kind: "audit-start", ...inBucket, ...key, ...first });
  }
  if (changed.length === 0) return;
  for (const opening of changed) {
    const { name: setting, json } = traitSetting(opening, name);
    const isWanted = wanted.includes(opening);
    if (deps.read((rows) => hasOwnRules(rows, bucket, setting, json)))
      notify("warn", "bucket keeps its own rules", { bucket: name, setting });
    else {
      const rules = { name: setting, json: isWanted ? json : null };
      yield* commit(admin, { kind: "configure", ...inBucket, ...rules });
      notify("info", isWanted ? "bucket opened" : "bucket closed", { bucket: name, setting });
    }
  }
  yield* commit(admin, { kind: "preset", name, openings: wanted });
}

/** Removes the rule with which settings have opened a bucket, so that later settings open it again. */
export function* closeBucket(admin: S3Admin, name: string, opening: Opening): Task {
  const { deps } = admin.table;
  const { name: setting, json } = traitSetting(opening, name);
  const bucket = deps.read((rows) => findBucket(rows, name));
  if (bucket === null || deps.read((rows) => hasOwnRules(rows, bucket, setting, json))) return;
  const inBucket = { by: OWNER_ID, bucket: name, bucketId: bucket.id };
  yield* commit(admin, { kind: "configure", ...inBucket, name: setting, json: null });
  const before = deps.read((rows) => rows.get(rowKeys.preset(name), presetRow))?.openings ?? [];
  yield* commit(admin, {
    kind: "preset",
    name,
    openings: before.filter((each) => each !== opening),
  });
}

/** Whether an operator has set a policy, CORS rules or an access block that the presets must not override. */
function hasOwnRules(rows: S3Rows, bucket: Bucket, name: "policy" | "cors", json: string): boolean {
  const stored = rows.get(rowKeys.setting(bucket.id, name), settingRow)?.json;
  if (stored !== undefined) return stored !== json;
  return name === "policy" && hasAccessBlock(rows, bucket, "BlockPublicPolicy");
}
