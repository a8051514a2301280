/**
 * The rules for an access key, a secret and a name that somebody has chosen. The console loads this file.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { isAccessKey, type S3Credentials } from "../policy/keys.ts";
import { OWNER_ID } from "../protocol/unsupported.ts";

/** The shortest secret key, as in MinIO. */
const SECRET_BYTES_MIN = 8;
const SECRET_BYTES_MAX = 128;
/** The author names in audit records for changes that no access key made. No key may have such a name. */
const AUTHORS = [OWNER_ID, "lifecycle", "anonymous"];

const usage = (text: string): EngineError => new EngineError("USAGE", text);

export function isLine(text: string, bytesMin: number, bytesMax: number): boolean {
  if (/[\p{Cc}\p{Cs}]/u.test(text)) return false;
  const { length } = utf8(text);
  return length >= bytesMin && length <= bytesMax;
}

export function checkName(what: "group" | "policy", name: string): void {
  if (!isLine(name, 1, 128) || name.includes(",") || name.trim() !== name)
    throw usage(`the name of a ${what} is one line of at most 128 bytes, without a comma`);
}

export function checkAccessKey(accessKey: string): void {
  if (!isAccessKey(accessKey))
    throw usage(
      `invalid access key ${JSON.stringify(accessKey)}: expected at most 128 ASCII letters, digits and punctuation marks, without any of ,/*?`,
    );
  if (AUTHORS.includes(accessKey))
    throw usage(`the access key ${accessKey} is reserved: audit records use that name`);
}

export function checkSecret(secretKey: string): void {
  if (!isLine(secretKey, SECRET_BYTES_MIN, SECRET_BYTES_MAX))
    throw usage(`a secret is one line of ${SECRET_BYTES_MIN} to ${SECRET_BYTES_MAX} bytes`);
}

/** Returns the validated credentials of a request, or null if the node is to generate them. */
export function credentialsIn({
  accessKey,
  secretKey,
}: { readonly [Name in keyof S3Credentials]?: string | undefined }): S3Credentials | null {
  if (accessKey === undefined && secretKey === undefined) return null;
  if (accessKey === undefined || secretKey === undefined)
    throw usage("a key needs both its access key and its secret");
  checkAccessKey(accessKey);
  checkSecret(secretKey);
  return { accessKey, secretKey };
}
