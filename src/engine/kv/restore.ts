/**
 * Imports keys into an empty store, or rolls a prefix back, at one revision (docs/design/revisions.md). The keys
 * are staged where no reader looks, and one small write switches to them. Each command can be repeated, and the
 * leader finishes or drops what its client has left.
 */
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { TTL_SECONDS_MAX, TTL_SECONDS_MIN } from "../wire/paxos-messages.ts";
import { type KvCommand, KvFault, type KvResult } from "./commands.ts";
import { NEXT_PROPOSAL, type ProposalDraft } from "./draft.ts";
import { LEASE_COUNT_MAX } from "./leases.ts";
import { leaderRestoreOf } from "./restore-move.ts";
import { beginRollbackEvent, followWrites, mustBeMovable, wantedValueOf } from "./rollback.ts";
import {
  inlineHeadRow,
  type KvRestore,
  type KvRollback,
  leaseRow,
  NO_BYTES,
  restoredRow,
  rowKeys,
} from "./schema.ts";
import { stagedKey, startsWith, wantedRow } from "./staged.ts";

export type RestoreCommand = Extract<KvCommand, { kind: `restore-${string}` }>;
type Stage = RestoreCommand & { kind: "restore-stage" };

/** The leader drops a staging after this long without a word from its client. */
export const ABANDONED_MS = 120_000;
/** The highest revision that can be imported. It leaves headroom for the revision jumps of later recoveries. */
export const REVISION_MAX = 2 ** 50;
/** The byte limit for one command's keys. With the rows that repeat each key, they fit in one version. */
const STAGE_BYTES_MAX = 3.5 * 1_024 * 1_024;
/** A switch to another store's keys passes the source's revision by this much, since its clients may have seen later ones. */
export const REVISION_LEAD = 1_000_000_000;

const done = ({ state }: ProposalDraft, more = false): KvResult => ({
  kind: "done",
  revision: state.revision,
  more,
});

function setRestore(draft: ProposalDraft, restore: KvRestore): void {
  draft.state = { ...draft.state, restore };
}

const isStaging = (restore: KvRestore | null): restore is KvRestore =>
  restore !== null && restore.switched === null && !restore.isDropped;

function drop(draft: ProposalDraft): void {
  const { restore } = draft.state;
  if (isStaging(restore)) setRestore(draft, { ...restore, isDropped: true });
}

export function performRestore(draft: ProposalDraft, command: RestoreCommand): KvResult {
  if (command.kind === "restore-step") return step(draft);
  if (draft.state.headsAfter === null) throw new KvFault("not-finalized");
  for (const key of [rowKeys.restored, rowKeys.rolledBack]) {
    const row = draft.view.get(key);
    const last = row && restoredRow.decode(row.value);
    if (last?.id === command.id) return { kind: "done", revision: last.revision, more: false };
  }
  const { restore } = draft.state;
  const isOwn = isStaging(restore) && restore.id === command.id;
  if (command.kind === "restore-drop") {
    if (isOwn) drop(draft);
    return done(draft);
  }
  if (command.kind === "restore-begin" && !isOwn) return begin(draft, command);
  if (!isOwn) throw new KvFault("restore-lost");
  leaderRestoreOf(draft).heardMs = draft.term.monotonicMs;
  if (command.kind === "restore-stage") stage(draft, restore, command);
  if (command.kind !== "restore-switch") return done(draft);
  if (command.keyCount !== restore.keyCount) throw new KvFault("restore-lost");
  draft.awaitRemoval();
  if (restore.rollback === null) switchToImport(draft, restore);
  else switchToRollback(draft, restore, restore.rollback);
  // The proposal ends here, since its later commands would read the keys from before the switch.
  draft.meter.spend(Number.POSITIVE_INFINITY, 0);
  return done(draft, isStaging(draft.state.restore));
}

/** The leader's upkeep: has this proposal move or erase some rows, and gives up on a silent client. */
function step(draft: ProposalDraft): KvResult {
  const leader = leaderRestoreOf(draft);
  if (draft.term.monotonicMs - leader.heardMs > ABANDONED_MS) drop(draft);
  const { restore } = draft.state;
  if (restore === null || isStaging(restore)) return done(draft);
  draft.isRemovalAwaited = true;
  return done(draft, !leader.lacksRoom);
}

/** An import gives its keys old revisions and leases, which would mislead the clients of other keys. */
function mustHaveNoKeys(draft: ProposalDraft): void {
  const keys = replicatedKeys.kv(NO_BYTES);
  const [first] = draft.view.range(keys, prefixEnd(keys));
  if (first !== undefined) throw new KvFault("not-empty");
}

/** Begins to stage. A result with `more` means that the rows of an earlier restore must go first. */
function begin(
  draft: ProposalDraft,
  { id, prefix, sourceRevision, isCopy, comparedAt }: RestoreCommand & { kind: "restore-begin" },
): KvResult {
  if (sourceRevision > REVISION_MAX || (comparedAt ?? 0) > draft.state.revision)
    throw new KvFault("bad-import");
  if (draft.term.isTight) throw new KvFault("no-room");
  if (draft.state.restore !== null) {
    drop(draft);
    draft.isRemovalAwaited = true;
    return done(draft, true);
  }
  if (comparedAt === null) {
    draft.awaitRemoval();
    mustHaveNoKeys(draft);
  }
  leaderRestoreOf(draft).heardMs = draft.term.monotonicMs;
  const fresh = { keyCount: 0, leaseCount: 0, isDropped: false, switched: null };
  const rollback = comparedAt === null ? null : { next: comparedAt + 1, part: 0 };
  setRestore(draft, { id, prefix, sourceRevision, isCopy, ...fresh, rollback });
  return done(draft);
}

