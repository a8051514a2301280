/**
 * A node's decisions about the cluster's own TLS authority (docs/design/tls.md): which keys it has,
 * when the node adopts them, how they are replaced, and when the node's certificate is due.
 */
import { unlessFailed } from "../base/errors.ts";
import type { Task } from "../host/task.ts";
import { expectKind } from "../kv/api/routes.ts";
import {
  type AuthorityRow,
  type AuthoritySource,
  authorityIn,
} from "../paxos/services/authority.ts";
import { deriveFromSecret, type Keyring, secretIdOf } from "../s3/policy/keys.ts";
import type { NodeParts } from "./deps.ts";

export const AUTHORITY_CHECK_MS = 1_000;
/** A P-256 key is made from this many bytes, so that reducing them adds no bias (FIPS 186-5, A.2.1). */
export const AUTHORITY_SEED_BYTES = 48;

/** The seeds of the authorities' keys in hex: the current one, and during a rotation the previous one. */
export type AuthoritySeeds = readonly [current: string, ...previous: string[]];
type Secrets = Pick<Keyring, "id" | "secret" | "older">;

export const authoritySeedOf = (secret: Uint8Array, salt = ""): string =>
  deriveFromSecret(secret, `cairn/tls-authority/${salt}`, AUTHORITY_SEED_BYTES).toHex();

export function authoritySeedsOf(row: AuthorityRow, { secret, older }: Secrets): AuthoritySeeds {
  const seedOf = ({ secretId, salt }: AuthoritySource): string => {
    const named = secretId && [secret, ...older].find((each) => secretIdOf(each) === secretId);
    return authoritySeedOf(named || (older.at(-1) ?? secret), salt);
  };
  return [seedOf(row.current), ...(row.previous === null ? [] : [seedOf(row.previous)])];
}

export type AuthorityParts = Pick<NodeParts, "ask"> & {
  readonly replica: Pick<NodeParts["replica"], "chosen">;
  /** The cluster's secrets, or null while this node lacks the current one. */
  secrets(): Secrets | null;
  /** Waits until this node's store has everything that was decided before the call. */
  catchUp(): Task;
  /** The seeds that the node has adopted, or null if it has none. */
  adopted(): AuthoritySeeds | null;
  adopt(seeds: AuthoritySeeds): Task;
};

function storedSeeds({ replica, secrets }: AuthorityParts): AuthoritySeeds | null {
  const row = unlessFailed(() => replica.chosen(authorityIn));
  const held = secrets();
  return row && held && authoritySeedsOf(row, held);
}

/** Adopts the authority that the store names. A store that lags would name an earlier one, so it catches up first. */
export function* followAuthority(parts: AuthorityParts): Task {
  const differs = (seeds: AuthoritySeeds | null): seeds is AuthoritySeeds =>
    seeds !== null && seeds.join() !== parts.adopted()?.join();
  if (!differs(storedSeeds(parts))) return;
  yield* parts.catchUp();
  const seeds = storedSeeds(parts);
  if (differs(seeds)) yield* parts.adopt(seeds);
}

/** Begins a rotation to a new authority, or finishes it if `next` is null. Throws NODE_CHANGED if one is unfinished. */
export function* rotateAuthority(parts: AuthorityParts, next: AuthoritySource | null): Task {
  expectKind(yield* parts.ask({ kind: "cluster.authority", next }), "cluster.is");
  yield* parts.catchUp();
  yield* followAuthority(parts);
}

export type Validity = { readonly fromMs: number; readonly toMs: number };

/** A new certificate's validity. It also reaches one lifetime back, for clocks that are wrong. */
export const validityAt = (nowMs: number, lifetimeMs: number): Validity => ({
  fromMs: nowMs - lifetimeMs,
  toMs: nowMs + lifetimeMs,
});

/** Whether a certificate is due: it lacks a name, or an end of its validity is a third of the lifetime off. */
export function isCertificateDue(
  held: Validity & { readonly names: readonly string[] },
  wanted: { readonly names: readonly string[]; readonly lifetimeMs: number },
  nowMs: number,
): boolean {
  const { fromMs, toMs } = validityAt(nowMs, wanted.lifetimeMs);
  const offMs = Math.max(Math.abs(fromMs - held.fromMs), Math.abs(toMs - held.toMs));
  return offMs >= wanted.lifetimeMs / 3 || wanted.names.some((name) => !held.names.includes(name));
}
