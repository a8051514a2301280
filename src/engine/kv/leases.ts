/**
 * Leases (docs/design/revisions.md). The store has each lease and its keys, and lease-clock.ts
 * keeps their deadlines. Renewals and expiries are commands that see all proposed writes, so they
 * are totally ordered.
 */
import { invariant } from "../base/invariant.ts";
import type { View } from "../paxos/services/view.ts";
import { prefixEnd } from "../store/keys.ts";
import { KvFault, type KvResult } from "./commands.ts";
import { clearDeadline, deadlineOf, expiredLeases } from "./deadlines.ts";
import {
  deleteCostBytes,
  INLINE_ROWS_MAX,
  inNewRevision,
  NEXT_PROPOSAL,
  type ProposalDraft,
} from "./draft.ts";
import type { KeyState } from "./heads.ts";
import {
  isStampedAtGrant,
  leaderLeasesOf,
  restartLease,
  resumeLease,
  stampFor,
  tickLeaseClock,
} from "./lease-clock.ts";
import { WorkBudget } from "./range.ts";
import { leasedKeys } from "./removal.ts";
import { type Lease, leaseIdIn, leaseRow, REQUEST_KEYS_MAX, rowKeys } from "./schema.ts";
import { endOfSpan, isUnbounded, type KeySpan, spanContains } from "./spans.ts";
import { isLeaseUnmoved, stagedKey } from "./staged.ts";
import type { KvView } from "./stored.ts";
import { type KeyAccess, tokenOf } from "./tokens.ts";

export const LEASE_COUNT_MAX = 1_000_000;
/** Leases that a new leader reads in one step. */
const LOAD_COUNT = 2_000;
/** One `expireLeases` ends after the lease that takes it beyond this many operations or bytes. */
const EXPIRE_OPS = 1_000;
const EXPIRE_BYTES = 512 * 1_024;
const LISTED_BYTES_MAX = 4 * 1_024 * 1_024;
const LEASES_END = prefixEnd(rowKeys.leases);

/** Flags the leases that this proposal ended or took keys from, so that the next `expireLeases` checks them. */
export function flagVacatedLeases(draft: ProposalDraft): void {
  for (const id of draft.vacated) leaderLeasesOf(draft).doubtful.add(id);
}

function storedLease({ view }: KvView, id: bigint): Lease | null {
  const row = view.get(rowKeys.lease(id));
  return row === null ? null : leaseRow.decode(row.value);
}

/** Returns a live lease, or null. Throws "denied" unless the caller owns it or has `use` access to all its keys. */
export function liveLease(
  draft: ProposalDraft,
  id: bigint,
  caller: string,
  use: KeyAccess,
): Lease | null {
  const lease = storedLease(draft, id);
  if (lease === null || lease.isEnding) return null;
  if (caller !== lease.owner) mustHaveKeys(draft, id, caller, use);
  return lease;
}

function mustHaveKeys(draft: ProposalDraft, id: bigint, caller: string, use: KeyAccess): void {
  if (caller === "") return;
  const grants = grantsOf(draft.view, caller, use);
  draft.meter.spend(grants.length, 0);
  if (!coversKeys(grants, draft.view, id)) throw new KvFault("denied");
}

const grantsOf = (view: View, caller: string, use: KeyAccess): readonly KeySpan[] =>
  (tokenOf(view, caller)?.grants ?? []).filter(({ mayWrite }) => mayWrite || use === "read");

/**
 * Whether the grants cover a lease's keys, reading one key per grant. For a lease without keys, any
 * grant is enough.
 */
function coversKeys(grants: readonly KeySpan[], view: View, id: bigint): boolean {
  for (let [key] = leasedKeys({ view }, id); key !== undefined;) {
    const held = key;
    const grant = grants.find((each) => spanContains(each, held));
    if (grant === undefined) return false;
    if (isUnbounded(grant)) break;
    [key] = leasedKeys({ view }, id, endOfSpan(grant));
  }
  return grants.length > 0;
}

function reply(draft: ProposalDraft, lease: Lease | null, leftSeconds = lease?.ttlSeconds ?? 0) {
  const { revision } = draft.state;
  const ttlSeconds = lease?.ttlSeconds ?? 0;
  return { kind: "lease", revision, ttlSeconds, leftSeconds, keys: [] } as const;
}

export function mustBeGrantable({ view, state }: KvView, id: bigint): void {
  const row = rowKeys.lease(id);
  // Whoever got the ID of a staged lease would decide when the restored keys expire.
  const isStaged = state.restore?.isDropped === false && view.get(stagedKey(row)) !== null;
  if (isStaged || view.get(row) !== null) throw new KvFault("lease-exists");
  if (state.leaseCount >= LEASE_COUNT_MAX) throw new KvFault("too-many-leases");
}