function stage(draft: ProposalDraft, restore: KvRestore, { leases, entries }: Stage): void {
  const ids = new Map([[0n, 0n], ...leases.map(({ id }) => [id, id] as const)]);
  let bytes = 0;
  const isRollback = restore.rollback !== null;
  for (const entry of entries) {
    const { key, value, createRevision, modRevision, version, lease } = entry;
    const isInOrder =
      0 < createRevision && createRevision <= modRevision && modRevision <= restore.sourceRevision;
    const isPossible = isRollback || (isInOrder && version > 0);
    const isWanted = key.length > 0 && startsWith(key, restore.prefix);
    if (!isPossible || !isWanted || !ids.has(lease)) throw new KvFault("bad-import");
    if (isRollback) mustBeMovable(draft, entry);
    bytes += 2 * key.length + value.length;
  }
  if (leases.some(({ id }) => id === 0n || isRollback)) throw new KvFault("bad-import");
  if (bytes > STAGE_BYTES_MAX) throw new KvFault("too-wide");
  const opCount = 2 * entries.length + leases.length;
  if (draft.term.isTight || opCount >= draft.term.opsMax) throw new KvFault("no-room");
  if (opCount >= draft.opsLeft) throw NEXT_PROPOSAL;
  let { keyCount, leaseCount } = restore;
  if (draft.state.leaseCount + leaseCount > LEASE_COUNT_MAX) throw new KvFault("too-many-leases");
  for (const lease of leases) {
    const { id, isNew } = stageLease(draft, restore, lease);
    ids.set(lease.id, id);
    leaseCount += Number(isNew);
  }
  for (const entry of entries) {
    const row = stagedKey(replicatedKeys.kv(entry.key));
    if (draft.view.get(row) !== null) continue;
    const lease = ids.get(entry.lease) ?? 0n;
    draft.put(
      row,
      isRollback ? wantedRow(wantedValueOf(entry)) : inlineHeadRow.encode({ ...entry, lease }),
    );
    if (lease !== 0n) draft.put(stagedKey(rowKeys.leased(lease, entry.key)), NO_BYTES);
    keyCount++;
  }
  draft.meter.spend(entries.length + leases.length, bytes);
  setRestore(draft, { ...restore, keyCount, leaseCount });
}

/**
 * Stages a lease, and returns the ID that it gets. A live lease with its ID and its time to live is
 * taken for the same one. If that ID is another lease's, or the keys are a copy, it gets a new ID.
 */
function stageLease(
  draft: ProposalDraft,
  restore: KvRestore,
  saved: Stage["leases"][number],
): { readonly id: bigint; readonly isNew: boolean } {
  const ttlSeconds = Math.min(Math.max(saved.ttlSeconds, TTL_SECONDS_MIN), TTL_SECONDS_MAX);
  const another = (id: bigint): bigint => BigInt.asUintN(63, 3n * id + restore.id) || 1n;
  for (let id = restore.isCopy ? another(saved.id) : saved.id; ; id = another(id)) {
    const staged = draft.view.get(stagedKey(rowKeys.lease(id)));
    const row = staged ?? draft.view.get(rowKeys.lease(id));
    const known = row && leaseRow.decode(row.value);
    if (known !== null && (known.ttlSeconds !== ttlSeconds || known.isEnding)) continue;
    const owner = restore.isCopy ? "" : saved.owner;
    const isOfKey = saved.isOfKey || null;
    const lease = { ttlSeconds, owner, isEnding: false, isOfKey, stampMs: null };
    if (staged === null) draft.put(stagedKey(rowKeys.lease(id)), leaseRow.encode(lease));
    return { id, isNew: known === null };
  }
}

function switchToImport(draft: ProposalDraft, restore: KvRestore): void {
  mustHaveNoKeys(draft);
  passSource(draft, restore);
  markSwitch(draft, restore, rowKeys.restored);
}

function passSource(draft: ProposalDraft, { sourceRevision }: KvRestore): void {
  draft.writeEvents();
  // The revision that is left out has no event, which ends every watch as a compaction does.
  const revision = Math.max(draft.state.revision + 2, sourceRevision + REVISION_LEAD);
  draft.state = { ...draft.state, revision, compacted: revision };
}

/** Switches once the staged keys cover every write since the comparison, which may take several commands. */
function switchToRollback(draft: ProposalDraft, restore: KvRestore, begun: KvRollback): void {
  if (draft.term.isTight) throw new KvFault("no-room");
  const rollback = followWrites(draft, restore, begun);
  setRestore(draft, { ...restore, rollback });
  if (rollback.next <= draft.state.revision) return;
  // The keys come from another store, whose clients would wait here for revisions that they have seen.
  if (restore.sourceRevision > draft.state.revision && !restore.isCopy) passSource(draft, restore);
  beginRollbackEvent(draft);
  markSwitch(draft, { ...restore, rollback }, rowKeys.rolledBack);
}

function markSwitch(draft: ProposalDraft, restore: KvRestore, row: Uint8Array): void {
  const { revision } = draft.state;
  const switched = { version: draft.proposed, revision, from: restore.prefix };
  setRestore(draft, { ...restore, switched });
  draft.put(row, restoredRow.encode({ id: restore.id, revision }));
}
