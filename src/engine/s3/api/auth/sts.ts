/**
 * STS, which MinIO serves at `/` of its S3 port. AssumeRole gives a temporary key with the rights of the
 * key that signs, and ignores `RoleArn`. AssumeRoleWithWebIdentity gives one for a provider's token.
 */

import { lenientText } from "../../../base/bytes.ts";
import { type Task, taskOf } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import { authorOf, SESSION_SECONDS } from "../../metadata/issuers.ts";
import { INLINE_POLICY_BYTES_MAX, keyRow, rowKeys } from "../../metadata/schema.ts";
import { compactPolicy } from "../../policy/named-policy.ts";
import { notImplemented, type S3Code, S3Error } from "../../protocol/errors.ts";
import type { RequestTarget, S3Request, S3Response } from "../../protocol/request.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { accountEffect } from "../access/key-rights.ts";
import { element, isoTime, leaf } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { jsonResponse } from "../own-operations.ts";
import type { Form, SessionTerms, SignIn } from "../sign-in/sign-in.ts";
import { ACCESS_RESOURCE } from "../survey/answer.ts";
import { logSignIn } from "./access-lines.ts";
import { parseStsSignature } from "./auth.ts";
import { authenticate } from "./caller.ts";
import { checkKeyExpiry } from "./find-key.ts";
import { issueSession, type TemporaryKey } from "./session.ts";

const BODY_BYTES_MAX = 64 * 1_024;
/** The parameters that would narrow or guard a session, and that Cairn cannot honour. */
const UNSUPPORTED = /^(PolicyArns\.|SerialNumber$|TokenCode$)/;
const STS_CODES: Partial<Record<S3Code, string>> = {
  InvalidAccessKeyId: "InvalidClientTokenId",
  InvalidArgument: "ValidationError",
  MalformedPolicy: "MalformedPolicyDocument",
};

export function isStsCall({ method, headers }: S3Request, target: RequestTarget): boolean {
  if (target.bucket || target.query.has(ACCESS_RESOURCE)) return false;
  if (method === "OPTIONS" && headers.get("access-control-request-method") === "POST") return true;
  const isForm = headers.get("content-type")?.startsWith("application/x-www-form-urlencoded");
  return target.query.has("Action") || (method === "POST" && isForm === true);
}

const stsResponse = (status: number, root: string, ...children: string[]): S3Response => ({
  status,
  headers: { "content-type": "text/xml", "cache-control": "no-store" },
  body: `<${root} xmlns="https://sts.amazonaws.com/doc/2011-06-15/">${children.join("")}</${root}>`,
});

/** Builds an error in the format of STS, whose clients cannot parse an S3 error. */
export function stsErrorResponse(
  { code, message, status, extras }: S3Error,
  id: string,
): S3Response {
  const fields = [leaf("Code", STS_CODES[code] ?? code), leaf("Message", message)];
  const error = element("Error", leaf("Type", status < 500 ? "Sender" : "Receiver"), ...fields);
  const response = stsResponse(status, "ErrorResponse", error, leaf("RequestId", id));
  return { ...response, headers: { ...response.headers, ...extras.headers } };
}

function durationSecondsIn(given: string | undefined): number | null {
  if (!given) return null;
  const [seconds, { min, max }] = [Number(given), SESSION_SECONDS];
  if (Number.isInteger(seconds) && seconds >= min && seconds <= max) return seconds;
  throw new S3Error("InvalidArgument", `DurationSeconds must be from ${min} to ${max}.`);
}

function termsIn(form: Form): SessionTerms {
  const unsupported = [...form.keys()].find((name) => UNSUPPORTED.test(name));
  if (unsupported !== undefined) throw notImplemented(`The parameter ${unsupported}`);
  const [seconds, given] = [durationSecondsIn(form.get("DurationSeconds")), form.get("Policy")];
  return { seconds, inlinePolicy: given ? compactPolicy(given, INLINE_POLICY_BYTES_MAX) : null };
}

const keyElements = (issued: TemporaryKey, arn: string): string[] => [
  element("AssumedRoleUser", leaf("Arn", arn), leaf("AssumedRoleId", issued.accessKey)),
  element(
    "Credentials",
    leaf("AccessKeyId", issued.accessKey),
    leaf("SecretAccessKey", issued.secretKey),
    leaf("SessionToken", issued.token),
    leaf("Expiration", isoTime(issued.expiresMs).replace(".000", "")),
  ),
];

export function* answerSts(call: S3Call, target: RequestTarget, signIn: SignIn): Task<S3Response> {
  const body = yield* call.payload(BODY_BYTES_MAX).bytes();
  const form = new Map([...target.query, ...new URLSearchParams(lenientText(body))]);
  const ofConsole = call.request.port === "console" && signIn.answerConsole(call, form);
  if (ofConsole) return jsonResponse(yield* taskOf(ofConsole));
  const action = form.get("Action");
  if (action !== "AssumeRole" && action !== "AssumeRoleWithWebIdentity")
    throw notImplemented("Any action of STS other than AssumeRole and AssumeRoleWithWebIdentity");
  const elements =
    action === "AssumeRole"
      ? yield* assumeRole(call, target, form, body)
      : yield* assumeWithToken(call, form, signIn);
  const metadata = element("ResponseMetadata", leaf("RequestId", call.id));
  return stsResponse(200, `${action}Response`, element(`${action}Result`, ...elements), metadata);
}

function* assumeWithToken(call: S3Call, form: Form, signIn: SignIn): Task<string[]> {
  call.applicant = {};
  const { issuer, claims, ...issued } = yield* taskOf(signIn.assume(call, form, termsIn(form)));
  return [
    leaf("SubjectFromWebIdentityToken", claims.sub),
    leaf("Audience", issuer.audience),
    leaf("Provider", claims.iss),
    ...keyElements(issued, `arn:aws:sts:::assumed-role/${authorOf(issuer.name, claims.sub)}`),
  ];
}

function* assumeRole(
  call: S3Call,
  target: RequestTarget,
  form: Form,
  body: Uint8Array,
): Task<string[]> {
  const { services, request } = call;
  const { deps, clock } = services.table;
  const claim = parseStsSignature(request, body, call.nowMs);
  yield* readBarrier(deps);
  yield* fetchAgreedTime(call);
  authenticate(call, target, claim);
  const { key } = call.caller;
  const row = key && deps.read((rows) => rows.get(rowKeys.accessKey(key.accessKey), keyRow));
  if (key === null || (key.identity?.kind ?? "user") !== "user")
    throw new S3Error("AccessDenied", "A service account or a temporary key cannot assume a role.");
  if (accountEffect(call, "sts:AssumeRole") === "deny") throw new S3Error("AccessDenied");
  const { seconds, inlinePolicy: policy } = termsIn(form);
  const nowMs = call.agreedMs ?? (yield* clock.presentMs());
  checkKeyExpiry(key, nowMs);
  const expiresMs = (Math.floor(nowMs / 1_000) + (seconds ?? SESSION_SECONDS.usual)) * 1_000;
  const [parent, generation] = [key.accessKey, row?.identity?.generation ?? 0];
  const issued = issueSession(services, key, { parent, generation, expiresMs, policy });
  logSignIn(call, expiresMs);
  return keyElements(issued, `arn:aws:iam:::user/${parent}`);
}
