/**
 * Establishes who sends a request: it finds the key that the signature names, verifies the signature,
 * and checks that the key has not expired.
 */
import type { Task } from "../../../host/task.ts";
import { rowKeys } from "../../metadata/schema.ts";
import { isAccessKey } from "../../policy/keys.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { RequestTarget } from "../../protocol/request.ts";
import { ALGORITHM, parseAmzTime, UNSIGNED_PAYLOAD } from "../../protocol/sigv4.ts";
import { timeForExpiry } from "../access/context.ts";
import { ANONYMOUS, type S3Call } from "../call.ts";
import { type SignatureClaim, sigV2Refused, verifyV2, verifyV4 } from "./auth.ts";
import { checkKeyExpiry, findKey } from "./find-key.ts";

export const TOKEN_HEADER = "x-amz-security-token";

/** Says why a key does not work. An unknown one is cut short, since it may be a secret in the wrong place. */
function unusableKey({ request, services }: S3Call, accessKey: string): S3Call["namedKey"] {
  const start = `${accessKey.slice(0, 4)}…`;
  if (request.headers.get(TOKEN_HEADER)) return { shown: start, fault: "Its session has ended." };
  const isKnown =
    isAccessKey(accessKey) &&
    services.table.deps.read((rows) => rows.has(rowKeys.accessKey(accessKey)));
  return isKnown
    ? { shown: accessKey, fault: "The key, or its parent, was deleted, dropped or disabled." }
    : { shown: start, fault: "The key is unknown." };
}

/** Verifies a claim, and makes its key the caller. It does not check whether the key has expired. */
export function authenticate(
  call: S3Call,
  target: RequestTarget,
  claim: SignatureClaim | null,
): void {
  const { request, services } = call;
  const token = request.headers.get(TOKEN_HEADER);
  const payloadHash = request.headers.get("x-amz-content-sha256") ?? UNSIGNED_PAYLOAD;
  if (claim === null) {
    if (token) throw new S3Error("InvalidToken", "A session token needs a signature.");
    call.caller = { ...ANONYMOUS, payloadHash };
    return;
  }
  if (!("scope" in claim || services.signatureV2)) throw sigV2Refused();
  const { keyring } = services;
  const key = services.table.deps.read((rows) => findKey(keyring, rows, claim.accessKey, token));
  call.namedKey = key === null ? unusableKey(call, claim.accessKey) : { shown: claim.accessKey };
  if (key === null)
    throw new S3Error("InvalidAccessKeyId", undefined, {
      fields: { AWSAccessKeyId: claim.accessKey },
    });
  const verify = (secretKey: string): void => {
    const place = request.headers.has("authorization") ? "REST-HEADER" : "REST-QUERY-STRING";
    if ("scope" in claim) {
      const { time, scope, signature: seed } = claim;
      const signer = {
        key: keyring.signingKeyOf({ ...key, secretKey }, scope),
        time,
        scope,
      };
      verifyV4(request, target, claim, signer);
      const signature = { version: ALGORITHM, place, signedMs: parseAmzTime(time) } as const;
      call.caller = { key, signature, payloadHash: claim.payloadHash, signing: { signer, seed } };
    } else {
      verifyV2(request, target, claim, secretKey);
      const signature = { version: "AWS", place, signedMs: Number.NaN } as const;
      call.caller = { key, signature, payloadHash, signing: null };
    }
  };
  try {
    verify(key.secretKey);
  } catch (error) {
    // A secret may be stored with white space around it, which Cairn's own clients drop.
    const trimmed = key.secretKey.trim();
    if (trimmed === key.secretKey || trimmed === "") throw error;
    verify(trimmed);
  }
}

export const canExpire = ({ caller }: S3Call): boolean =>
  (caller.key?.identity?.expiresMs ?? caller.key?.ownerExpiresMs) !== undefined;

/** Throws if the caller's key has expired by the voters' time. */
export function* refuseExpiredKey(call: S3Call): Task {
  if (call.caller.key !== null && canExpire(call))
    checkKeyExpiry(call.caller.key, yield* timeForExpiry(call));
}
