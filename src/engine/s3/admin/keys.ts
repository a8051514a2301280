/**
 * The admin routes behind `cairn s3 key`: list, create, update and revoke access keys.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { settingDigestOf } from "../api/buckets/if-setting.ts";
import { readBarrier, scanPages } from "../chunks/deps.ts";
import { credentialsIn, isLine } from "../identity/credentials.ts";
import type { Directory } from "../identity/directory.ts";
import { editUndeclared } from "../identity/edit.ts";
import { checkGrants } from "../identity/grants.ts";
import { refuseDeclared, touchesOfPlainKey } from "../identity/owners.ts";
import type { S3Command } from "../metadata/commands.ts";
import { isParentGone } from "../metadata/identities.ts";
import {
  GRANT_COUNT_MAX,
  type Identity,
  KEY_NAME_BYTES_MAX,
  type KeyRow,
  keyParts,
  keyRow,
  prefixes,
  rowKeys,
} from "../metadata/schema.ts";
import {
  ALL_RIGHTS,
  isAccessKey,
  KEY_RANDOM_BYTES,
  makeCredentials,
  type S3Credentials,
} from "../policy/keys.ts";
import { disabledAccountsIn, editorOf } from "./identities.ts";
import type { S3Admin } from "./routes.ts";

type Described = {
  readonly accessKey: string;
  readonly name: string | undefined;
  readonly grants: readonly string[];
};
type ListedKey = Described & {
  readonly isRoot: boolean;
  readonly isRevoked: boolean;
  /** Present for a user or a service account. */
  readonly identity: Identity | undefined;
  /** Names the key's present state, for the `ifDigest` of a change. */
  readonly digest?: string | undefined;
  /** Changes only when the key gets another secret. It comes with the digest. */
  readonly secretMark: string | undefined;
  /** Present for a key that stands alone, if it is disabled or expires. */
  readonly limits: NonNullable<KeyRow["limits"]> | undefined;
} & Record<"isUnreadable" | "wasRoot", true | undefined>;
type Given<Fields> = { readonly [Name in keyof Fields]?: Fields[Name] | undefined };

type Limits = Given<{ readonly isDisabled: boolean; readonly expiresMs: number | null }>;

const NO_GRANT = "a key needs a grant: to shut it out, disable or delete it";

const usage = (text: string): EngineError => new EngineError("USAGE", text);
const noKey = (accessKey: string): EngineError =>
  new EngineError("NOT_FOUND", `no access key ${JSON.stringify(accessKey)}`, {
    hint: "give the key's ID, which `cairn s3 key list` shows beside its name",
  });
const staleKey = (accessKey: string): EngineError =>
  new EngineError(
    "S3_CONFLICT",
    `somebody else has changed or deleted ${accessKey} since it was read`,
  );

function mustBeCurrent(
  directory: Directory,
  accessKey: string,
  ifDigest: string | undefined,
): void {
  const digest = settingDigestOf(directory.keys.storedBytes(accessKey));
  if ((ifDigest ?? digest) !== digest) throw staleKey(accessKey);
}

/** Commits a command on a key, unless `ifDigest` names a state that the key is no longer in. */
function* commitUnlessStale(
  { table }: S3Admin,
  command: Extract<S3Command, { kind: "update-key" | "revoke-key" }>,
  ifDigest: string | undefined,
): Task<void> {
  const row = table.deps.read((rows) => rows.guardOf(rowKeys.accessKey(command.accessKey)));
  // The leader then checks that the row is still this one.
  if (ifDigest !== undefined && ifDigest !== row.digest) throw staleKey(command.accessKey);
  const { error } = yield* table.commit({
    ...command,
    ifRow: ifDigest === undefined ? undefined : row,
  });
  if (error === "PreconditionFailed") throw staleKey(command.accessKey);
}

function checkDescription({ grants = [], name = "" }: Given<Described>, old?: KeyRow): void {
  if (grants.length > GRANT_COUNT_MAX)
    throw usage(`grants must be a list of at most ${GRANT_COUNT_MAX} strings`);
  checkGrants(grants, old?.grants);
  if (!isLine(name, 0, KEY_NAME_BYTES_MAX))
    throw usage(`a key's name is one line of at most ${KEY_NAME_BYTES_MAX} bytes`);
}

