/**
 * Access keys and their grants. The root key is derived from the cluster secret and has every
 * right. The secrets of other keys are stored sealed with AES-256-GCM under the cluster secret, which
 * is never in the store in the clear, so a dump or a sync of the store reveals none of them.
 */

import { hkdfSync } from "node:crypto";
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { isDroppedKey } from "../metadata/dropped-key.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { type KeyRow, keyRow, rowKeys } from "../metadata/schema.ts";
import { KEY_BYTES, type Random, seal, unseal } from "../protocol/cipher.ts";
import { isBucketName } from "../protocol/request.ts";
import { signingKey } from "../protocol/sigv4.ts";
import type { Policy, PolicyUser } from "./statement.ts";

/**
 * A right in an access key's grant: read, write, list, delete, admin (create, delete and configure the
 * bucket), keep (set retentions and legal holds), or bypass governance retention.
 */
export type Right = "r" | "w" | "l" | "d" | "a" | "k" | "b";
export type Grant = {
  readonly bucket: string;
  /** The prefix of the keys that the grant covers, or null for the whole bucket. */
  readonly prefix: string | null;
  readonly rights: string;
};

export const grantText = ({ bucket, prefix, rights }: Grant): string =>
  `${bucket}${prefix === null ? "" : `/${prefix}*`}:${rights}`;
export type S3Credentials = { readonly accessKey: string; readonly secretKey: string };
/** The rights of a user, a service account or a temporary key, beyond grants. */
export type KeyIdentity = {
  readonly kind: "user" | "service account" | "temporary key";
  /** Whose rights these are: the user itself, the parent, or a provider's `ISSUER/SUBJECT`. */
  readonly holder: string;
  readonly user: PolicyUser;
  /** The names of the policies that a provider's session has. */
  readonly webPolicies?: readonly string[];
  /** Each Allow of the holder's policies and of its groups' policies. */
  readonly allows: Policy;
  /** Each Deny of those policies and of the inline policy. */
  readonly denies: Policy;
  /** The inline policy, which must also allow an action; or null. */
  readonly inline: Policy | null;
  readonly needsTime: boolean;
  readonly expiresMs: number | null;
  /** The session token of a temporary key. */
  readonly token: string | null;
};
export type AccessKey = S3Credentials & {
  readonly grants: readonly Grant[];
  /** What its maker has called it. */
  readonly name?: string | undefined;
  /** Absent for a key that stands alone. */
  readonly identity?: KeyIdentity;
  /** The expiry of a key that stands alone, which also ends the keys that have its rights. */
  readonly ownerExpiresMs?: number | undefined;
};

