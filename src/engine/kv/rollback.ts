/**
 * The leader's work for a rollback, which stages only the keys that differ (docs/design/revisions.md).
 * Before the switch it adds what others have written since the comparison. After the switch it moves the
 * staged keys to their places, as parts of one revision's event.
 */
import { invariant } from "../base/invariant.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { type KvEntry, KvFault } from "./commands.ts";
import {
  changeCostBytes,
  INLINE_ROWS_MAX,
  LEADER_BYTES_MAX,
  NEXT_PROPOSAL,
  type ProposalDraft,
  RevisionDraft,
  TOUCHED_BYTES_MAX,
} from "./draft.ts";
import { decodeKeyState, type KeyState } from "./heads.ts";
import { WorkBudget } from "./range.ts";
import { addRemovalPart } from "./removal.ts";
import { leaderRestoreOf, stepBytesMax } from "./restore-move.ts";
import { type KvKeyChange, type KvRestore, type KvRollback, NO_BYTES } from "./schema.ts";
import { stagedKey, stagedRows, startsWith, wantedRow, wantedValueIn } from "./staged.ts";
import { eventSliceAt, valueAt } from "./stored.ts";

/** The limits of one step. They are small, since every other write waits for the version that has it. */
const STEP_KEYS = 200;
const STEP_BYTES = 256 * 1_024;
/** The most operations that move one key. */
const KEY_OPS = 6;
/** The most changes that one command reads from the history. */
const FOLLOWED_CHANGES_MAX = 10 * INLINE_ROWS_MAX;

/** In the commands of a rollback, an entry with the version 0 deletes its key. */
export const wantedValueOf = ({ value, version }: KvEntry): Uint8Array | null =>
  version === 0 ? null : value;

function storedHead({ rows, state }: ProposalDraft, key: Uint8Array): KeyState | null {
  const row = rows.get(replicatedKeys.kv(key));
  return row && decodeKeyState({ view: rows, state }, key, row);
}

/** Throws if a key cannot be moved in one version, because the history needs a copy of its present value. */
export function mustBeMovable(draft: ProposalDraft, { key, value }: KvEntry): void {
  if (value.length < STEP_BYTES) return;
  if (changeCostBytes(key, storedHead(draft, key)?.value, value) > TOUCHED_BYTES_MAX)
    throw new KvFault("values-too-large");
}

/**
 * Stages the former state of each key that was equal at the comparison, and has been written since.
 * Returns the rollback with its new place in the history, which is past the newest revision once all is done.
 */
export function followWrites(
  draft: ProposalDraft,
  { prefix }: KvRestore,
  rollback: KvRollback,
): KvRollback {
  if (rollback.next <= draft.state.compacted) throw new KvFault("restore-compacted");
  if (!draft.isEmpty) throw NEXT_PROPOSAL;
  const [read, written] = [
    new WorkBudget(FOLLOWED_CHANGES_MAX, Number.POSITIVE_INFINITY),
    new WorkBudget(Math.min(INLINE_ROWS_MAX, draft.opsLeft - 2), LEADER_BYTES_MAX),
  ];
  /** Returns false if the change has to wait for the next command. */
  const undo = ({ key, before, after }: KvKeyChange): boolean => {
    // Neither a missing nor a leased key was taken for equal, so if the source has it, it is staged.
    const former = before?.lease === 0n ? before : null;
    if (!startsWith(key, prefix) || (former === null && after?.lease !== 0n)) return true;
    const row = stagedKey(replicatedKeys.kv(key));
    if (draft.rows.get(row) !== null) return true;
    const wanted = wantedRow(former && valueAt(draft, key, former.modRevision));
    const isFirst = written.bytes === LEADER_BYTES_MAX;
    written.spend(1, row.length + wanted.length);
    if (written.isSpent && !isFirst) return false;
    draft.put(row, wanted);
    return true;
  };
  let { next, part } = rollback;
  while (next <= draft.state.revision && !read.isSpent) {
    const { events, isCut } = eventSliceAt(draft, next, part);
    const changes = events.flat();
    read.spend(changes.length + 1, 0);
    if (!changes.every(undo)) break;
    [next, part] = isCut ? [next, part + 1] : [next + events.length, 0];
  }
  return { next, part };
}

/** Takes the next revision for the staged keys. As for a bulk delete, its event gets its parts later. */
export function beginRollbackEvent(draft: ProposalDraft): void {
  const revision = draft.state.revision + 1;
  const removal = { revision, partCount: 1, lease: 0n, spans: [], from: NO_BYTES, counts: [] };
  draft.advance([], 0, removal);
}

/** Runs one step of the move, after the proposal's last command. The batch may grow by `roomBytes`. */
export function stepRollback(draft: ProposalDraft, roomBytes: number): void {
  const { removal, restore } = draft.state;
  invariant(removal !== null && restore !== null, "kv: a rollback has its event");
  const countMax = Math.min(STEP_KEYS, Math.floor((draft.opsLeft - 2) / KEY_OPS));
  if (countMax <= 0) return;
  const bytesMax = stepBytesMax(draft, roomBytes);
  const part = new RevisionDraft(draft, removal.revision);
  const from = replicatedKeys.kv(restore.prefix);
  const moved: Uint8Array[] = [];
  let [bytes, isLast] = [0, true];
  for (const row of stagedRows(draft.rows, from, prefixEnd(from))) {
    const [key, value] = [userKeyOf(row.key), wantedValueIn(row.value)];
    const head = storedHead(draft, key);
    const size = changeCostBytes(key, head?.value, value);
    if (moved.length === countMax || bytes >= STEP_BYTES || bytes + size > bytesMax) {
      isLast = false;
      break;
    }
    bytes += size;
    moved.push(stagedKey(row.key));
    if (head !== null && head.lease !== 0n) continue;
    if (value !== null) part.put(key, value, 0n, head);
    else if (head !== null) part.delete(head);
  }
  const isStuck = moved.length === 0 && !isLast;
  leaderRestoreOf(draft).lacksRoom = isStuck && draft.term.isTight;
  if (isStuck) return;
  addRemovalPart(draft, part, isLast ? null : removal);
  for (const row of moved) draft.delete(row);
  if (isLast) draft.state = { ...draft.state, restore: null };
}
