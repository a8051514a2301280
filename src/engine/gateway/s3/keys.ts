/**
 * Access keys and their grants. The root key is derived from the cluster secret and has every
 * right. The secrets of other keys are stored sealed with AES-256-GCM under the cluster secret, which
 * is never in the store, so a dump or a sync of the store reveals none of them.
 */
import { createCipheriv, createDecipheriv, hkdfSync } from "node:crypto";
import { concatBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Rows } from "../../table/rows.ts";
import { keyRow, rowKeys } from "../../table/schema.ts";
import { isBucketName } from "./request.ts";
import { signingKey } from "./sigv4.ts";

/** Read, write, list, delete; and admin: create, delete and configure the bucket. */
export type Right = "r" | "w" | "l" | "d" | "a";
export type Grant = {
  readonly bucket: string;
  /** Null: the whole bucket. */
  readonly prefix: string | null;
  readonly rights: string;
};
export type Credentials = { readonly accessKey: string; readonly secretKey: string };
export type AccessKey = Credentials & { readonly grants: readonly Grant[] };

export const ALL_RIGHTS = "*:rwlda";
/** Signatures are accepted for any region. This one is reported to clients. */
export const REGION = "us-east-1";
export const KEY_RANDOM_BYTES = 42;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const CACHED_COUNT_MAX = 4_096;

/** `BUCKET[/PREFIX*]:RIGHTS`, where the bucket may be `*`. Throws USAGE. */
export function parseGrant(text: string): Grant {
  const [, bucket = "", prefix = null, rights = ""] =
    /^([^/]+?)(?:\/(.{0,255})\*)?:([rwlda]{1,5})$/su.exec(text) ?? [];
  if (bucket !== "*" && !isBucketName(bucket))
    throw new EngineError(
      "USAGE",
      `invalid grant ${JSON.stringify(text)}: expected BUCKET[/PREFIX*]:RIGHTS, with rights from rwlda`,
    );
  return { bucket, prefix: prefix === "" ? null : prefix, rights };
}

/** `right` null: any right. `key` null: the operation concerns the whole bucket. */
export function allows(
  grants: readonly Grant[],
  right: Right | null,
  bucket: string,
  key: string | null,
): boolean {
  return grants.some((grant) => {
    if (grant.bucket !== "*" && grant.bucket !== bucket) return false;
    if (right === null) return true;
    const isInside = grant.prefix === null || key?.startsWith(grant.prefix) === true;
    return isInside && grant.rights.includes(right);
  });
}

/** From `KEY_RANDOM_BYTES` secret bytes. */
export const credentialsOf = (random: Uint8Array): Credentials => ({
  accessKey: `CK${random.slice(0, 9).toHex().toUpperCase()}`,
  secretKey: random
    .slice(12, KEY_RANDOM_BYTES)
    .toBase64({ alphabet: "base64url" })
    .replace(/[-_]/g, "x"),
});

const derive = (secret: Uint8Array, purpose: string, length: number): Uint8Array =>
  new Uint8Array(hkdfSync("sha256", secret, new Uint8Array(0), utf8(purpose), length));

export const rootCredentials = (clusterSecret: Uint8Array): Credentials =>
  credentialsOf(derive(clusterSecret, "cairn s3 root key", KEY_RANDOM_BYTES));

export class Keyring {
  readonly root: AccessKey;
  /** Seals the keys of encrypted objects. */
  readonly dataSealingKey: Uint8Array;
  private readonly sealingKey: Uint8Array;
  /** A key's secret and grants never change. Whether it is revoked is read on every request. */
  private readonly opened = new Map<string, AccessKey>();
  private readonly signingKeys = new Map<string, Uint8Array>();

  constructor(clusterSecret: Uint8Array) {
    this.root = { ...rootCredentials(clusterSecret), grants: [parseGrant(ALL_RIGHTS)] };
    this.dataSealingKey = derive(clusterSecret, "cairn s3 data key sealing", 32);
    this.sealingKey = derive(clusterSecret, "cairn s3 key sealing", 32);
  }

  /** `nonce` must be 12 random bytes. */
  seal({ accessKey, secretKey }: Credentials, nonce: Uint8Array): Uint8Array {
    const cipher = createCipheriv("aes-256-gcm", this.sealingKey, nonce).setAAD(utf8(accessKey));
    return concatBytes(nonce, cipher.update(utf8(secretKey)), cipher.final(), cipher.getAuthTag());
  }

  /** Null if the key is unknown or revoked. */
  find(rows: Rows, accessKey: string): AccessKey | null {
    const row = rows.get(rowKeys.accessKey(accessKey), keyRow);
    if (row === null) return accessKey === this.root.accessKey ? this.root : null;
    if (row.isRevoked) return null;
    return cached(this.opened, accessKey, () => ({
      accessKey,
      secretKey: this.unseal(accessKey, row.sealed),
      grants: row.grants.map(parseGrant),
    }));
  }

  signingKeyOf({ accessKey, secretKey }: Credentials, scope: string): Uint8Array {
    return cached(this.signingKeys, `${accessKey}/${scope}`, () => signingKey(secretKey, scope));
  }

  private unseal(accessKey: string, sealed: Uint8Array): string {
    try {
      const cipher = createDecipheriv("aes-256-gcm", this.sealingKey, sealed.slice(0, NONCE_BYTES));
      cipher.setAAD(utf8(accessKey)).setAuthTag(sealed.slice(-TAG_BYTES));
      const plain = cipher.update(sealed.slice(NONCE_BYTES, -TAG_BYTES));
      return fromUtf8(concatBytes(plain, cipher.final()));
    } catch (cause) {
      const detail = `key ${accessKey} was sealed with another cluster.secret than this node has`;
      throw new EngineError("BAD_CONFIG", detail, { cause });
    }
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
