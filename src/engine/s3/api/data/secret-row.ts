/**
 * The row that says which cluster secret is current (docs/design/s3.md). It holds the earlier secrets
 * sealed with the current one, and after a rotation the current one sealed for each member's
 * identity. So one commit changes the secret everywhere, also for a member that is down.
 */
import { joinBytes } from "../../../base/bytes.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { exchangeKeyOf, exchangeSecretOf } from "../../../wire/identity.ts";
import { x25519, x25519PublicKey } from "../../../wire/x25519.ts";
import type { SecretRow } from "../../metadata/schema.ts";
import { deriveFromSecret, Keyring, secretIdOf } from "../../policy/keys.ts";
import { KEY_BYTES, type Random, seal, unseal } from "../../protocol/cipher.ts";

const OLDER = "cairn older secrets";
const COPY = "cairn secret for a member";

export type Recipient = { readonly name: NodeId; readonly key: Uint8Array };

export function secretRowOf(
  { id, secret, older }: Keyring,
  members: readonly Recipient[],
  random: Random,
): SecretRow {
  const copies = members.map(({ name, key }) => {
    const [ephemeral, theirs] = [random(KEY_BYTES), exchangeKeyOf(key)];
    const shared = theirs && x25519(ephemeral, theirs);
    invariant(shared !== null, `the key of ${name} is a point of the curve`);
    const sealed = seal(deriveFromSecret(shared, COPY, KEY_BYTES), id, secret, random);
    return { node: name, ephemeral: x25519PublicKey(ephemeral), sealed };
  });
  return {
    id,
    older: seal(deriveFromSecret(secret, OLDER, KEY_BYTES), id, joinBytes(older), random),
    copies,
  };
}

/** Decrypts this node's copy of the cluster secret. Null if it has none, as when it joined after the rotation. */
export function decryptOwnSecret(
  row: SecretRow,
  self: NodeId,
  seed: Uint8Array,
): Uint8Array | null {
  const copy = row.copies.find(({ node }) => node === self);
  const shared = copy && x25519(exchangeSecretOf(seed), copy.ephemeral);
  return copy && shared
    ? unseal(deriveFromSecret(shared, COPY, KEY_BYTES), row.id, copy.sealed)
    : null;
}

/** Builds the keyring from the candidate secret whose ID the row names. Returns null if no candidate matches. */
export function keyringFor(
  row: SecretRow,
  secrets: readonly (Uint8Array | null)[],
): Keyring | null {
  const secret = secrets.find((each) => each !== null && secretIdOf(each) === row.id);
  const joined = secret && unseal(deriveFromSecret(secret, OLDER, KEY_BYTES), row.id, row.older);
  if (!secret || !joined) return null;
  const older = Array.from({ length: joined.length / KEY_BYTES }, (_, at) =>
    joined.subarray(at * KEY_BYTES, (at + 1) * KEY_BYTES),
  );
  return new Keyring(secret, older);
}
