/**
 * Leases (docs/design/revisions.md). The store has each lease and its keys. Only the leader's memory
 * has the deadlines, so a new leader starts every lease's time afresh. Renewing and expiring are
 * commands in one queue, which puts them in one order.
 */
import { invariant } from "../base/invariant.ts";
import type { View } from "../paxos/services/view.ts";
import { endOf } from "../store/keys.ts";
import { KvFault, type KvResult } from "./commands.ts";
import { type Draft, revise, WAITS } from "./draft.ts";
import { Meter, type Reading } from "./range.ts";
import { type Lease, leaseIdIn, leaseRow, NO_BYTES, rowKeys, TOUCHED_COUNT_MAX } from "./schema.ts";
import type { Source } from "./stored.ts";

/** Longer than an election, during which no lease can be renewed. */
export const TTL_SECONDS_MIN = 2;
export const TTL_SECONDS_MAX = 9_000_000_000;
const LEASE_COUNT_MAX = 100_000;
/** Leases that a new leader reads in one step. */
const LOAD_COUNT = 2_000;
/** One `expire` ends after the lease that takes it beyond this many operations or bytes. */
const EXPIRE_OPS = 1_000;
const EXPIRE_BYTES = 512 * 1_024;
/** A lease that did not fit in one revision loses the rest in steps that delay no other write. */
const ENDING_KEYS = 1_000;
/** Operations that deleting a leased key takes. */
const KEY_OPS = 4;
const LISTED_BYTES_MAX = 4 * 1_024 * 1_024;
const LEASES_END = endOf(rowKeys.leases);

type Clock = {
  /** A lease that is missing here has not been seen by this leader. It may list revoked ones. */
  readonly deadlinesMs: Map<bigint, number>;
  /** Leases that may be half revoked. */
  readonly ending: Set<bigint>;
  /** The first row that this leader has not read; null once it has read all. */
  unread: Uint8Array | null;
};

function clockOf({ reign: { memory } }: Draft): Clock {
  if (!memory.has("kv"))
    memory.set("kv", { deadlinesMs: new Map(), ending: new Set(), unread: rowKeys.leases });
  return memory.get("kv") as Clock;
}

function restart(draft: Draft, id: bigint, { ttlSeconds }: Lease): number {
  const deadlineMs = draft.reign.upMs + ttlSeconds * 1_000;
  clockOf(draft).deadlinesMs.set(id, deadlineMs);
  return deadlineMs;
}

/** Throws "denied" if the lease is of another token than the caller's. */
function storedLease({ view }: Source, id: bigint, caller: string): Lease | null {
  const row = view.get(rowKeys.lease(id));
  const lease = row === null ? null : leaseRow.decode(row.value);
  if (lease !== null && caller !== "" && caller !== lease.owner) throw new KvFault("denied");
  return lease;
}

export function liveLease(source: Source, id: bigint, caller: string): Lease | null {
  const lease = storedLease(source, id, caller);
  return lease?.isEnding === false ? lease : null;
}

function said(draft: Draft, lease: Lease | null, leftSeconds = lease?.ttlSeconds ?? 0) {
  const { revision } = draft.state;
  const ttlSeconds = lease?.ttlSeconds ?? 0;
  return { kind: "lease", revision, ttlSeconds, leftSeconds, keys: [] } as const;
}

export function mustBeGrantable({ view, state }: Source, id: bigint): void {
  if (view.get(rowKeys.lease(id)) !== null) throw new KvFault("lease-exists");
  if (state.leaseCount >= LEASE_COUNT_MAX) throw new KvFault("too-many-leases");
}

export function grant(draft: Draft, id: bigint, ttlSeconds: number, owner: string): KvResult {
  const { state } = draft;
  mustBeGrantable(draft, id);
  const lease = { ttlSeconds, owner, isEnding: false };
  draft.put(rowKeys.lease(id), leaseRow.encode(lease));
  draft.state = { ...state, leaseCount: state.leaseCount + 1 };
  restart(draft, id, lease);
  return said(draft, lease);
}

export function renew(draft: Draft, ids: readonly bigint[], caller: string): KvResult {
  draft.meter.spend(ids.length, 0);
  const ttlsSeconds = ids.map((id) => {
    const lease = liveLease(draft, id, caller);
    if (lease !== null) restart(draft, id, lease);
    return lease?.ttlSeconds ?? 0;
  });
  return { kind: "renewed", revision: draft.state.revision, ttlsSeconds };
}

