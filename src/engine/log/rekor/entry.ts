/**
 * Checks a Rekor v2 `CreateEntryRequest`, and builds the entry to log (docs/reference/rekor.md). Clients
 * build that entry again to verify it, so its bytes are fixed by RFC 8785. All its values are ASCII
 * without escapes, so it is enough that each object here lists its keys in ascending order.
 */
import { createHash, verify } from "node:crypto";
import { compareBytes, concatBytes, toBase64, tryFromUtf8, utf8 } from "../../base/bytes.ts";
import { ENTRY_BYTES_MAX } from "../format/entry.ts";
import { invalidRequest, listOf, messageOf, optionalBytesOf, requiredBytesOf } from "./message.ts";
import {
  ED25519_PH_ADVICE,
  REKOR_SHA256,
  type RekorHash,
  type RekorVerifier,
  readRekorVerifier,
  verifyDigest,
} from "./verifier.ts";

export const REKOR_ENTRY_VERSION = "0.0.2";
/** The most signatures of an envelope, and the most verifiers. Each pair may cost one verification. */
const SIGNATURES_MAX = 8;

export type RekorEntry = { readonly kind: "hashedrekord" | "dsse"; readonly body: Uint8Array };

const digestOf = ({ name }: RekorHash, bytes: Uint8Array): Uint8Array =>
  createHash(name).update(bytes).digest();

const hashOutput = ({ label }: RekorHash, digest: Uint8Array): object => ({
  algorithm: label,
  digest: toBase64(digest),
});

const recordedSignature = (content: Uint8Array, { recorded }: RekorVerifier): object => ({
  content: toBase64(content),
  verifier: recorded,
});

/** Checks a request's body and returns its entry. It yields between signatures. Throws USAGE. */
export function* rekorEntryOf(request: Uint8Array): Generator<void, RekorEntry> {
  const { hashedRekordRequestV002: hashed, dsseRequestV002: dsse } = messageOf(
    "the request",
    parseJson(request),
    ["hashedRekordRequestV002", "dsseRequestV002"],
  );
  if ((hashed === undefined) === (dsse === undefined))
    throw invalidRequest("the request needs either hashedRekordRequestV002 or dsseRequestV002");
  const kind = dsse === undefined ? "hashedrekord" : "dsse";
  const spec =
    kind === "dsse"
      ? { dsseV002: yield* dsseSpec(dsse) }
      : { hashedRekordV002: hashedSpec(hashed) };
  const body = utf8(JSON.stringify({ apiVersion: REKOR_ENTRY_VERSION, kind, spec }));
  if (body.length > ENTRY_BYTES_MAX)
    throw invalidRequest(`the entry has ${body.length} bytes, at most ${ENTRY_BYTES_MAX}`);
  return { kind, body };
}

function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(tryFromUtf8(bytes) ?? "");
  } catch (cause) {
    throw invalidRequest("the request is not JSON", cause);
  }
}

function hashedSpec(value: unknown): object {
  const request = messageOf("hashedRekordRequestV002", value, ["digest", "signature"]);
  const signature = messageOf("signature", request.signature, ["content", "verifier"]);
  const digest = requiredBytesOf("digest", request.digest);
  const content = requiredBytesOf("signature.content", signature.content);
  const verifier = readRekorVerifier(signature.verifier);
  const { name, hash } = verifier.algorithm;
  if (hash === null) throw invalidRequest(`${name} signs no digest, so it needs a DSSE envelope`);
  if (digest.length !== hash.bytes)
    throw invalidRequest(`digest has ${digest.length} bytes, but ${name} needs ${hash.bytes}`);
  if (!verifyDigest(verifier, digest, content))
    throw invalidRequest("the signature does not match the digest and the verifier");
  return { data: hashOutput(hash, digest), signature: recordedSignature(content, verifier) };
}

/** Reads a DSSE envelope. `signed` is its pre-authentication encoding, which the signatures cover. */
function readEnvelope(value: unknown): {
  payload: Uint8Array;
  signed: Uint8Array;
  signatures: Uint8Array[];
} {
  const envelope = messageOf("envelope", value, ["payload", "payloadType", "signatures"]);
  const { payloadType = "" } = envelope;
  if (typeof payloadType !== "string" || !payloadType.isWellFormed())
    throw invalidRequest("payloadType is not a string");
  const payload = optionalBytesOf("payload", envelope.payload);
  const head = `DSSEv1 ${utf8(payloadType).length} ${payloadType} ${payload.length} `;
  const signatures = listOf("signatures", envelope.signatures, SIGNATURES_MAX).map((each) =>
    requiredBytesOf("sig", messageOf("a signature", each, ["sig", "keyid"]).sig),
  );
  return { payload, signed: concatBytes(utf8(head), payload), signatures };
}

function* dsseSpec(value: unknown): Generator<void, object> {
  const request = messageOf("dsseRequestV002", value, ["envelope", "verifiers"]);
  const { payload, signed, signatures } = readEnvelope(request.envelope);
  const verified = new Map<string, object>();
  for (const each of listOf("verifiers", request.verifiers, SIGNATURES_MAX)) {
    const verifier = readRekorVerifier(each);
    const { name, hash } = verifier.algorithm;
    const digest = hash && digestOf(hash, signed);
    let isUsed = false;
    for (const signature of signatures) {
      yield;
      const isValid =
        digest === null
          ? verify(null, signed, verifier.key, signature)
          : verifyDigest(verifier, digest, signature);
      if (isValid) verified.set(toBase64(signature), recordedSignature(signature, verifier));
      isUsed ||= isValid;
    }
    if (!isUsed)
      throw invalidRequest(
        `a verifier of ${name} matches none of the envelope's signatures${hash === null ? `; ${ED25519_PH_ADVICE}` : ""}`,
      );
  }
  // The entry lists each signature once, in the order of their bytes.
  const sorted = new Set(signatures.sort(compareBytes).map(toBase64));
  if (verified.size < sorted.size)
    throw invalidRequest("a signature of the envelope matches none of the verifiers");
  return {
    payloadHash: hashOutput(REKOR_SHA256, digestOf(REKOR_SHA256, payload)),
    signatures: Array.from(sorted, (signature) => verified.get(signature)),
  };
}
