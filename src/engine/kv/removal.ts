/**
 * A removal is a bulk delete of more keys than fit in one version (docs/design/revisions.md). The keys
 * are gone from the revision that begins the removal, because every read passes over them. Each later
 * step erases some of their rows, and adds a part to that revision's event.
 */
import { compareBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { KvFault, type KvResult } from "./commands.ts";
import { deleteCostBytes, OPS_PER_DELETE, type ProposalDraft, RevisionDraft } from "./draft.ts";
import { decodeKeyState, type KeyState } from "./heads.ts";
import { historyPinOf, pinHistory } from "./history.ts";
import { type BulkDelete, eventPartRow, NO_BYTES, rowKeys } from "./schema.ts";
import { type KeySpan, spanContains } from "./spans.ts";
import { isRollingBack, stagedRows } from "./staged.ts";
import { type KvView, rowSpanOf } from "./stored.ts";

/** The key and byte limits for one step of a bulk delete. */
const STEP_KEYS = 500;
const STEP_BYTES = 512 * 1_024;

/** Reports how many keys were deleted from each range, once the bulk delete has finished. */
export function pollBulkDelete(draft: ProposalDraft, revision: number): KvResult {
  const { state } = draft;
  if (state.removal?.revision === revision) {
    draft.isRemovalAwaited = true;
    return { kind: "done", revision: state.revision, more: true };
  }
  const counts = historyPinOf(draft, revision)?.counts;
  if (counts === undefined) throw new KvFault("result-lost");
  return { kind: "removed", revision: state.revision, counts };
}

/** Yields the keys attached to a lease, starting at `from`. */
export function* leasedKeys(
  { view }: Pick<KvView, "view">,
  id: bigint,
  from = NO_BYTES,
): Generator<Uint8Array> {
  const prefix = rowKeys.leased(id, NO_BYTES);
  for (const { key } of view.range(rowKeys.leased(id, from), prefixEnd(prefix)))
    yield key.slice(prefix.length);
}

/** Whether the bulk delete or the rollback in progress may still report a key within `span`. */
export function isChangePendingIn(source: KvView, span: KeySpan): boolean {
  const { removal } = source.state;
  if (removal === null) return false;
  if (isRollingBack(source.state)) {
    const { from, end } = rowSpanOf(span);
    const [row] = stagedRows(source.view, from, end);
    return row !== undefined;
  }
  if (removal.lease === 0n)
    return removal.spans.some(
      (each) => spanContains(each, span.key) || spanContains(span, each.key),
    );
  const [key] = leasedKeys(source, removal.lease, span.key);
  return key !== undefined && spanContains(span, key);
}

/** Yields the keys still to be erased, from the lease or from the first key range. */
function* headsLeft(
  source: KvView,
  { lease, spans: [span], from }: BulkDelete,
): Generator<KeyState> {
  const { view } = source;
  if (span !== undefined) {
    const rows = rowSpanOf(span);
    const start = compareBytes(from, span.key) > 0 ? replicatedKeys.kv(from) : rows.from;
    for (const row of view.range(start, rows.end))
      yield decodeKeyState(source, userKeyOf(row.key), row);
    return;
  }
  for (const key of leasedKeys(source, lease, from)) {
    const row = view.get(replicatedKeys.kv(key));
    const head = row === null ? null : decodeKeyState(source, key, row);
    invariant(head?.lease === lease, "kv: a lease ends only its own keys");
    yield head;
  }
}

/**
 * Runs one step of the bulk delete in progress, after the proposal's last command: erases some keys'
 * rows. The batch may grow by `roomBytes`.
 */
export function stepBulkDelete(draft: ProposalDraft, roomBytes: number): void {
  const { removal } = draft.state;
  const countMax = Math.min(STEP_KEYS, Math.floor((draft.opsLeft - 2) / OPS_PER_DELETE));
  if (removal === null || countMax <= 0) return;
  const part = new RevisionDraft(draft);
  let bytes = 0;
  let next: Uint8Array | null = null;
  for (const head of headsLeft(draft, removal)) {
    const isTooLarge = bytes + deleteCostBytes(head) > roomBytes;
    if (part.changes.size === countMax || bytes >= STEP_BYTES || isTooLarge) {
      next = head.key.slice();
      break;
    }
    bytes += deleteCostBytes(head);
    part.delete(head);
  }
  const { revision, lease, spans } = removal;
  const isLast = next === null && spans.length <= 1;
  const counts = removal.counts.with(-1, (removal.counts.at(-1) ?? 0) + part.changes.size);
  const left =
    next === null
      ? { spans: spans.slice(1), from: NO_BYTES, counts: [...counts, 0] }
      : { spans, from: next, counts };
  addRemovalPart(draft, part, isLast ? null : { ...removal, ...left });
  if (!isLast) return;
  pinHistory(draft, revision, counts);
  if (lease === 0n) return;
  draft.delete(rowKeys.lease(lease));
  draft.state = { ...draft.state, leaseCount: draft.state.leaseCount - 1 };
}

/** Writes a step's changes as the next part of the open event. `left` is what remains to do, or null. */
export function addRemovalPart(
  draft: ProposalDraft,
  part: RevisionDraft,
  left: BulkDelete | null,
): void {
  const { state, term } = draft;
  invariant(state.removal !== null, "kv: a part belongs to an open event");
  const { revision, partCount } = state.removal;
  for (const op of part.ops) draft.ops.push(op);
  const changes = [...part.changes.values()];
  const row = { bytes: part.historyBytes, changes, isLast: left === null };
  draft.put(rowKeys.part(revision, partCount), eventPartRow.encode(row));
  draft.state = {
    ...state,
    compacted: term.isTight ? Math.max(state.compacted, revision) : state.compacted,
    historyBytes: state.historyBytes + part.historyBytes,
    removal: left && { ...left, partCount: partCount + 1 },
  };
}
