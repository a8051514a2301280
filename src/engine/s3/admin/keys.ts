/**
 * The admin routes behind `cairn s3 key`: list, create, update and revoke access keys.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import {
  ALL_RIGHTS,
  isAccessKey,
  KEY_RANDOM_BYTES,
  makeCredentials,
  parseGrant,
  type S3Credentials,
} from "../api/auth/keys.ts";
import { OWNER_ID } from "../api/unsupported.ts";
import { commit, readBarrier, scanPages } from "../chunks/deps.ts";
import {
  GRANT_COUNT_MAX,
  KEY_NAME_BYTES_MAX,
  keyParts,
  keyRow,
  prefixes,
  rowKeys,
} from "../metadata/schema.ts";
import type { S3Admin } from "./routes.ts";

/** The shortest secret key, as in MinIO. */
const SECRET_BYTES_MIN = 8;
const SECRET_BYTES_MAX = 128;
/** The author names in audit records for changes that no access key made. No key may have such a name. */
const AUTHORS = [OWNER_ID, "lifecycle", "anonymous"];

type Described = {
  readonly accessKey: string;
  readonly name: string | undefined;
  readonly grants: readonly string[];
};
type ListedKey = Described & {
  readonly isRoot: boolean;
  readonly isRevoked: boolean;
} & Record<"isUnreadable" | "wasRoot", true | undefined>;
type Given<Fields> = { readonly [Name in keyof Fields]?: Fields[Name] | undefined };

const usage = (text: string): EngineError => new EngineError("USAGE", text);
const noKey = (accessKey: string): EngineError =>
  new EngineError("NOT_FOUND", `no access key ${JSON.stringify(accessKey)}`);

function isLine(text: string, bytesMin: number, bytesMax: number): boolean {
  if (/[\p{Cc}\p{Cs}]/u.test(text)) return false;
  const { length } = utf8(text);
  return length >= bytesMin && length <= bytesMax;
}

function checkDescription({ grants = [], name = "" }: Given<Described>): void {
  if (grants.length > GRANT_COUNT_MAX)
    throw usage(`grants must be a list of at most ${GRANT_COUNT_MAX} strings`);
  for (const grant of grants) parseGrant(grant);
  if (!isLine(name, 0, KEY_NAME_BYTES_MAX))
    throw usage(`a key's name is one line of at most ${KEY_NAME_BYTES_MAX} bytes`);
}

/** Returns the validated credentials of a request, or null if the node is to generate them. */
export function credentialsIn({
  accessKey,
  secretKey,
}: Given<S3Credentials>): S3Credentials | null {
  if (accessKey === undefined && secretKey === undefined) return null;
  if (accessKey === undefined || secretKey === undefined)
    throw usage("a key needs both its access key and its secret");
  if (!isAccessKey(accessKey))
    throw usage(
      `invalid access key ${JSON.stringify(accessKey)}: expected at most 128 ASCII letters, digits and punctuation marks, without any of ,/*?`,
    );
  if (AUTHORS.includes(accessKey))
    throw usage(`the access key ${accessKey} is reserved: audit records use that name`);
  if (!isLine(secretKey, SECRET_BYTES_MIN, SECRET_BYTES_MAX))
    throw usage(`a secret is one line of ${SECRET_BYTES_MIN} to ${SECRET_BYTES_MAX} bytes`);
  return { accessKey, secretKey };
}

export function* listKeys(admin: S3Admin): Task<{ readonly keys: readonly ListedKey[] }> {
  const { deps } = admin.table;
  yield* readBarrier(deps);
  const keyring = admin.view.secret.isWrong() ? null : admin.keyring;
  const root = keyring?.root.accessKey;
  const oldRoots = new Set(keyring?.oldRootKeys());
  const plain = { name: undefined, isUnreadable: undefined, wasRoot: undefined };
  const keys: ListedKey[] =
    root === undefined
      ? []
      : [{ accessKey: root, grants: [ALL_RIGHTS], isRoot: true, isRevoked: false, ...plain }];
  // biome-ignore lint/correctness/useYield: a page needs no waiting
  yield* scanPages(deps, prefixes.accessKey, function* (page) {
    for (const { key, value } of page) {
      const accessKey = keyParts.name(key);
      const row = keyRow.decode(value);
      const name = row.name ?? undefined;
      const { grants, isRevoked } = row;
      const isUnreadable = (keyring?.isUnreadable(accessKey, row) ?? !isRevoked) || undefined;
      const wasRoot = oldRoots.has(accessKey) || undefined;
      if (accessKey === root) Object.assign(keys[0] ?? {}, { isRevoked });
      else keys.push({ accessKey, name, grants, isRoot: false, isRevoked, isUnreadable, wasRoot });
    }
  });
  return { keys };
}

export function* createKey(
  { table, keyring, view }: S3Admin,
  request: Given<S3Credentials & Described> & Pick<Described, "grants">,
): Task<S3Credentials & Described> {
  checkDescription(request);
  const credentials = credentialsIn(request) ?? makeCredentials(view.random(KEY_RANDOM_BYTES));
  const { accessKey } = credentials;
  const grants = [...request.grants];
  const name = request.name || null;
  const taken = new EngineError(
    "S3_CONFLICT",
    `the access key ${accessKey} exists already, or was revoked`,
  );
  // The root key has no row, and a row with its ID would override it.
  if (accessKey === keyring.root.accessKey) throw taken;
  const sealed = keyring.seal(credentials, view.random);
  const done = yield* table.commit({ kind: "create-key", accessKey, sealed, grants, name });
  if (done.error !== "") throw taken;
  return { ...credentials, name: name ?? undefined, grants };
}

export function* updateKey(
  { table, keyring }: S3Admin,
  request: Given<Described> & Pick<Described, "accessKey">,
): Task<Described> {
  const { accessKey, grants, name = null } = request;
  checkDescription(request);
  if (grants === undefined && name === null) throw usage("give the key new grants or a new name");
  if (accessKey === keyring.root.accessKey) throw usage("the root key cannot be changed");
  const read = (): ReturnType<typeof keyRow.decode> => {
    const row = isAccessKey(accessKey)
      ? table.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow))
      : null;
    if (row === null) throw noKey(accessKey);
    if (row.isRevoked) throw new EngineError("NOT_FOUND", `the access key ${accessKey} is revoked`);
    return row;
  };
  // Check that the key exists first: the commit may upgrade the metadata format, which a typo must not
  // do.
  yield* readBarrier(table.deps);
  read();
  yield* table.commit({ kind: "update-key", accessKey, grants: grants ? [...grants] : null, name });
  const row = read();
  return { accessKey, name: row.name ?? undefined, grants: row.grants };
}

export function* revokeKey(
  admin: S3Admin,
  accessKey: string,
): Task<{ accessKey: string; isRevoked: true; isRoot: true | undefined }> {
  const { deps } = admin.table;
  yield* readBarrier(deps);
  const isKnown =
    isAccessKey(accessKey) &&
    (deps.read((rows) => rows.has(rowKeys.accessKey(accessKey))) ||
      accessKey === admin.keyring.root.accessKey);
  if (!isKnown) throw noKey(accessKey);
  yield* commit(deps, { kind: "revoke-key", accessKey });
  const isRoot = accessKey === admin.view.secret.keyring()?.root.accessKey;
  return { accessKey, isRevoked: true, isRoot: isRoot || undefined };
}