export function grantLease(
  draft: ProposalDraft,
  id: bigint,
  ttlSeconds: number,
  owner: string,
  isOfKey = false,
): KvResult {
  const { state } = draft;
  mustBeGrantable(draft, id);
  const deadlineMs = restartLease(draft, id, ttlSeconds);
  const lease = {
    ttlSeconds,
    owner,
    isEnding: false,
    isOfKey: (isOfKey && state.headsAfter !== null) || null,
    stampMs: isStampedAtGrant(ttlSeconds) ? stampFor(draft, deadlineMs) : null,
  };
  draft.put(rowKeys.lease(id), leaseRow.encode(lease));
  draft.state = { ...state, leaseCount: state.leaseCount + 1 };
  return reply(draft, lease);
}

/**
 * Renews leases, and erases their stamps. The result may cover only the first of them, if the disks have
 * no room for more.
 */
export function renewKvLeases(
  draft: ProposalDraft,
  ids: readonly bigint[],
  caller: string,
): KvResult {
  draft.meter.spend(ids.length, 0);
  const { deadlines } = leaderLeasesOf(draft);
  // A refusal must come before the first write.
  const leases = ids.map((id) => [id, liveLease(draft, id, caller, "write")] as const);
  const ttlsSeconds: number[] = [];
  for (const [id, lease] of leases) {
    // A lease with this ID and a longer TTL may already be in a proposal that this draft cannot see.
    if (lease !== null) restartLease(draft, id, lease.ttlSeconds, deadlineOf(deadlines, id));
    if (lease !== null && lease.stampMs !== null) {
      if (draft.opsLeft <= 0 && ttlsSeconds.length === 0) throw NEXT_PROPOSAL;
      if (draft.opsLeft <= 0) break;
      draft.put(rowKeys.lease(id), leaseRow.encode({ ...lease, stampMs: null }));
    }
    ttlsSeconds.push(lease?.ttlSeconds ?? 0);
  }
  return { kind: "renewed", revision: draft.state.revision, ttlsSeconds };
}

export function timeToLive(
  draft: ProposalDraft,
  id: bigint,
  wantsKeys: boolean,
  caller: string,
): KvResult {
  // As in etcd, any caller may read a lease's remaining TTL.
  const lease = liveLease(draft, id, wantsKeys ? caller : "", "read");
  if (lease === null) return reply(draft, null);
  const deadlineMs = resumeLease(draft, id, lease);
  const keys: Uint8Array[] = [];
  const meter = new WorkBudget(REQUEST_KEYS_MAX, LISTED_BYTES_MAX);
  for (const key of wantsKeys ? leasedKeys(draft, id) : []) {
    for (const each of [meter, draft.meter]) each.spend(1, key.length);
    if (meter.isSpent) throw new KvFault("too-wide");
    keys.push(key);
  }
  const leftSeconds = Math.max(0, Math.floor((deadlineMs - draft.term.monotonicMs) / 1_000));
  return { ...reply(draft, lease, leftSeconds), keys };
}

export function revokeLease(draft: ProposalDraft, id: bigint, caller: string): KvResult {
  const lease = storedLease(draft, id);
  if (lease === null) throw new KvFault("lease-not-found");
  if (!lease.isEnding) mustHaveKeys(draft, id, caller, "write");
  const more = !end(draft, id, lease);
  return { kind: "done", revision: draft.state.revision, more };
}

/**
 * Deletes a lease's keys, and returns whether the lease is gone. Many keys need a bulk delete, or
 * before format 3 several revisions.
 */
function end(draft: ProposalDraft, id: bigint, lease: Lease): boolean {
  if (draft.state.removal?.lease === id) {
    draft.isRemovalAwaited = true;
    return false;
  }
  if (isLeaseUnmoved(draft.view, draft.state, id)) draft.awaitMove();
  const mayRemove = draft.state.headsAfter !== null;
  const isWhole = inNewRevision(draft, (revision) => {
    const meter = mayRemove ? revision.share : revision.meter;
    const countMax = Math.min(
      revision.deletableCount,
      lease.isEnding ? INLINE_ROWS_MAX : meter.rows,
    );
    const heads: KeyState[] = [];
    let isAll = true;
    let bytes = 0;
    for (const key of leasedKeys(draft, id)) {
      revision.claim(key);
      const head = draft.headBefore(key);
      invariant(head?.lease === id, "kv: a lease ends only its own keys");
      bytes += deleteCostBytes(head);
      isAll = heads.length < countMax && bytes <= meter.bytes;
      if (!isAll) break;
      heads.push(head);
    }
    meter.spend(heads.length, 0);
    if (!isAll && mayRemove) revision.remove(id);
    else
      for (const head of heads) {
        revision.meter.spend(0, head.value?.length ?? 0);
        revision.delete(head);
      }
    return isAll;
  });
  draft.vacated.add(id);
  if (isWhole) {
    draft.delete(rowKeys.lease(id));
    draft.state = { ...draft.state, leaseCount: draft.state.leaseCount - 1 };
  } else draft.put(rowKeys.lease(id), leaseRow.encode({ ...lease, isEnding: true }));
  return isWhole;
}