/** Whether an access key ID is valid. A comma or slash would break a credential, and * and ? are policy wildcards. */
export const isAccessKey = (text: string): boolean =>
  /^[!-~]{1,128}$/.test(text) && !/[,/*?]/.test(text);

export const ALL_RIGHTS = "*:rwldakb";
/** The name by which the cluster remembers that a key came from settings. */
export const PRESET_KEY_NAME = "from-settings";
/** The region that is reported to clients. Signatures are accepted for any region. */
export const REGION = "us-east-1";
export const KEY_RANDOM_BYTES = 42;
export const DATA_KEY_CONTEXT = "cairn s3 data key";
const SECRET_MARK_PURPOSE = "cairn s3 secret mark ";
const SECRET_ID_BYTES = 8;
const CACHED_COUNT_MAX = 4_096;

/** Parses a grant, `BUCKET[/PREFIX*]:RIGHTS`, where the bucket may be `*`. Throws USAGE. */
export function parseGrant(text: string): Grant {
  const [, bucket = "", prefix = null, rights = ""] =
    /^([^/]+?)(?:\/(.{0,255})\*)?:([rwldakb]{1,7})$/su.exec(text) ?? [];
  if (bucket !== "*" && !isBucketName(bucket))
    throw new EngineError(
      "USAGE",
      `invalid grant ${JSON.stringify(text)}: expected BUCKET[/PREFIX*]:RIGHTS, with rights from rwldakb`,
    );
  return { bucket, prefix: prefix === "" ? null : prefix, rights };
}

export const grantsAllow = (...ask: Parameters<typeof grantFor>): boolean =>
  grantFor(...ask) !== undefined;

/** The first grant that gives a right on a key. A null `right` means any right, and a null `key` the whole bucket. */
export function grantFor(
  grants: readonly Grant[],
  right: Right | null,
  bucket: string,
  key: string | null,
): Grant | undefined {
  return grants.find((grant) => {
    if (grant.bucket !== "*" && grant.bucket !== bucket) return false;
    if (right === null) return true;
    const isInside = grant.prefix === null || key?.startsWith(grant.prefix) === true;
    return isInside && grant.rights.includes(right);
  });
}

/** Makes an access key and its secret from `KEY_RANDOM_BYTES` secret bytes. */
export const makeCredentials = (random: Uint8Array): S3Credentials => ({
  accessKey: `CK${random.slice(0, 9).toHex().toUpperCase()}`,
  secretKey: random
    .slice(12, KEY_RANDOM_BYTES)
    .toBase64({ alphabet: "base64url" })
    .replace(/[-_]/g, "x"),
});

export const deriveFromSecret = (secret: Uint8Array, purpose: string, length: number): Uint8Array =>
  new Uint8Array(hkdfSync("sha256", secret, new Uint8Array(0), utf8(purpose), length));

export const rootCredentials = (clusterSecret: Uint8Array): S3Credentials =>
  makeCredentials(deriveFromSecret(clusterSecret, "cairn s3 root key", KEY_RANDOM_BYTES));

/** Derives a public ID from a cluster secret, without revealing the secret. */
export const secretIdOf = (clusterSecret: Uint8Array): string =>
  deriveFromSecret(clusterSecret, "cairn secret id", SECRET_ID_BYTES).toHex();

/** The kind of value that the keyring encrypts: an access key's secret, a data key, a session, an issuer's secrets, a setting, or a restore's saved settings. */
export type SealPurpose = "access" | "data" | "session" | "issuer" | "setting" | "restore";
const SEALING = {
  access: "cairn s3 key sealing",
  data: "cairn s3 data key sealing",
  session: "cairn s3 session sealing",
  issuer: "cairn s3 issuer sealing",
  setting: "cairn setting sealing",
  restore: "cairn restore sealing",
} as const;

/** Encrypts stored keys under the current cluster secret, and decrypts them with it or an earlier secret. */
export class Keyring {
  readonly id: string;
  readonly secret: Uint8Array;
  /** The earlier cluster secrets, newest first. */
  readonly older: readonly Uint8Array[];
  readonly root: AccessKey;
  /** Caches decrypted keys by access key, grants and sealed secret: each request reads a key's row. */
  private readonly opened = new Map<string, AccessKey>();
  private readonly signingKeys = new Map<string, Uint8Array>();
  private readonly sealingKeys = new Map<string, Uint8Array>();
  private oldRoots: readonly string[] | null = null;

  constructor(secret: Uint8Array, older: readonly Uint8Array[] = []) {
    this.id = secretIdOf(secret);
    this.secret = secret;
    this.older = older;
    this.root = { ...rootCredentials(secret), name: "root", grants: [parseGrant(ALL_RIGHTS)] };
  }

  oldRootKeys(): readonly string[] {
    this.oldRoots ??= this.older.map((secret) => rootCredentials(secret).accessKey);
    return this.oldRoots;
  }

  /** Whether a key was the root key before a rotation, and nobody has taken any of its rights since. */
  wasRoot(accessKey: string, row: KeyRow | null): boolean {
    return row?.grants.includes(ALL_RIGHTS) === true && this.oldRootKeys().includes(accessKey);
  }

  /** Derives the sealing key from a cluster secret. `age` 0 selects the current secret. */
  sealingKey(purpose: SealPurpose, age = 0): Uint8Array {
    return cached(this.sealingKeys, `${purpose} ${age}`, () =>
      deriveFromSecret(this.older[age - 1] ?? this.secret, SEALING[purpose], KEY_BYTES),
    );
  }

  seal({ accessKey, secretKey }: S3Credentials, random: Random): Uint8Array {
    return seal(this.sealingKey("access"), accessKey, utf8(secretKey), random);
  }

  /** Decrypts a value, or returns null if none of the secrets sealed it. */
  open(purpose: SealPurpose, context: string, sealed: Uint8Array, fromAge = 0): Uint8Array | null {
    for (let age = fromAge; age <= this.older.length; age++) {
      const plain = unseal(this.sealingKey(purpose, age), context, sealed);
      if (plain !== null) return plain;
    }
    return null;
  }

  /** Re-encrypts a value under the current cluster secret. Returns null unless an earlier secret encrypted it. */
  resealed(
    purpose: SealPurpose,
    context: string,
    sealed: Uint8Array,
    random: Random,
  ): Uint8Array | null {
    const plain = this.open(purpose, context, sealed, 1);
    return plain && seal(this.sealingKey(purpose), context, plain, random);
  }

  isUnreadable(accessKey: string, row: { sealed: Uint8Array; isRevoked: boolean }): boolean {
    return !row.isRevoked && this.open("access", accessKey, row.sealed) === null;
  }

  /** Looks up an access key's own secret and grants. Returns null if it is unknown or has ended. See `findKey`. */
  find(
    rows: S3Rows,
    accessKey: string,
    row = rows.get(rowKeys.accessKey(accessKey), keyRow),
  ): AccessKey | null {
    if (row === null) return accessKey === this.root.accessKey ? this.root : null;
    if (row.isRevoked || isDroppedKey(row) || row.limits?.isDisabled) return null;
    return cached(
      this.opened,
      JSON.stringify([accessKey, row.grants, row.sealed.toBase64(), row.limits, row.name]),
      () => ({
        accessKey,
        secretKey: this.unseal(accessKey, row.sealed),
        grants: row.grants.map(parseGrant),
        name: row.name || undefined,
        ownerExpiresMs: row.limits?.expiresMs ?? undefined,
      }),
    );
  }

  /** Names a key's secret without revealing it. The name outlasts a rotation of the cluster secret. */
  secretMarkOf(accessKey: string, sealed: Uint8Array): string | undefined {
    const plain = this.open("access", accessKey, sealed);
    const first = this.older.at(-1) ?? this.secret;
    return plain
      ? deriveFromSecret(first, SECRET_MARK_PURPOSE + plain.toHex(), SECRET_ID_BYTES).toHex()
      : undefined;
  }

  signingKeyOf({ secretKey }: S3Credentials, scope: string): Uint8Array {
    return cached(this.signingKeys, `${secretKey}\n${scope}`, () => signingKey(secretKey, scope));
  }

  private unseal(accessKey: string, sealed: Uint8Array): string {
    const plain = this.open("access", accessKey, sealed);
    if (plain !== null) return fromUtf8(plain);
    const detail = `key ${accessKey} was sealed with another cluster.secret than this node has`;
    throw new EngineError("BAD_CONFIG", detail);
  }
}

function cached<T>(cache: Map<string, T>, name: string, make: () => T): T {
  let value = cache.get(name);
  if (value === undefined) {
    if (cache.size >= CACHED_COUNT_MAX) cache.clear();
    value = make();
    cache.set(name, value);
  }
  return value;
}
