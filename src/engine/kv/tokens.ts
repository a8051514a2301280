/**
 * Tokens for applications (docs/security.md): each has a name, and the keys that it may read or
 * write. The store has only the hash of a secret.
 */
import { fromUtf8 } from "../base/bytes.ts";
import type { View } from "../paxos/services/view.ts";
import { endOf } from "../store/keys.ts";
import { KvFault, type Operation } from "./commands.ts";
import type { Draft } from "./draft.ts";
import { rowKeys, type Token, tokenRow } from "./schema.ts";
import { keySpan, namesOf, type Span } from "./spans.ts";

const TOKEN_COUNT_MAX = 1_000;
const TOKENS = rowKeys.token("");

/** Who asks. The administrator has an empty name, and null for grants. */
export type Caller = {
  readonly name: string;
  readonly grants: Token["grants"] | null;
  /** The version that created its token. A later one of the same name is another token. */
  readonly since: number;
};
export const ADMINISTRATOR: Caller = { name: "", grants: null, since: 0 };

export function tokenOf(view: View, name: string): Token | null {
  const row = view.get(rowKeys.token(name));
  return row === null ? null : tokenRow.decode(row.value);
}

export const createdAt = (view: View, name: string): number | null =>
  view.get(rowKeys.token(name))?.version ?? null;

export function* allTokens(view: View): Generator<Token & { readonly name: string }> {
  for (const { key, value } of view.range(TOKENS, endOf(TOKENS)))
    yield { name: fromUtf8(key.subarray(TOKENS.length)), ...tokenRow.decode(value) };
}

export function createToken(draft: Draft, name: string, token: Token): void {
  if (tokenOf(draft.view, name) !== null) throw new KvFault("token-exists");
  const count = [...draft.view.range(TOKENS, endOf(TOKENS), { isKeysOnly: true })].length;
  draft.meter.spend(count, 0);
  if (count >= TOKEN_COUNT_MAX) throw new KvFault("too-many-tokens");
  draft.put(rowKeys.token(name), tokenRow.encode(token));
}

export function revokeToken(draft: Draft, name: string): void {
  if (tokenOf(draft.view, name) === null) throw new KvFault("token-not-found");
  draft.delete(rowKeys.token(name));
}

/** One grant must cover the whole span. */
export function mayUse({ grants }: Caller, span: Span, use: "read" | "write"): boolean {
  if (grants === null) return true;
  const { from, to } = namesOf(span);
  return grants.some((grant) => {
    const granted = namesOf(grant);
    return (grant.mayWrite || use === "read") && granted.from <= from && to <= granted.to;
  });
}

/** A transaction needs the rights for both of its branches. */
export function mayPerform(caller: Caller, operation: Operation): boolean {
  if (caller.grants === null) return true;
  if (operation.kind === "txn")
    return (
      operation.compares.every((compare) => mayUse(caller, compare, "read")) &&
      [...operation.success, ...operation.failure].every((each) => mayPerform(caller, each))
    );
  const span = operation.kind === "put" ? keySpan(operation.key) : operation;
  return mayUse(caller, span, operation.kind === "range" ? "read" : "write");
}
