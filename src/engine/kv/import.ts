/**
 * Imports another store's keys with their revisions (docs/design/revisions.md). Imported keys produce
 * no events, so each step counts as a compaction, which makes watchers list the keys again.
 */
import { toHex } from "../base/bytes.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { TTL_SECONDS_MAX, TTL_SECONDS_MIN } from "../wire/paxos-messages.ts";
import { type KvCommand, KvFault, type KvResult } from "./commands.ts";
import { NEXT_PROPOSAL, type ProposalDraft } from "./draft.ts";
import { grantLease, LEASE_COUNT_MAX, renewKvLeases } from "./leases.ts";
import { hasValueRow, headRow, leaseRow, NO_BYTES, rowKeys, valueKey } from "./schema.ts";

/** The highest revision that can be imported. It leaves headroom for the revision jumps of later recoveries. */
export const REVISION_MAX = 2 ** 50;
const ENTRY_OPS = 3;
/** Byte limit for an import step. With the rows that repeat each key, it fits in one version. */
export const IMPORT_BYTES_MAX = 3.5 * 1_024 * 1_024;
const KEY_COPY_COUNT = 4;

/** Jumps to the next revision above `revision`, and makes that the oldest readable one. */
function leap(draft: ProposalDraft, revision: number): KvResult {
  draft.writeEvents();
  const next = Math.max(draft.state.revision, revision) + 1;
  draft.state = { ...draft.state, revision: next, compacted: next };
  return { kind: "done", revision: next, more: false };
}

function mustBeAlone(draft: ProposalDraft): void {
  if (draft.state.headsAfter === null) throw new KvFault("not-finalized");
  draft.awaitRemoval();
  draft.awaitMove();
  if (!draft.isEmpty) throw NEXT_PROPOSAL;
}

function mustHaveNoKeys({ view }: ProposalDraft): void {
  const keys = replicatedKeys.kv(NO_BYTES);
  const [first] = view.range(keys, prefixEnd(keys));
  if (first !== undefined) throw new KvFault("not-empty");
}

export function beginImport(draft: ProposalDraft, revision: number): KvResult {
  mustBeAlone(draft);
  if (revision > REVISION_MAX) throw new KvFault("bad-import");
  mustHaveNoKeys(draft);
  return leap(draft, revision);
}

/**
 * Imports keys. Existing keys stay as they are, so it is idempotent. A result with `more` means
 * that nothing was imported yet.
 */
export function importKeys(
  draft: ProposalDraft,
  { since, leases, entries }: KvCommand & { kind: "import" },
): KvResult {
  mustBeAlone(draft);
  let bytes = 0;
  for (const { key, value, createRevision, modRevision, version } of entries) {
    const isPossible = createRevision > 1 && createRevision <= modRevision && modRevision < since;
    if (!isPossible || version === 0 || key.length === 0) throw new KvFault("bad-import");
    bytes += KEY_COPY_COUNT * key.length + value.length;
  }
  const { state } = draft;
  if (since > state.compacted) throw new KvFault("bad-import");
  if (bytes > IMPORT_BYTES_MAX || ENTRY_OPS * entries.length + leases.length >= draft.opsLeft)
    throw new KvFault("too-wide");
  if (leases.some(({ id }) => id === 0n)) throw new KvFault("bad-import");
  if (state.leaseCount + leases.length > LEASE_COUNT_MAX) throw new KvFault("too-many-leases");
  // A sweep of earlier history could erase an imported value that has the same revision and key.
  if (state.swept < since) return { kind: "done", revision: state.revision, more: true };
  if (!hasValueRow(state, 2)) {
    // No row of an older format is left, so every revision has its values in rows of their own.
    if (!hasValueRow(state, since)) throw new KvFault("bad-import");
    mustHaveNoKeys(draft);
    draft.state = { ...state, headsAfter: { version: 0, revision: 1 } };
  }
  for (const { id, ttlSeconds } of leases)
    if (draft.view.get(rowKeys.lease(id)) === null)
      grantLease(draft, id, Math.min(Math.max(ttlSeconds, TTL_SECONDS_MIN), TTL_SECONDS_MAX), "");
    // An earlier import may have created this lease, which may be about to expire.
    else renewKvLeases(draft, [id], "");
  const isLive = (id: bigint): boolean => {
    const row = draft.view.get(rowKeys.lease(id));
    return row !== null && !leaseRow.decode(row.value).isEnding;
  };
  const live = new Set([0n, ...leases.map(({ id }) => id).filter(isLive)]);
  for (const entry of entries) {
    const { key, value, modRevision, lease } = entry;
    const [head, own] = [replicatedKeys.kv(key), valueKey(draft.state, modRevision, key)];
    const isThere =
      draft.written.has(toHex(key)) || (draft.before.get(head) ?? draft.before.get(own)) !== null;
    if (isThere || !live.has(lease)) continue;
    draft.written.add(toHex(key));
    draft.put(own, value);
    draft.put(head, headRow.encode({ ...entry, valueBytes: value.length }));
    if (lease !== 0n) draft.put(rowKeys.leased(lease, key), NO_BYTES);
  }
  draft.meter.spend(entries.length, bytes);
  return leap(draft, 0);
}
