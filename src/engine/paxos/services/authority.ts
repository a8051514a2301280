/**
 * The row that says from which cluster secret the key of the cluster's TLS authority is derived
 * (docs/design/tls.md). It holds no key, and exists only once the first authority has been replaced.
 */
import { replicatedKeys } from "../../store/keys.ts";
import { type Infer, nullable, struct } from "../../wire/codec.ts";
import { type Answer, type RequestOf, refused } from "../../wire/messages.ts";
import { authorityFields } from "../../wire/paxos-messages.ts";
import { record } from "../../wire/record.ts";
import type { CommandResult } from "./services.ts";
import type { View } from "./view.ts";

export type AuthoritySource = Infer<typeof authorityFields>;

/** The authority of a cluster without the row. No secret has its ID, so it comes from the oldest one. */
const FIRST_AUTHORITY: AuthoritySource = { secretId: "", salt: "" };

const authorityRecord = record("TLS authority", {
  current: struct(authorityFields),
  /** The authority that is being replaced. It vouches for the current one until the rotation is finished. */
  previous: nullable(struct(authorityFields)),
});
export type AuthorityRow = ReturnType<typeof authorityRecord.decode>;

export function authorityIn(view: Pick<View, "get">): AuthorityRow {
  const found = view.get(replicatedKeys.authority());
  return found === null
    ? { current: FIRST_AUTHORITY, previous: null }
    : authorityRecord.decode(found.value);
}

/** Begins a rotation, or finishes it if `next` is null. `outcome` is the answer to a successful request. */
export function decideAuthority(
  { next }: RequestOf<"cluster.authority">,
  view: Pick<View, "get">,
  outcome: Answer,
): CommandResult {
  const { current, previous } = authorityIn(view);
  // A second rotation would drop an authority that clients may still rely on.
  if (next !== null && previous !== null)
    return { ops: [], outcome: refused("NODE_CHANGED", "the last rotation is not finished") };
  if (next === null && previous === null) return { ops: [], outcome };
  const row = next === null ? { current, previous: null } : { current: next, previous: current };
  const value = authorityRecord.encode(row);
  return { ops: [{ op: "put", key: replicatedKeys.authority(), value }], outcome };
}
