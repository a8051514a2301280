/**
 * Evaluates a put, a delete, a range or a transaction as one revision. As in etcd, every comparison and
 * every check sees the state before it, also in a nested transaction, and each range sees the
 * operations before it. A result that is too long for the leader's step is deferred, and a delete of
 * many keys begins a bulk delete.
 */

import { compareBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import {
  type Compare,
  KvFault,
  type KvRange,
  type OperationResult,
  type Txn,
  type TxnOperation,
} from "./commands.ts";
import { deleteCostBytes, inNewRevision, type ProposalDraft, type RevisionDraft } from "./draft.ts";
import type { KeyState } from "./heads.ts";
import { pinHistory } from "./history.ts";
import { liveLease } from "./leases.ts";
import { type FoundRange, findRange, tryChargeValues, WorkBudget, withValues } from "./range.ts";
import { NO_BYTES, REQUEST_KEYS_MAX } from "./schema.ts";
import { type KeySpan, keySpan } from "./spans.ts";
import { type KvView, withValue } from "./stored.ts";

/** Comparisons may read more than other operations, because their reads are neither stored nor returned. */
const COMPARED_BYTES_MAX = 16 * 1_024 * 1_024;

/** Evaluates an operation as one revision. May throw a KvFault or `NEXT_PROPOSAL`. */
export function transact(
  draft: ProposalDraft,
  operation: TxnOperation,
  caller: string,
): OperationResult {
  const outcomes = new Map<Txn, boolean>();
  const meter = new WorkBudget(REQUEST_KEYS_MAX, COMPARED_BYTES_MAX);
  try {
    prepare(draft, operation, { caller, outcomes, meter });
  } finally {
    draft.meter.spend(REQUEST_KEYS_MAX - meter.rows, COMPARED_BYTES_MAX - meter.bytes);
  }
  return inNewRevision(draft, (revision) => perform(draft, revision, operation, outcomes));
}

type Preparing = {
  readonly caller: string;
  readonly outcomes: Map<Txn, boolean>;
  readonly meter: WorkBudget;
};

/** Evaluates a transaction's comparisons to choose its branches, and validates their operations. */
function prepare(draft: ProposalDraft, operation: TxnOperation, preparing: Preparing): void {
  const { caller, outcomes, meter } = preparing;
  if (operation.kind === "txn") {
    const succeeded = operation.compares.every((compare) => holds(compare, draft, meter));
    outcomes.set(operation, succeeded);
    for (const each of succeeded ? operation.success : operation.failure)
      prepare(draft, each, preparing);
  } else if (operation.kind === "put") {
    const { key, lease, keepsValue, keepsLease } = operation;
    if (lease !== 0n && liveLease(draft, lease, caller, "write") === null)
      throw new KvFault("lease-not-found");
    if ((keepsValue || keepsLease) && headsIn(keySpan(key), draft, meter).length === 0)
      throw new KvFault("key-not-found");
  } else if (operation.kind === "range" && operation.revision !== 0) {
    if (operation.revision > draft.state.revision) throw new KvFault("future-revision");
    if (operation.revision < draft.state.compacted) throw new KvFault("compacted");
  }
}

function perform(
  draft: ProposalDraft,
  revision: RevisionDraft,
  operation: TxnOperation,
  outcomes: ReadonlyMap<Txn, boolean>,
): OperationResult {
  switch (operation.kind) {
    case "range": {
      const source = operation.revision === 0 ? revision.source : draft;
      const meter = meterForReads(draft, revision);
      const found = findAtOnce(operation, source, meter);
      if (found === null || !tryChargeValues(found.heads, meter)) return defer(draft, revision);
      return { ...withValues(source, found), revision: revision.reached };
    }
    case "put":
      return put(draft, revision, operation);
    case "delete":
      return remove(draft, revision, operation);
    case "txn": {
      const succeeded = outcomes.get(operation);
      invariant(succeeded !== undefined, "kv: a branch is chosen before it is performed");
      const results = (succeeded ? operation.success : operation.failure).map((each) =>
        perform(draft, revision, each, outcomes),
      );
      return { kind: "txn", revision: revision.reached, succeeded, results };
    }
  }
}

function put(
  draft: ProposalDraft,
  revision: RevisionDraft,
  operation: TxnOperation & { kind: "put" },
): OperationResult {
  const { key, value, lease, keepsValue, keepsLease, wantsPrev } = operation;
  revision.claim(key);
  const before = draft.headBefore(key);
  revision.meter.spend(1, before?.value?.length ?? 0);
  const newValue = keepsValue && before !== null ? withValue(draft, before).value : value;
  revision.put(key, newValue, keepsLease ? (before?.lease ?? lease) : lease, before);
  mustFit(draft, revision.meter);
  const heads = wantsPrev && before !== null ? [before] : [];
  if (!tryChargeValues(heads, meterForReads(draft, revision))) return defer(draft, revision);
  const prevs = heads.map((head) => withValue(draft, head));
  return { kind: "put", revision: revision.reached, prevs };
}

function remove(
  draft: ProposalDraft,
  revision: RevisionDraft,
  operation: TxnOperation & { kind: "delete" },
): OperationResult {
  const { source, share } = revision;
  const { wantsPrev } = operation;
  const mayRemove = wantsPrev ? mayDefer(draft) : draft.state.headsAfter !== null;
  const meter = mayRemove ? share : revision.meter;
  const heads = findAtOnce(unlimitedRange(operation), source, meter)?.heads ?? null;
  if (mayRemove) for (const head of heads ?? []) share.spend(0, deleteCostBytes(head));
  const fits =
    heads !== null &&
    tryChargeValues(wantsPrev ? heads : [], meter) &&
    (!mayRemove ||
      heads.length === 0 ||
      (!share.isSpent && heads.length <= revision.deletableCount));
  if (!fits) {
    if (!mayRemove) throw tooWide(draft);
    const place = revision.remove(operation);
    mustFit(draft, revision.meter);
    return { kind: "deferred", revision: revision.reached, base: draft.state.revision, place };
  }
  const prevs = wantsPrev ? heads.map((head) => withValue(source, head)) : [];
  for (const head of heads) {
    if (mayRemove) revision.meter.spend(0, head.value?.length ?? 0);
    revision.delete(head);
  }
  mustFit(draft, revision.meter);
  return { kind: "delete", revision: revision.reached, count: heads.length, prevs };
}

/** Whether a result may be deferred. Format 2 has no place for one, and a nearly full disk keeps no history. */
const mayDefer = ({ state, term }: ProposalDraft): boolean =>
  state.headsAfter !== null && !term.isTight;

const meterForReads = (draft: ProposalDraft, revision: RevisionDraft): WorkBudget =>
  mayDefer(draft) ? revision.share : revision.meter;

function defer(draft: ProposalDraft, revision: RevisionDraft): OperationResult {
  if (!mayDefer(draft)) throw tooWide(draft);
  const base = draft.state.revision;
  pinHistory(draft, base + 1);
  return { kind: "deferred", revision: revision.reached, base, place: null };
}

/** Returns the fault for reading too many rows. Throws `NEXT_PROPOSAL` instead if a running bulk delete may be the cause. */
function tooWide(draft: ProposalDraft): KvFault {
  draft.awaitRemoval();
  return new KvFault("too-wide");
}

function mustFit(draft: ProposalDraft, meter: WorkBudget): void {
  if (!meter.isSpent) return;
  // Until a restored key is moved, its value counts whenever its head is read.
  draft.awaitMove();
  throw new KvFault("too-wide");
}

/** Finds a range without pausing, as the leader's step must. Returns null if it exceeds the budget. */
function findAtOnce(request: KvRange, source: KvView, meter: WorkBudget): FoundRange | null {
  const step = findRange(request, source, meter).next();
  return step.done === true ? step.value : null;
}

export const unlimitedRange = ({ key, end }: KeySpan): KvRange => ({
  key,
  end,
  limit: 0,
  revision: 0,
  order: "none",
  target: "key",
  keysOnly: false,
  countOnly: false,
  filter: null,
});

function headsIn(span: KeySpan, draft: ProposalDraft, meter: WorkBudget): readonly KeyState[] {
  const found = findAtOnce(unlimitedRange(span), draft, meter);
  if (found === null || meter.isSpent) throw tooWide(draft);
  return found.heads;
}

const ABSENT: KeyState = {
  key: NO_BYTES,
  value: NO_BYTES,
  valueBytes: 0,
  createRevision: 0,
  modRevision: 0,
  version: 0,
  lease: 0n,
};

/** Whether a comparison holds for every key in its range. Comparing a missing key's value always fails. */
function holds(compare: Compare, draft: ProposalDraft, meter: WorkBudget): boolean {
  const { target, relation, number, value } = compare;
  const found = headsIn(compare, draft, meter);
  if (target === "value" && !tryChargeValues(found, meter)) throw tooWide(draft);
  if (found.length === 0 && target === "value") return false;
  return (found.length === 0 ? [ABSENT] : found).every((head) => {
    const sign =
      target === "value"
        ? compareBytes(withValue(draft, head).value, value)
        : Number(head[target] > number) - Number(head[target] < number);
    if (relation === "=" || relation === "!=") return (sign === 0) === (relation === "=");
    return relation === ">" ? sign > 0 : sign < 0;
  });
}