/** Whether a lease is half revoked, or has lost the key that it was made for. */
function isOver(draft: ProposalDraft, id: bigint, lease: Lease): boolean {
  if (lease.isEnding || lease.isOfKey === null) return lease.isEnding;
  const [key] = leasedKeys(draft, id);
  return key === undefined;
}

/** Revokes expired leases. The proposal may be discarded, so a deadline stays until its lease's row is gone. */
export function expireLeases(draft: ProposalDraft): KvResult {
  const leases = leaderLeasesOf(draft);
  const { deadlines, doubtful } = leases;
  const { monotonicMs } = draft.term;
  load(draft);
  const opCount = draft.ops.length;
  const { bytes } = draft.meter;
  let more = leases.unread !== null;
  for (const ids of [expiredLeases(deadlines, monotonicMs), doubtful])
    for (const id of ids) {
      const isEnough =
        draft.ops.length - opCount > EXPIRE_OPS || bytes - draft.meter.bytes > EXPIRE_BYTES;
      if (draft.opsLeft <= 0 && draft.ops.length === opCount) throw NEXT_PROPOSAL;
      if (isEnough || draft.meter.isSpent || draft.opsLeft <= 0)
        return { kind: "done", revision: 0, more: true };
      draft.meter.spend(1, 0);
      const lease = storedLease(draft, id);
      if (lease === null) {
        if (draft.before.get(rowKeys.lease(id)) !== null) continue;
        clearDeadline(deadlines, id);
        doubtful.delete(id);
      } else if (ids === doubtful && !isOver(draft, id, lease)) doubtful.delete(id);
      else
        try {
          if (!end(draft, id, lease)) more = true;
        } catch (thrown) {
          // A deferred `expireLeases` goes to the head of the queue, so a busy key cannot keep its lease
          // alive.
          const isIdle = draft.ops.length === opCount && !draft.isRemovalAwaited;
          if (thrown !== NEXT_PROPOSAL || isIdle) throw thrown;
          more = true;
        }
    }
  if (!stampUnheard(draft)) more = true;
  tickLeaseClock(draft);
  return { kind: "done", revision: draft.state.revision, more };
}

/** Stamps the inherited leases that were not renewed within their grace. Returns whether none is left. */
function stampUnheard(draft: ProposalDraft): boolean {
  const { unheard } = leaderLeasesOf(draft);
  for (const id of expiredLeases(unheard, draft.term.monotonicMs)) {
    if (draft.meter.isSpent || draft.opsLeft <= 0 || draft.ops.length > EXPIRE_OPS) return false;
    draft.meter.spend(1, 0);
    clearDeadline(unheard, id);
    const lease = storedLease(draft, id);
    if (lease === null || isLeaseUnmoved(draft.view, draft.state, id)) continue;
    const stampMs = stampFor(draft, resumeLease(draft, id, lease));
    if (stampMs !== null) draft.put(rowKeys.lease(id), leaseRow.encode({ ...lease, stampMs }));
  }
  return true;
}

function load(draft: ProposalDraft): void {
  const leases = leaderLeasesOf(draft);
  if (leases.unread === null) return;
  const rows = draft.view.range(leases.unread, LEASES_END);
  leases.unread = null;
  let count = 0;
  for (const { key, value } of rows) {
    if (++count > LOAD_COUNT) {
      leases.unread = key;
      return;
    }
    const id = leaseIdIn(key);
    const lease = leaseRow.decode(value);
    resumeLease(draft, id, lease);
    if (lease.isEnding || lease.isOfKey !== null) leases.doubtful.add(id);
  }
}

/** The IDs of the leases that the caller granted or whose keys it may read, with null for each other one. */
export function* visibleLeaseIds(caller: string, view: View): Generator<bigint | null> {
  const grants = grantsOf(view, caller, "read");
  // Any writer can use a lease without keys, so only its owner learns its ID.
  const isReadable = (id: bigint): boolean =>
    leasedKeys({ view }, id).some(() => true) && coversKeys(grants, view, id);
  for (const { key, value } of view.range(rowKeys.leases, LEASES_END)) {
    const id = leaseIdIn(key);
    const { owner, isEnding } = leaseRow.decode(value);
    yield !isEnding && (caller === "" || caller === owner || isReadable(id)) ? id : null;
  }
}
