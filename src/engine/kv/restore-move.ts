/**
 * The steps that end an import (docs/design/revisions.md). After a switch they move the staged rows to
 * their places, which changes nothing that a reader sees. After a drop they erase those rows, also
 * the rows of a rollback. An import of 0.10.0 may still have keys to replace.
 */
import type { Op } from "../base/effects.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { deadlineOf } from "./deadlines.ts";
import type { ProposalDraft } from "./draft.ts";
import { decodeKeyState } from "./heads.ts";
import { sweepHistory } from "./history.ts";
import { leaderLeasesOf, restartLease } from "./lease-clock.ts";
import {
  hasValueRow,
  headRow,
  type KvRestore,
  leaseIdIn,
  leaseRow,
  NO_BYTES,
  rowKeys,
  valueKey,
} from "./schema.ts";
import { type KeyedRow, pairedRows, STAGED_ROWS, stagedKey, stagedRows } from "./staged.ts";
import { replacedRowOps } from "./stored.ts";

/** The limits of one step. A larger value is moved alone. */
const STEP_KEYS = 1_000;
const STEP_BYTES = 1_024 * 1_024;
/** The most operations that move one key, and their bytes without the key and the value. */
const KEY_OPS = 8;
const KEY_BYTES = 256;
/** On a nearly full disk, a step moves this many bytes for each operation that has room. */
const TIGHT_OP_BYTES = 1_024;

type LeaderRestore = {
  /** When the staging client was last heard, on the leader's monotonic clock. */
  heardMs: number;
  /** Whether the next value is too large for the nearly full disks. */
  lacksRoom: boolean;
};

export function leaderRestoreOf({ term: { memory, monotonicMs } }: ProposalDraft): LeaderRestore {
  if (!memory.has("kv.restore"))
    memory.set("kv.restore", { heardMs: monotonicMs, lacksRoom: false } satisfies LeaderRestore);
  return memory.get("kv.restore") as LeaderRestore;
}

export const stepBytesMax = ({ term }: ProposalDraft, roomBytes: number): number =>
  term.isTight ? Math.min(roomBytes, term.opsMax * TIGHT_OP_BYTES) : roomBytes;

/** Runs one step, after the proposal's last command. The batch may grow by `roomBytes`. */
export function stepRestore(draft: ProposalDraft, roomBytes: number): void {
  const { restore, swept } = draft.state;
  const countMax = Math.min(STEP_KEYS, Math.floor((draft.opsLeft - 2) / KEY_OPS));
  if (restore === null || countMax <= 0) return;
  leaderRestoreOf(draft).lacksRoom = false;
  if (restore.isDropped) return void eraseStaged(draft, countMax);
  if (restore.switched === null || moveLeases(draft, countMax)) return;
  // A sweep of the earlier history could erase a restored value that has the same revision and key.
  if (swept >= restore.switched.revision) moveKeys(draft, restore, countMax, roomBytes);
  else if (draft.opsLeft >= draft.term.opsMax / 2) sweepHistory(draft, Number.POSITIVE_INFINITY);
}

function eraseStaged(draft: ProposalDraft, countMax: number): void {
  const rows = draft.rows.range(STAGED_ROWS.from, STAGED_ROWS.end, { isKeysOnly: true });
  const keys = Array.from(Iterator.from(rows).take(countMax), ({ key }) => key.slice());
  for (const key of keys) draft.delete(key);
  if (keys.length < countMax) draft.state = { ...draft.state, restore: null };
}

/** Moves some leases, each of which gets its whole time. Returns whether there were any. */
function moveLeases(draft: ProposalDraft, countMax: number): boolean {
  const { rows } = draft;
  const staged = [...stagedRows(rows, rowKeys.leases, prefixEnd(rowKeys.leases)).take(countMax)];
  for (const { key, value } of staged) {
    const [id, live] = [leaseIdIn(key), rows.get(key)];
    const lease = leaseRow.decode(live?.value ?? value);
    restartLease(draft, id, lease.ttlSeconds, deadlineOf(leaderLeasesOf(draft).deadlines, id));
    draft.delete(stagedKey(key));
    draft.put(key, leaseRow.encode({ ...lease, stampMs: null }));
    draft.vacated.add(id);
    if (live === null) draft.state = { ...draft.state, leaseCount: draft.state.leaseCount + 1 };
  }
  return staged.length > 0;
}

function moveKeys(
  draft: ProposalDraft,
  restore: KvRestore,
  countMax: number,
  roomBytes: number,
): void {
  const { rows, term } = draft;
  const { switched, prefix } = restore;
  if (switched === null) return;
  const bytesMax = stepBytesMax(draft, roomBytes);
  const [from, end] = [replicatedKeys.kv(switched.from), prefixEnd(replicatedKeys.kv(prefix))];
  const ops: Op[] = [];
  let [count, bytes] = [0, 0];
  let next: Uint8Array | null = null;
  for (const pair of pairedRows(rows.range(from, end), stagedRows(rows, from, end))) {
    const key = userKeyOf(pair.key).slice();
    const size = KEY_OPS * key.length + KEY_BYTES + (pair.right?.value.length ?? 0);
    if (count === countMax || bytes >= STEP_BYTES || bytes + size > bytesMax) {
      next = key;
      break;
    }
    ops.push(...moveOps(draft, key, pair.left, pair.right));
    count++;
    bytes += size;
  }
  leaderRestoreOf(draft).lacksRoom = term.isTight && count === 0 && next !== null;
  if (count === 0 && next !== null) return;
  for (const op of ops) draft.ops.push(op);
  const left = next === null ? null : { ...restore, switched: { ...switched, from: next } };
  draft.state = { ...draft.state, restore: left };
}

/** Returns the writes that replace a key's rows by its staged ones. Either may be missing. */
function moveOps(
  draft: ProposalDraft,
  key: Uint8Array,
  stored: KeyedRow | null,
  staged: KeyedRow | null,
): Op[] {
  const source = { view: draft.rows, state: draft.state };
  const row = replicatedKeys.kv(key);
  const ops = replacedRowOps(source, key, stored, draft.vacated);
  if (staged === null) return [...ops, { op: "del", key: row }];
  const head = decodeKeyState(source, key, { value: staged.value, version: draft.proposed });
  const { value, lease, modRevision } = head;
  if (lease !== 0n) {
    const leased = rowKeys.leased(lease, key);
    ops.push({ op: "del", key: stagedKey(leased) }, { op: "put", key: leased, value: NO_BYTES });
  }
  // Order matters: a `/kv/` watch knows by the operation before a head where its value is.
  ops.push({ op: "del", key: stagedKey(row) });
  // A client has written the key since the switch, so its head is in its place already.
  if (value === null) return ops;
  if (!hasValueRow(draft.state, modRevision))
    return [...ops, { op: "put", key: row, value: staged.value }];
  return [
    ...ops,
    { op: "put", key: valueKey(draft.state, modRevision, key), value },
    { op: "put", key: row, value: headRow.encode(head) },
  ];
}
