/**
 * Server-side encryption: the headers that ask for it, a bucket's default, and the keys. Each object
 * or upload has a random data key. Its row holds that key sealed: with the client's key (SSE-C), which
 * is never stored, or with one that is derived from the cluster secret (SSE-S3).
 */

import { createHmac } from "node:crypto";
import { fromBase64 } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import type { Task } from "../../../host/task.ts";
import { settingOf } from "../../metadata/lifecycle.ts";
import type { Encryption } from "../../metadata/schema.ts";
import { DATA_KEY_CONTEXT, type Keyring } from "../../policy/keys.ts";
import { KEY_BYTES, type Random, seal, unseal } from "../../protocol/cipher.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import { KEEP_CUSTOMER_KEY, KEEP_HEADER, type S3Response } from "../../protocol/request.ts";
import { element, leaf, malformedXml, xmlResponse } from "../body/xml.ts";
import type { S3Call, SettingCall } from "../call.ts";

const SSE = "x-amz-server-side-encryption";
const SOURCE_SSE = "x-amz-copy-source-server-side-encryption";
const AES256 = "AES256";

type Headers = S3Call["headers"];
/** A key that encrypts data keys: the customer's or the cluster's. */
export type WrappingKey = { readonly isCustomer: boolean; readonly key: Uint8Array };
export type DataKey = { readonly sealer: WrappingKey; readonly key: Uint8Array };
type BucketDefault = { readonly isBucketKeyEnabled: boolean; readonly blocksCustomerKeys: boolean };

const invalid = (text: string): S3Error => new S3Error("InvalidArgument", text);
const md5Of = (key: Uint8Array): string => Bun.MD5.hash(key, "base64");
export const clusterSealer = ({ services }: S3Call): WrappingKey => ({
  isCustomer: false,
  key: services.keyring.sealingKey("data"),
});
const defaultOf = (call: S3Call): BucketDefault | null =>
  call.services.table.deps.read((rows) => settingOf(rows, call.bucket.id, "encryption"));

/** Whether the request came over TLS, through a proxy that terminated TLS, or from this machine. */
const isPrivate = ({ request, headers }: S3Call): boolean =>
  request.isSecure ||
  headers.get("x-forwarded-proto") === "https" ||
  /^(127\.|::1$)/.test(request.address);

function customerSealer(call: S3Call, headers: Headers, prefix: string): WrappingKey | null {
  const [algorithm, text, md5] = ["algorithm", "key", "key-md5"].map((name) =>
    headers.get(`${prefix}-customer-${name}`),
  );
  if ((algorithm ?? text ?? md5) === undefined) return null;
  if (!isPrivate(call)) throw invalid("A request with a customer key must be made over HTTPS.");
  if (algorithm !== AES256) throw invalid(`${prefix}-customer-algorithm must be ${AES256}.`);
  const key = fromBase64(text ?? "");
  if (key?.length !== KEY_BYTES)
    throw invalid(`${prefix}-customer-key must be ${KEY_BYTES} bytes in base64.`);
  if (md5 !== md5Of(key)) throw invalid(`${prefix}-customer-key-MD5 must be the MD5 of the key.`);
  return { isCustomer: true, key };
}

function checkAlgorithm(algorithm: string): void {
  if (algorithm.startsWith("aws:")) throw notImplemented(`Encryption with ${algorithm}`);
  if (algorithm !== AES256) throw invalid(`The encryption algorithm must be ${AES256}.`);
}

/** Chooses a new object's encryption from the request, or else the bucket's default. Null means none. */
export function wrappingKeyFor(call: S3Call, headers: Headers = call.headers): WrappingKey | null {
  if (headers.get(KEEP_HEADER) === KEEP_CUSTOMER_KEY)
    throw invalid(
      "The object is encrypted with a customer key. Replace it with a client that has that key.",
    );
  const algorithm = headers.get(SSE);
  const customer = customerSealer(call, headers, SSE);
  if (algorithm !== undefined && customer !== null)
    throw invalid(`${SSE} cannot be used with a customer key.`);
  if (algorithm !== undefined) checkAlgorithm(algorithm);
  for (const name of [`${SSE}-aws-kms-key-id`, `${SSE}-context`])
    if (headers.has(name)) throw invalid(`${name} is only for encryption with aws:kms.`);
  const setting = defaultOf(call);
  if (customer !== null && setting?.blocksCustomerKeys === true)
    throw new S3Error("AccessDenied", "The bucket does not accept customer keys.");
  return customer ?? (algorithm !== undefined || setting !== null ? clusterSealer(call) : null);
}

export const newDataKey = (sealer: WrappingKey | null, random: Random): DataKey | null =>
  sealer && { sealer, key: random(KEY_BYTES) };

/** Wraps (encrypts) an object's data key, for storing in the object's metadata. */
export const wrapDataKey = (data: DataKey | null, random: Random): Encryption | null =>
  data && {
    isCustomer: data.sealer.isCustomer,
    sealedKey: seal(data.sealer.key, DATA_KEY_CONTEXT, data.key, random),
  };

