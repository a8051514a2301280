/**
 * The key that signs an audited bucket's log entries. It is stored encrypted under the cluster secret.
 */
import { ED25519_SEED_BYTES, publicKeyOf } from "../../../base/ed25519.ts";
import { EngineError } from "../../../base/errors.ts";
import type { Audit } from "../../metadata/schema.ts";
import { seal } from "../../protocol/cipher.ts";
import type { S3Services } from "../call.ts";

const CONTEXT = "cairn s3 audit key";

export function newAuditKey({
  keyring,
  random,
}: Pick<S3Services, "keyring" | "random">): Pick<Audit, "id" | "sealedSeed" | "saltKey"> {
  const seed = random(ED25519_SEED_BYTES);
  const sealedSeed = seal(keyring.sealingKey("data"), CONTEXT, seed, random);
  return { id: publicKeyOf(seed).toHex(), sealedSeed, saltKey: random(32).toHex() };
}

export const hasAuditKey = (
  { keyring }: Pick<S3Services, "keyring">,
  { sealedSeed }: Audit,
): boolean => keyring.open("data", CONTEXT, sealedSeed) !== null;

export function openAuditSeed({ keyring }: S3Services, { bucket, sealedSeed }: Audit): Uint8Array {
  const seed = keyring.open("data", CONTEXT, sealedSeed);
  if (seed !== null) return seed;
  const detail = `the audit key of ${bucket} was sealed with another cluster.secret than this node has`;
  throw new EngineError("BAD_CONFIG", detail);
}
