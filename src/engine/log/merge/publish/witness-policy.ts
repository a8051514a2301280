/**
 * What the signer takes from `[merge] witnessPolicy`, and the flag in the register through which a
 * later primary learns that the log has witnesses (docs/design/log.md).
 */
import { equalBytes, fromUtf8, utf8 } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { ML_DSA_COSIGNATURE } from "../../format/key-types.ts";
import { NOTE_SIGNATURES_MAX } from "../../format/note.ts";
import { missingWitnesses, type PolicyMember, type TrustPolicy } from "../../format/policy.ts";
import type { MergeConfig, TreeHead, WitnessPolicy, WitnessTarget } from "../config.ts";

/** The size limit of a checkpoint, on the wire and on disk. */
const NOTE_BYTES_MAX = 64 * 1_024;
/** The length of a base64 signature line, without the signer's name. */
const ED25519_LINE_BYTES = 112;
const ML_DSA_LINE_BYTES = 3_252;
const MEMBER_LINE_BYTES = 352;
const URL_FORM = /^https?:\/\/[^@?#]{1,1000}$/;
const NAME_COUNT_MAX = 255;

export const isWitnessUrl = (url: string): boolean =>
  URL_FORM.test(url) && url.isWellFormed() && URL.canParse(url);

/** Builds the signer's policy. Throws BAD_CONFIG unless the witnesses that have a URL can form this log's quorum. */
export function witnessPolicyOf(
  policy: TrustPolicy,
  config: Pick<MergeConfig, "origin" | "logPublicKey" | "secondaries">,
): WitnessPolicy {
  const { origin, logPublicKey, secondaries } = config;
  const isListed = policy.logs.some(
    ({ vkey }) => vkey.name === origin && equalBytes(vkey.publicKey, logPublicKey),
  );
  if (policy.logs.length > 0 && !isListed)
    throw wrong(`none of its log lines has the key of ${origin}`);
  const witnesses = policy.named.flatMap(({ name, vkey, url }, at): WitnessTarget[] => {
    if (name.length > NAME_COUNT_MAX)
      throw wrong(`a witness's name has more than ${NAME_COUNT_MAX} characters`);
    if (vkey === null || url === null) return [];
    if (!isWitnessUrl(url))
      throw wrong(`${name}: expected an http:// or https:// URL without credentials or a query`);
    return [{ name, vkey, url: url.replace(/\/$/, ""), peer: `witness.${at + 1}` as NodeId }];
  });
  const lacking = missingWitnesses(policy.quorum, new Set(witnesses.map(({ vkey }) => vkey)));
  if (lacking !== null)
    throw wrong(
      `its quorum needs witnesses that have no URL, or a key of an unknown type: ${lacking}`,
    );
  const memberCount = 1 + secondaries.length;
  const noteBytes = witnesses.reduce(
    (sum, { vkey: { name, type } }) =>
      sum +
      utf8(name).length +
      (type === ML_DSA_COSIGNATURE ? ML_DSA_LINE_BYTES : ED25519_LINE_BYTES),
    (memberCount + 1) * MEMBER_LINE_BYTES,
  );
  if (memberCount + witnesses.length > NOTE_SIGNATURES_MAX || noteBytes > NOTE_BYTES_MAX)
    throw wrong(
      `${witnesses.length} witnesses are too many: a checkpoint has at most ${NOTE_SIGNATURES_MAX} signatures and 64 KiB`,
    );
  return { witnesses, quorum: policy.quorum, problem: null };
}

const wrong = (what: string): EngineError => new EngineError("BAD_CONFIG", what);

/** Fingerprints of a policy's quorum and URLs. They ignore its local names and its line order. */
export function policyFingerprints({ quorum, witnesses }: WitnessPolicy): {
  quorum: string;
  urls: string;
} {
  const textOf = (member: PolicyMember): string =>
    member.kind === "witness"
      ? `${member.vkey?.name} ${member.vkey?.publicKey.toHex()}`
      : `${member.threshold} of (${member.members.map(textOf).sort()})`;
  const urls = witnesses.map(({ url }) => url).sort();
  return {
    quorum: Bun.SHA256.hash(quorum === null ? "none" : textOf(quorum), "hex"),
    urls: Bun.SHA256.hash(urls.join(" "), "hex"),
  };
}

/** A placeholder for a missing or invalid policy, under which nothing is published. */
export const unusablePolicy = (problem: string): WitnessPolicy => ({
  witnesses: [],
  quorum: null,
  problem,
});

// ------------------------------------------------------------------ the register's flag

/**
 * The last line of the register's checkpoint while the log needs witnesses. It has the form of an
 * unknown key's signature, so every release stores it. It is never published.
 */
const FLAG = "\u2014 cairn/needs-witnesses AAAAAAE=\n";

export const needsWitnesses = (head: Pick<TreeHead, "note"> | null): boolean =>
  head !== null && fromUtf8(head.note).endsWith(FLAG);

export function withWitnessFlag(note: Uint8Array, isSet: boolean): Uint8Array {
  if (isSet === needsWitnesses({ note })) return note;
  return utf8(isSet ? fromUtf8(note) + FLAG : fromUtf8(note).slice(0, -FLAG.length));
}

/** The next head's witness flag. Only `quorum none` clears it, and without a policy it is kept. */
export const nextWitnessFlag = (
  head: TreeHead | null,
  policy: WitnessPolicy | undefined,
): boolean =>
  policy === undefined || policy.problem !== null
    ? policy !== undefined || needsWitnesses(head)
    : policy.quorum !== null;

export const lacksPolicyText = (self: string): string =>
  `the log has witnesses, but ${self} has no merge.witnessPolicy; to do without them, name a policy with \`quorum none\``;
