/** Signers that build Rekor requests, as a Sigstore client would. */
import { createHash, generateKeyPairSync, type KeyPairKeyObjectResult, sign } from "node:crypto";

export const PAYLOAD_TYPE = "application/vnd.in-toto+json";

export class Signer {
  readonly keyDetails: string;
  readonly hash: string | null;
  readonly keys: KeyPairKeyObjectResult;

  constructor(keyDetails: string, hash: string | null, keys: KeyPairKeyObjectResult) {
    this.keyDetails = keyDetails;
    this.hash = hash;
    this.keys = keys;
  }

  get der(): Buffer {
    return this.keys.publicKey.export({ format: "der", type: "spki" });
  }

  get verifier(): { keyDetails: string; publicKey: { rawBytes: string } } {
    return { keyDetails: this.keyDetails, publicKey: { rawBytes: this.der.toBase64() } };
  }

  sign(text: string): string {
    return sign(this.hash, Buffer.from(text), this.keys.privateKey).toBase64();
  }

  /** `signature` replaces fields of the request's signature. */
  hashed(text: string, signature: object = {}) {
    const digest = createHash(this.hash ?? "sha256")
      .update(text)
      .digest("base64");
    const usual = { content: this.sign(text), verifier: this.verifier };
    return { hashedRekordRequestV002: { digest, signature: { ...usual, ...signature } } };
  }
}

export const ecdsaSigner = (bits: 256 | 384 | 521 = 256): Signer => {
  const hashBits = Math.min(bits, 512);
  const keys = generateKeyPairSync("ec", { namedCurve: `P-${bits}` });
  return new Signer(`PKIX_ECDSA_P${bits}_SHA_${hashBits}`, `sha${hashBits}`, keys);
};

export function envelopeRequest(payload: string, signers: readonly Signer[], verifiers = signers) {
  const signed = `DSSEv1 ${PAYLOAD_TYPE.length} ${PAYLOAD_TYPE} ${payload.length} ${payload}`;
  const envelope = {
    payload: btoa(payload),
    payloadType: PAYLOAD_TYPE,
    signatures: signers.map((signer) => ({ sig: signer.sign(signed), keyid: "" })),
  };
  return { dsseRequestV002: { envelope, verifiers: verifiers.map(({ verifier }) => verifier) } };
}

export async function postEntry(
  logUrl: string,
  request: object,
): Promise<{ status: number; json: Record<string, unknown> }> {
  const body = JSON.stringify(request);
  const answer = await fetch(`${logUrl}/api/v2/log/entries`, { method: "POST", body });
  return { status: answer.status, json: (await answer.json()) as Record<string, unknown> };
}