export function timeToLive(draft: Draft, id: bigint, wantsKeys: boolean, caller: string): KvResult {
  const lease = liveLease(draft, id, caller);
  if (lease === null) return said(draft, null);
  const deadlineMs = clockOf(draft).deadlinesMs.get(id) ?? restart(draft, id, lease);
  const keys: Uint8Array[] = [];
  const meter = new Meter(TOUCHED_COUNT_MAX, LISTED_BYTES_MAX);
  for (const key of wantsKeys ? keysOf(draft, id) : []) {
    for (const each of [meter, draft.meter]) each.spend(1, key.length);
    if (meter.isSpent) throw new KvFault("too-wide");
    keys.push(key);
  }
  const leftSeconds = Math.max(0, Math.floor((deadlineMs - draft.reign.upMs) / 1_000));
  return { ...said(draft, lease, leftSeconds), keys };
}

function* keysOf({ view }: Source, id: bigint): Generator<Uint8Array> {
  const prefix = rowKeys.leased(id, NO_BYTES);
  for (const { key } of view.range(prefix, endOf(prefix))) yield key.slice(prefix.length);
}

export function revoke(draft: Draft, id: bigint, caller: string): KvResult {
  const lease = storedLease(draft, id, caller);
  if (lease === null) throw new KvFault("lease-not-found");
  const more = !end(draft, id, lease);
  return { kind: "done", revision: draft.state.revision, more };
}

/** Deletes as many of its keys as one revision can. True if that was all, and the lease is gone. */
function end(draft: Draft, id: bigint, lease: Lease): boolean {
  const isWhole = revise(draft, (revision) => {
    let leftCount = Math.floor((draft.reign.opsMax - 1) / KEY_OPS);
    if (lease.isEnding) leftCount = Math.min(leftCount, ENDING_KEYS);
    for (const key of keysOf(draft, id)) {
      if (leftCount-- === 0) return false;
      revision.claim(key);
      const head = draft.headBefore(key);
      revision.meter.spend(1, head?.valueBytes ?? 0);
      if (revision.meter.isSpent) return false;
      if (head === null) continue;
      invariant(head.lease === id, "kv: a lease ends only its own keys");
      revision.delete(head);
    }
    return true;
  });
  if (isWhole) {
    draft.delete(rowKeys.lease(id));
    draft.state = { ...draft.state, leaseCount: draft.state.leaseCount - 1 };
  } else {
    draft.put(rowKeys.lease(id), leaseRow.encode({ ...lease, isEnding: true }));
    clockOf(draft).ending.add(id);
  }
  return isWhole;
}

/** The proposal may be discarded, so a deadline is forgotten only once its lease is seen to be gone. */
export function expire(draft: Draft): KvResult {
  const clock = clockOf(draft);
  load(draft, clock);
  const [opCount, { bytes }] = [draft.ops.length, draft.meter];
  let more = clock.unread !== null;
  for (const [id, deadlineMs] of clock.deadlinesMs) {
    const isDue = deadlineMs <= draft.reign.upMs;
    if (!isDue && (clock.ending.size === 0 || !clock.ending.has(id))) continue;
    const isEnough =
      draft.ops.length - opCount > EXPIRE_OPS || bytes - draft.meter.bytes > EXPIRE_BYTES;
    if (draft.opsLeft <= 0 && draft.ops.length === opCount) throw WAITS;
    if (isEnough || draft.meter.isSpent || draft.opsLeft <= 0)
      return { kind: "done", revision: 0, more: true };
    draft.meter.spend(1, 0);
    const lease = storedLease(draft, id, "");
    if (lease === null && draft.before.get(rowKeys.lease(id)) === null)
      clock.deadlinesMs.delete(id);
    if (lease === null || !(isDue || lease.isEnding)) clock.ending.delete(id);
    else
      try {
        if (!end(draft, id, lease)) more = true;
      } catch (thrown) {
        // Waiting puts it at the head of the queue, so a busy key cannot keep its lease alive.
        if (thrown !== WAITS || draft.ops.length === opCount) throw thrown;
        more = true;
      }
  }
  return { kind: "done", revision: draft.state.revision, more };
}

function load(draft: Draft, clock: Clock): void {
  if (clock.unread === null) return;
  const rows = draft.view.range(clock.unread, LEASES_END);
  clock.unread = null;
  let count = 0;
  for (const { key, value } of rows) {
    if (++count > LOAD_COUNT) {
      clock.unread = key;
      return;
    }
    const [id, lease] = [leaseIdIn(key), leaseRow.decode(value)];
    if (!clock.deadlinesMs.has(id)) restart(draft, id, lease);
    if (lease.isEnding) clock.ending.add(id);
  }
}

/** The IDs of the caller's leases. */
export function* listLeases(caller: string, view: View, meter: Meter): Reading<bigint[]> {
  const ids: bigint[] = [];
  for (const { key, value } of view.range(rowKeys.leases, LEASES_END)) {
    if (meter.isSpent) yield;
    meter.spend(1, 0);
    const { owner, isEnding } = leaseRow.decode(value);
    if (!isEnding && (caller === "" || caller === owner)) ids.push(leaseIdIn(key));
  }
  return ids;
}
