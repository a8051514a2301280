/**
 * PostObject: an upload from an HTML form. Its credentials are in the form: a policy document, signed
 * with either version, that must cover every other field. The file is read only after the policy's
 * signature, its conditions and the caller's permissions have been checked. A form without
 * credentials is an anonymous request.
 */

import { fromBase64, fromUtf8, utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import type { AccessKey } from "../../policy/keys.ts";
import { checksumHeaders, checksumIn } from "../../protocol/checksums.ts";
import { S3Error } from "../../protocol/errors.ts";
import { checkKey, headerValue, type S3Response, uriEncode } from "../../protocol/request.ts";
import { ALGORITHM, hmacHex, isSameSignature, parseAmzTime } from "../../protocol/sigv4.ts";
import { refuseUnsupported } from "../../protocol/unsupported.ts";
import { dropBarredAcl } from "../access/barred-acl.ts";
import { timeForExpiry, withTags } from "../access/context.ts";
import { DeniedByRule } from "../access/decision.ts";
import { hideMissingBucket } from "../access/key-rights.ts";
import { Permissions } from "../access/permissions.ts";
import { parseCredential, sigV2Refused } from "../auth/auth.ts";
import { TOKEN_HEADER } from "../auth/caller.ts";
import { checkKeyExpiry, findKey } from "../auth/find-key.ts";
import { signatureV2 } from "../auth/sigv2.ts";
import { formFileSource, MultipartForm } from "../body/form.ts";
import { leaf, parseXml, xmlResponse } from "../body/xml.ts";
import { ANONYMOUS, BODY_BYTES_MAX, type S3Call } from "../call.ts";
import { attributesIn, tagsIn } from "./attributes.ts";
import { storeObject } from "./object-write.ts";

type Fields = ReadonlyMap<string, string>;
type Sizes = { readonly min: number; readonly max: number };

/** The fields that a policy need not mention. */
const EXEMPT = /^(policy|x-amz-signature|signature|awsaccesskeyid|x-ignore-.*)$/;

const invalidPolicy = (detail: string): S3Error => new S3Error("InvalidPolicyDocument", detail);
const denied = (detail: string): S3Error =>
  new S3Error("AccessDenied", `Invalid according to Policy: ${detail}`);

function required(fields: Fields, name: string): string {
  const value = fields.get(name);
  if (value === undefined) throw new S3Error("InvalidArgument", `The form has no field ${name}.`);
  return value;
}

const CREDENTIAL_FIELDS = [
  "awsaccesskeyid",
  "signature",
  "x-amz-credential",
  "x-amz-signature",
  TOKEN_HEADER,
];

function authenticate(call: S3Call, fields: Fields, nowMs: number): void {
  const { keyring, signatureV2: allowsV2 } = call.services;
  const isV2 = fields.has("awsaccesskeyid") || fields.has("signature");
  const check = (accessKey: string, field: string, sign: (key: AccessKey) => string): void => {
    const given = required(fields, field);
    const token = fields.get(TOKEN_HEADER);
    const key =
      accessKey.length > 128 ? null : call.read((rows) => findKey(keyring, rows, accessKey, token));
    if (key === null) throw new S3Error("InvalidAccessKeyId");
    if (!isSameSignature(given, sign(key))) throw new S3Error("SignatureDoesNotMatch");
    checkKeyExpiry(key, nowMs);
    const signedMs = isV2 ? Number.NaN : parseAmzTime(required(fields, "x-amz-date"));
    const signature = { version: isV2 ? "AWS" : ALGORITHM, place: "POST", signedMs } as const;
    call.caller = { ...ANONYMOUS, key, signature };
  };
  call.caller = ANONYMOUS;
  if (!CREDENTIAL_FIELDS.some((name) => fields.has(name))) return;
  const policy = required(fields, "policy");
  if (isV2) {
    if (!allowsV2) throw sigV2Refused();
    const accessKey = required(fields, "awsaccesskeyid");
    check(accessKey, "signature", ({ secretKey }) => signatureV2(secretKey, policy));
    return;
  }
  if (required(fields, "x-amz-algorithm") !== ALGORITHM)
    throw new S3Error("InvalidArgument", `x-amz-algorithm must be ${ALGORITHM}.`);
  const [credential, time] = [required(fields, "x-amz-credential"), required(fields, "x-amz-date")];
  const { accessKey, scope } = parseCredential(credential, time, "InvalidArgument");
  check(accessKey, "x-amz-signature", (key) => hmacHex(keyring.signingKeyOf(key, scope), policy));
}

function conditionsOf(policy: string, nowMs: number): readonly unknown[] {
  let document: { expiration?: unknown; conditions?: unknown };
  try {
    document = { ...JSON.parse(fromUtf8(fromBase64(policy) ?? new Uint8Array(0))) };
  } catch {
    throw invalidPolicy("The policy is not base64-encoded JSON.");
  }
  const { expiration, conditions } = document;
  const isTime = typeof expiration === "string" && /^\d{4}-\d\d-\d\dT.*Z$/.test(expiration);
  const expiresMs = isTime ? Date.parse(expiration) : Number.NaN;
  if (Number.isNaN(expiresMs) || !Array.isArray(conditions))
    throw invalidPolicy("The policy needs an expiration and a list of conditions.");
  if (expiresMs <= nowMs) throw denied("Policy expired.");
  return conditions;
}

/** Checks a form's fields against its POST policy, and returns the file sizes that the policy allows. */
function checkPolicy(fields: Fields, nowMs: number): Sizes {
  let sizes: Sizes = { min: 0, max: BODY_BYTES_MAX };
  if (!fields.has("policy")) return sizes;
  const covered = new Set<string>();
  const rules = conditionsOf(required(fields, "policy"), nowMs).flatMap((each): unknown[][] => {
    if (Array.isArray(each)) return [each];
    const pairs = typeof each === "object" && each !== null ? Object.entries(each) : [];
    if (pairs.length === 0) throw invalidPolicy("A condition is empty.");
    return pairs.map(([name, value]) => ["eq", `$${name}`, value]);
  });
  for (const [operator, first, second, ...rest] of rules) {
    const kind = rest.length === 0 ? String(operator).toLowerCase() : "";
    if (kind === "content-length-range") {
      const [min, max] = [Number(first), Number(second)];
      if (!(min >= 0 && max >= min)) throw invalidPolicy("content-length-range is not valid.");
      sizes = { min: Math.max(sizes.min, min), max: Math.min(sizes.max, max) };
      continue;
    }
    const isKnown = kind === "eq" || kind === "starts-with";
    if (!isKnown || typeof first !== "string" || typeof second !== "string" || first[0] !== "$")
      throw invalidPolicy("A condition is not valid.");
    const name = first.slice(1).toLowerCase();
    const value = fields.get(name) ?? "";
    if (kind === "eq" ? value !== second : !value.startsWith(second))
      throw denied(`the condition on ${name} failed.`);
    covered.add(name);
  }
  // A checksum field needs no condition, since it can only make the upload fail.
  for (const name of fields.keys())
    if (!covered.has(name) && !EXEMPT.test(name) && !name.startsWith("x-amz-checksum-"))
      throw denied(`no condition covers ${name}.`);
  return sizes;
}

/** Converts a form's fields into the headers of the equivalent PUT. */
function headersOf(fields: Fields): Map<string, string> {
  const headers = new Map<string, string>();
  for (const [name, value] of fields) {
    if (["key", "policy", "tagging"].includes(name) || EXEMPT.test(name)) continue;
    if (!/^[\w.-]+$/.test(name)) throw new S3Error("InvalidArgument", "A field's name is invalid.");
    headers.set(name === "acl" ? "x-amz-acl" : name, headerValue(name, value));
  }
  return headers;
}

export function* postObject(call: S3Call): Task<S3Response> {
  const { bucketName: bucket } = call;
  const form = new MultipartForm(call.request);
  yield* form.readFields();
  const { fields } = form;
  const key = checkKey(required(fields, "key").replaceAll(/\$\{filename\}/g, () => form.filename));
  if (key === "") throw new S3Error("InvalidArgument", "The key is empty.");
  call.objectKey = key;
  const nowMs = yield* timeForExpiry(call);
  authenticate(call, fields, nowMs);
  const sizes = checkPolicy(new Map([...fields, ["bucket", bucket], ["key", key]]), nowMs);
  const tagging = fields.get("tagging");
  const given =
    tagging === undefined
      ? headersOf(fields)
      : withTags(headersOf(fields), tagsIn(parseXml(utf8(tagging), "Tagging")));
  // S3 ignores the type that the browser sends with the file, and MinIO stores it.
  if (call.services.minio !== undefined && !given.has("content-type"))
    given.set("content-type", headerValue("content-type", form.fileType));
  if (call.found === null) hideMissingBucket(call, bucket, key);
  dropBarredAcl(call, given, key);
  if (!new Permissions(call, { headers: given }).allowsNewObject(key)) throw new DeniedByRule(call);
  refuseUnsupported({ method: "POST", headers: given }, []);
  const attributes = attributesIn(call, given, key);
  const checks = { ...sizes, checksum: checksumIn(given), md5: given.get("content-md5") ?? null };
  const stored = yield* storeObject(call, key, formFileSource(form, checks), attributes, given);
  const etag = `"${stored.etag}"`;
  const location = call.urlOf(key);
  const headers = { etag, location, ...checksumHeaders(stored.checksum) };
  const redirect = given.get("success_action_redirect") ?? given.get("redirect");
  if (redirect !== undefined && /^https?:\/\//.test(redirect)) {
    const result = `bucket=${bucket}&key=${uriEncode(key)}&etag=${uriEncode(etag)}`;
    const joint = redirect.includes("?") ? "&" : "?";
    return { status: 303, headers: { ...headers, location: `${redirect}${joint}${result}` } };
  }
  const status = fields.get("success_action_status");
  if (status !== "201") return { status: status === "200" ? 200 : 204, headers };
  const named = [leaf("Location", location), leaf("Bucket", bucket), leaf("Key", key)];
  const created = xmlResponse("PostResponse", ...named, leaf("ETag", etag));
  return { ...created, status: 201, headers: { ...created.headers, ...headers } };
}