/** Unwraps an object's data key. The request must have a customer key exactly if the object was stored with one. */
export function dataKeyOf(
  call: S3Call,
  encryption: Encryption | null,
  use: "read" | "copy" | "part",
): DataKey | null {
  const customer = customerSealer(call, call.headers, use === "copy" ? SOURCE_SSE : SSE);
  const algorithm = use === "copy" ? undefined : call.headers.get(SSE);
  if (
    algorithm !== undefined &&
    (use === "read" || algorithm !== AES256 || encryption?.isCustomer !== false)
  )
    throw invalid(`${SSE} is chosen when an object or upload is created.`);
  if (customer !== null && encryption?.isCustomer !== true)
    throw new S3Error("InvalidRequest", "The data is not encrypted with a customer key.");
  if (encryption === null) return null;
  if (customer === null && encryption.isCustomer)
    throw new S3Error(
      "InvalidRequest",
      "The data is encrypted with a customer key, which the request must provide.",
    );
  if (customer === null)
    return { sealer: clusterSealer(call), key: openDataKey(call.services.keyring, encryption) };
  const key = unseal(customer.key, DATA_KEY_CONTEXT, encryption.sealedKey);
  if (key !== null) return { sealer: customer, key };
  throw new S3Error(
    use === "part" ? "InvalidRequest" : "AccessDenied",
    "The data is encrypted with another customer key.",
  );
}

/** Verifies a customer key if the request has one. For upload operations that touch no data and need no key. */
export function checkCustomerKey(call: S3Call, encryption: Encryption | null): void {
  if (customerSealer(call, call.headers, SSE) !== null) dataKeyOf(call, encryption, "part");
}

/** Returns the ETag to store. Under a customer key it must not let anyone test a guess at the data. */
export const storedEtag = (data: DataKey | null, md5: string): string =>
  data?.sealer.isCustomer === true
    ? createHmac("sha256", data.key).update(md5).digest("hex").slice(0, md5.length)
    : md5;

/** Sets the response headers that report the data's encryption. */
export function setEncryptionHeaders(
  { responseHeaders }: Pick<S3Call, "responseHeaders">,
  sealer: (Pick<WrappingKey, "isCustomer"> & Partial<WrappingKey>) | null | undefined,
): void {
  if (sealer === null || sealer === undefined) return;
  responseHeaders[sealer.isCustomer ? `${SSE}-customer-algorithm` : SSE] = AES256;
  if (sealer.isCustomer && sealer.key !== undefined)
    responseHeaders[`${SSE}-customer-key-md5`] = md5Of(sealer.key);
}

export function getBucketEncryption(call: SettingCall): S3Response {
  const setting = call.read((rows) => settingOf<BucketDefault>(rows, call.bucket.id, "encryption"));
  if (setting === null) throw new S3Error("ServerSideEncryptionConfigurationNotFoundError");
  return xmlResponse(
    "ServerSideEncryptionConfiguration",
    element(
      "Rule",
      element("ApplyServerSideEncryptionByDefault", leaf("SSEAlgorithm", AES256)),
      leaf("BucketKeyEnabled", setting.isBucketKeyEnabled),
      setting.blocksCustomerKeys
        ? element("BlockedEncryptionTypes", leaf("EncryptionType", "SSE-C"))
        : "",
    ),
  );
}

export function* putBucketEncryption(call: S3Call): Task<S3Response> {
  const [rule, ...others] = (yield* call.xml("ServerSideEncryptionConfiguration")).all("Rule");
  const byDefault = rule?.child("ApplyServerSideEncryptionByDefault") ?? null;
  const blocks = rule?.child("BlockedEncryptionTypes") ?? null;
  if (rule === undefined || (byDefault ?? blocks) === null || others.length > 0)
    throw malformedXml(
      "The configuration must have one Rule, with ApplyServerSideEncryptionByDefault or BlockedEncryptionTypes.",
    );
  // As in S3, a rule that names no default has AES256.
  checkAlgorithm(byDefault?.required("SSEAlgorithm") ?? AES256);
  if (byDefault?.text("KMSMasterKeyID"))
    throw invalid("KMSMasterKeyID is only for encryption with aws:kms.");
  const blocked = blocks?.all("EncryptionType").map(({ content }) => content) ?? [];
  if (blocked.some((type) => type !== "NONE" && type !== "SSE-C"))
    throw malformedXml("EncryptionType must be NONE or SSE-C.");
  const setting: BucketDefault = {
    isBucketKeyEnabled: rule.text("BucketKeyEnabled") === "true",
    blocksCustomerKeys: blocked.includes("SSE-C"),
  };
  yield* call.commit({
    kind: "configure",
    ...call.inBucket,
    name: "encryption",
    json: JSON.stringify(setting),
  });
  return { status: 200, headers: {} };
}

/** Decrypts a data key that is sealed with the cluster's key. */
export function openDataKey(keyring: Keyring, { sealedKey }: Encryption): Uint8Array {
  const key = keyring.open("data", DATA_KEY_CONTEXT, sealedKey);
  if (key !== null) return key;
  throw new EngineError(
    "BAD_CONFIG",
    "the data was encrypted with another cluster.secret than this node has",
  );
}
