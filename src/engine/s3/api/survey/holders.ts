/**
 * Those who may hold rights: strangers, every access key, and whoever signs in at a provider.
 */
import type { Directory } from "../../identity/directory.ts";
import { issuerKeys, roleRow } from "../../metadata/issuers.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { CLAIM_NAMES } from "../../policy/conditions.ts";
import type { AccessKey, Keyring } from "../../policy/keys.ts";
import { policyTextNamed } from "../../policy/web-identity.ts";
import { deriveKey, expiryMsOf, supposedSessionKey } from "../auth/find-key.ts";
import type { HolderName } from "./answer.ts";

export const STRANGER: HolderName = { kind: "stranger", name: "" };
/** The name of a person who has no folder of their own in the place. */
const SOMEBODY = "NAME";
const NAMES_TRIED_MAX = 8;

export const isAnyPerson = ({ kind }: HolderName): boolean =>
  kind === "role" || kind === "policy claim";

export function keyHolder(directory: Directory, name: string): HolderName | null {
  if (name === directory.keyring.root.accessKey) return { kind: "root key", name };
  const row = directory.keys.get(name);
  if (row === null || row.isRevoked) return null;
  if (row.identity === null) return { kind: "key", name };
  return { kind: row.identity.parent === null ? "user" : "service account", name };
}

/** Everybody but strangers. */
export function allHolders(directory: Directory): HolderName[] {
  const names = [
    directory.keyring.root.accessKey,
    ...directory.keys.entries().map(([name]) => name),
  ];
  const hasClaim = directory.issuers.entries().some(([, { policyClaim }]) => policyClaim !== null);
  return [
    ...[...new Set(names)].flatMap((name) => keyHolder(directory, name) ?? []),
    ...directory.roles.entries().map(([name]) => ({ kind: "role", name }) as const),
    ...(hasClaim ? directory.policyNames() : []).map(
      (name) => ({ kind: "policy claim", name }) as const,
    ),
  ];
}

/**
 * The keys that stand for a holder: null for a stranger, and none if its key does not work. A policy may
 * name a folder after the person, so somebody who signs in is also tried under each name in `path`.
 */
export function keysOf(
  holder: HolderName,
  { keyring, nowMs }: { readonly keyring: Keyring; readonly nowMs: number },
  rows: S3Rows,
  path: string,
): (AccessKey | null)[] {
  const { kind, name } = holder;
  if (kind === "stranger") return [null];
  if (!isAnyPerson(holder)) {
    const key = deriveKey(keyring, rows, name)?.key;
    return key === undefined || expiryMsOf(key) <= nowMs ? [] : [key];
  }
  const names =
    kind === "role" ? (rows.get(issuerKeys.role(name), roleRow)?.policies ?? []) : [name];
  const policies = names.map((each) => [each, policyTextNamed(rows, each) ?? ""] as const);
  if (policies.some(([, text]) => text === "")) return [];
  const hasVariable = policies.some(([, text]) => text.includes("${"));
  const parts = path.split("/").filter((part) => /^[^*?]+$/.test(part));
  return [SOMEBODY, ...(hasVariable ? parts.slice(0, NAMES_TRIED_MAX) : [])].map((person) => {
    const claims = Object.fromEntries(CLAIM_NAMES.map((claim) => [claim, [person]]));
    return supposedSessionKey(keyring, { name: person, claims }, policies);
  });
}