export function* listKeys(
  admin: S3Admin,
  hasDigests = false,
): Task<{ readonly keys: readonly ListedKey[] }> {
  const { deps } = admin.table;
  yield* readBarrier(deps);
  const keyring = admin.view.secret.isWrong() ? null : admin.keyring;
  const root = keyring?.root.accessKey;
  const oldRoots = new Set(keyring?.oldRootKeys());
  const plain = {
    name: undefined,
    isUnreadable: undefined,
    wasRoot: undefined,
    identity: undefined,
    limits: undefined,
    secretMark: undefined,
  };
  const keys: ListedKey[] =
    root === undefined
      ? []
      : [{ accessKey: root, grants: [ALL_RIGHTS], isRoot: true, isRevoked: false, ...plain }];
  const isOrphan = ({ parent, generation }: Identity): boolean =>
    parent !== null &&
    deps.read((rows) => isParentGone(rows.get(rowKeys.accessKey(parent), keyRow), generation));
  // biome-ignore lint/correctness/useYield: a page needs no waiting
  yield* scanPages(deps, prefixes.accessKey, function* (page) {
    for (const { key, value } of page) {
      const accessKey = keyParts.name(key);
      const row = keyRow.decode(value);
      const identity = row.identity ?? undefined;
      if (identity !== undefined && (row.isRevoked || isOrphan(identity))) continue;
      const name = row.name ?? undefined;
      const { grants, isRevoked } = row;
      const isUnreadable = (keyring?.isUnreadable(accessKey, row) ?? !isRevoked) || undefined;
      const wasRoot = oldRoots.has(accessKey) || undefined;
      if (accessKey === root) Object.assign(keys[0] ?? {}, { isRevoked });
      else
        keys.push({
          accessKey,
          name,
          grants,
          isRoot: false,
          isRevoked,
          isUnreadable,
          wasRoot,
          identity,
          limits: row.limits ?? undefined,
          digest: hasDigests ? settingDigestOf(value) : undefined,
          secretMark: hasDigests ? keyring?.secretMarkOf(accessKey, row.sealed) : undefined,
        });
    }
  });
  return { keys };
}

export function* createKey(
  admin: S3Admin,
  request: Given<S3Credentials & Described> & Pick<Limits, "expiresMs"> & Pick<Described, "grants">,
): Task<S3Credentials & Described> {
  const { table, keyring, view } = admin;
  checkDescription(request);
  const credentials = credentialsIn(request) ?? makeCredentials(view.random(KEY_RANDOM_BYTES));
  if (request.grants.length === 0) throw usage("a key needs a grant");
  const { accessKey } = credentials;
  const grants = [...request.grants];
  const name = request.name || null;
  const taken = new EngineError(
    "S3_CONFLICT",
    `the access key ${accessKey} exists already, or was revoked`,
  );
  // The root key has no row, and a row with its ID would override it.
  if (accessKey === keyring.root.accessKey) throw taken;
  const { expiresMs = null } = request;
  if (expiresMs === null) {
    const sealed = keyring.seal(credentials, view.random);
    const done = yield* table.commit({ kind: "create-key", accessKey, sealed, grants, name });
    if (done.error !== "") throw taken;
  } else
    yield* editUndeclared(editorOf(admin), "", (directory) => {
      if (directory.keys.get(accessKey) !== null) throw taken;
      const secret = credentials.secretKey;
      directory.setPlainKey(accessKey, { secret, grants, expiresMs, name: request.name });
    });
  return { ...credentials, name: name ?? undefined, grants };
}

