/**
 * STS's AssumeRole, which MinIO serves at `/` of its S3 port. It gives a temporary key with the rights
 * of the key that signs, narrowed by an inline policy. Cairn has no roles, so `RoleArn` is ignored.
 */
import { lenientText } from "../../../base/bytes.ts";
import { toPromise } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import { USERS_FORMAT } from "../../metadata/format.ts";
import { INLINE_POLICY_BYTES_MAX, keyRow, rowKeys } from "../../metadata/schema.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { accountEffect } from "../access/key-rights.ts";
import { compactPolicy } from "../access/named-policy.ts";
import { element, isoTime, leaf } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { notImplemented, type S3Code, S3Error } from "../errors.ts";
import type { RequestTarget, S3Request, S3Response } from "../request.ts";
import { parseStsSignature } from "./auth.ts";
import { authenticate } from "./caller.ts";
import { issueSession } from "./session.ts";

const BODY_BYTES_MAX = 64 * 1_024;
/** The lifetimes of a temporary key, as in MinIO. */
const DURATION_S = { min: 900, usual: 3_600, max: 365 * 86_400 };
/** The parameters that would narrow or guard a session, and that Cairn cannot honour. */
const UNSUPPORTED = /^(PolicyArns\.|SerialNumber$|TokenCode$)/;
const STS_CODES: Partial<Record<S3Code, string>> = {
  InvalidAccessKeyId: "InvalidClientTokenId",
  InvalidArgument: "ValidationError",
  MalformedPolicy: "MalformedPolicyDocument",
};

export function isStsCall({ method, headers }: S3Request, target: RequestTarget): boolean {
  if (target.bucket) return false;
  const isForm = headers.get("content-type")?.startsWith("application/x-www-form-urlencoded");
  return target.query.has("Action") || (method === "POST" && isForm === true);
}

const stsResponse = (status: number, root: string, ...children: string[]): S3Response => ({
  status,
  headers: { "content-type": "text/xml", "cache-control": "no-store" },
  body: `<${root} xmlns="https://sts.amazonaws.com/doc/2011-06-15/">${children.join("")}</${root}>`,
});

/** Builds an error in the format of STS, whose clients cannot parse an S3 error. */
export function stsErrorResponse({ code, message, status }: S3Error, id: string): S3Response {
  const fields = [leaf("Code", STS_CODES[code] ?? code), leaf("Message", message)];
  const error = element("Error", leaf("Type", "Sender"), ...fields);
  return stsResponse(status, "ErrorResponse", error, leaf("RequestId", id));
}

function durationSecondsIn(given: string | undefined): number {
  const seconds = given ? Number(given) : DURATION_S.usual;
  if (Number.isInteger(seconds) && seconds >= DURATION_S.min && seconds <= DURATION_S.max)
    return seconds;
  const range = `${DURATION_S.min} to ${DURATION_S.max}`;
  throw new S3Error("InvalidArgument", `DurationSeconds must be from ${range}.`);
}

export async function assumeRole(
  call: S3Call,
  target: RequestTarget,
  id: string,
): Promise<S3Response> {
  const { services, request } = call;
  const { deps, clock } = services.table;
  const body = await call.payload(BODY_BYTES_MAX).bytes();
  const form = new Map([...target.query, ...new URLSearchParams(lenientText(body))]);
  if (form.get("Action") !== "AssumeRole")
    throw notImplemented("Any action of STS other than AssumeRole");
  const claim = parseStsSignature(request, body, call.nowMs);
  await toPromise(readBarrier(deps));
  await fetchAgreedTime(call);
  authenticate(call, target, claim);
  const { key } = call.caller;
  const row = key && deps.read((rows) => rows.get(rowKeys.accessKey(key.accessKey), keyRow));
  if (key === null || (key.identity?.kind ?? "user") !== "user")
    throw new S3Error("AccessDenied", "A service account or a temporary key cannot assume a role.");
  if (accountEffect(call, "sts:AssumeRole") === "deny") throw new S3Error("AccessDenied");
  const unsupported = [...form.keys()].find((name) => UNSUPPORTED.test(name));
  if (unsupported !== undefined) throw notImplemented(`The parameter ${unsupported}`);
  const durationMs = durationSecondsIn(form.get("DurationSeconds")) * 1_000;
  const given = form.get("Policy");
  const policy = given ? compactPolicy(given, INLINE_POLICY_BYTES_MAX) : null;
  // A node of an older release would refuse the token.
  await call.requireFormat(USERS_FORMAT, "a temporary key");
  const nowMs = call.agreedMs ?? (await toPromise(clock.presentMs()));
  const expiresMs = Math.floor(nowMs / 1_000) * 1_000 + durationMs;
  const [parent, generation] = [key.accessKey, row?.identity?.generation ?? 0];
  const issued = issueSession(services, key, { parent, generation, expiresMs, policy });
  const result = element(
    "AssumeRoleResult",
    element(
      "AssumedRoleUser",
      leaf("Arn", `arn:aws:iam:::user/${parent}`),
      leaf("AssumedRoleId", issued.accessKey),
    ),
    element(
      "Credentials",
      leaf("AccessKeyId", issued.accessKey),
      leaf("SecretAccessKey", issued.secretKey),
      leaf("SessionToken", issued.token),
      leaf("Expiration", isoTime(expiresMs).replace(".000", "")),
    ),
  );
  const metadata = element("ResponseMetadata", leaf("RequestId", id));
  return stsResponse(200, "AssumeRoleResponse", result, metadata);
}