/** Changes the grants or the name of any key. One that stands alone may also get limits and a new secret. */
export function* updateKey(
  admin: S3Admin,
  request: Given<Described & { ifDigest: string; secretKey: string }> &
    Limits &
    Pick<Described, "accessKey">,
): Task<Described & { disabledAccounts: string[] | undefined }> {
  const { table, keyring } = admin;
  const { accessKey, grants, ifDigest, name, secretKey: secret, isDisabled, expiresMs } = request;
  const isOfPlainKey = [secret, isDisabled, expiresMs].some((each) => each !== undefined);
  if (!isOfPlainKey && grants === undefined && name === undefined)
    throw usage("give the key new grants, a name, a secret, a state or an expiry");
  if (accessKey === keyring.root.accessKey)
    throw usage("the root key cannot be changed: `cairn secret rotate` replaces it");
  const alive = (row: KeyRow | null): KeyRow => {
    if (row === null) throw noKey(accessKey);
    if (row.isRevoked) throw new EngineError("NOT_FOUND", `the access key ${accessKey} is revoked`);
    return row;
  };
  const read = (): KeyRow =>
    alive(
      isAccessKey(accessKey)
        ? table.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow))
        : null,
    );
  // Check that the key exists first: the commit may upgrade the metadata format, which a typo must not
  // do.
  yield* readBarrier(table.deps);
  const old = read();
  checkDescription(request, old);
  const parent = old.identity?.parent;
  if (parent && grants !== undefined)
    throw usage(`${accessKey} has the rights of ${parent}, and no grants of its own`);
  if (old.identity === null && grants?.length === 0) throw usage(NO_GRANT);
  let disabledAccounts: string[] | undefined;
  if (isOfPlainKey)
    disabledAccounts = yield* editUndeclared(editorOf(admin), "", (directory) => {
      mustBeCurrent(directory, accessKey, ifDigest);
      alive(directory.keys.get(accessKey));
      directory.setPlainKey(accessKey, { grants, name, secret, isDisabled, expiresMs });
      return disabledAccountsIn(directory);
    });
  else {
    if (name !== undefined && name !== old.name)
      yield* refuseDeclared(table, touchesOfPlainKey(accessKey, "name"));
    const update = { accessKey, grants: grants ? [...grants] : null, name: name ?? null };
    yield* commitUnlessStale(admin, { kind: "update-key", ...update }, ifDigest);
  }
  const row = read();
  return { accessKey, name: row.name ?? undefined, grants: row.grants, disabledAccounts };
}

/** Throws if settings declare a key, which their next start could not bring back after a revocation. */
function* mustBeRevocable({ table }: S3Admin, accessKey: string): Task {
  const row = table.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow));
  if (row === null || row.isRevoked) return;
  const section = row.identity?.parent ? "serviceAccounts" : "users";
  if (row.identity !== null) yield* refuseDeclared(table, [{ section, name: accessKey }]);
  else yield* refuseDeclared(table, touchesOfPlainKey(accessKey, "secret"));
}

/** Revokes a key for good. With `freesName` it deletes a user or a service account, as `s3 user delete` does. */
export function* revokeKey(
  admin: S3Admin,
  {
    accessKey,
    ifDigest,
    freesName,
  }: Given<{ ifDigest: string; freesName: boolean }> & Pick<Described, "accessKey">,
): Task<{ accessKey: string; isRevoked: true; isRoot: true | undefined }> {
  const { deps } = admin.table;
  yield* readBarrier(deps);
  const isKnown =
    isAccessKey(accessKey) &&
    (deps.read((rows) => rows.has(rowKeys.accessKey(accessKey))) ||
      accessKey === admin.keyring.root.accessKey);
  if (!isKnown) throw noKey(accessKey);
  yield* mustBeRevocable(admin, accessKey);
  if (freesName)
    yield* editUndeclared(editorOf(admin), "", (directory) => {
      mustBeCurrent(directory, accessKey, ifDigest);
      if (directory.find(accessKey) === null)
        throw new EngineError("NOT_FOUND", `there is no user or service account ${accessKey}`);
      directory.deleteKey(accessKey);
    });
  else yield* commitUnlessStale(admin, { kind: "revoke-key", accessKey }, ifDigest);
  const isRoot = accessKey === admin.view.secret.keyring()?.root.accessKey;
  return { accessKey, isRevoked: true, isRoot: isRoot || undefined };
}
