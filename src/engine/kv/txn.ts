/**
 * Evaluates a put, a delete, a range or a transaction as one revision. As in etcd, every comparison
 * and every check sees the state before it, also in a nested transaction, and each range sees the
 * operations before it.
 */

import { compareBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import {
  type Compare,
  KvFault,
  type Operation,
  type OperationResult,
  type Range,
  type Txn,
} from "./commands.ts";
import { type Draft, type Revision, revise } from "./draft.ts";
import { liveLease } from "./leases.ts";
import { type FoundRange, findRange, Meter, withValues } from "./range.ts";
import { NO_BYTES, TOUCHED_COUNT_MAX } from "./schema.ts";
import { keySpan, type Span } from "./spans.ts";
import { type Head, type Source, withValue } from "./stored.ts";

/** Comparisons may read more than other operations, because their reads are neither stored nor returned. */
const COMPARED_BYTES_MAX = 16 * 1_024 * 1_024;

/** Throws a KvFault, or WAITS. */
export function transact(draft: Draft, operation: Operation, caller: string): OperationResult {
  const outcomes = new Map<Txn, boolean>();
  const meter = new Meter(TOUCHED_COUNT_MAX, COMPARED_BYTES_MAX);
  try {
    prepare(draft, operation, { caller, outcomes, meter });
  } finally {
    draft.meter.spend(TOUCHED_COUNT_MAX - meter.rows, COMPARED_BYTES_MAX - meter.bytes);
  }
  return revise(draft, (revision) => perform(draft, revision, operation, outcomes));
}

type Preparing = {
  readonly caller: string;
  readonly outcomes: Map<Txn, boolean>;
  readonly meter: Meter;
};

/** Chooses the branches, and checks their operations. */
function prepare(draft: Draft, operation: Operation, preparing: Preparing): void {
  const { caller, outcomes, meter } = preparing;
  if (operation.kind === "txn") {
    const succeeded = operation.compares.every((compare) => holds(compare, draft, meter));
    outcomes.set(operation, succeeded);
    for (const each of succeeded ? operation.success : operation.failure)
      prepare(draft, each, preparing);
  } else if (operation.kind === "put") {
    const { key, lease, keepsValue, keepsLease } = operation;
    if (lease !== 0n && liveLease(draft, lease, caller) === null)
      throw new KvFault("lease-not-found");
    if ((keepsValue || keepsLease) && headsIn(keySpan(key), draft, meter).length === 0)
      throw new KvFault("key-not-found");
  } else if (operation.kind === "range" && operation.revision !== 0) {
    if (operation.revision > draft.state.revision) throw new KvFault("future-revision");
    if (operation.revision < draft.state.compacted) throw new KvFault("compacted");
  }
}

function perform(
  draft: Draft,
  revision: Revision,
  operation: Operation,
  outcomes: ReadonlyMap<Txn, boolean>,
): OperationResult {
  const { meter } = revision;
  switch (operation.kind) {
    case "range": {
      const source = operation.revision === 0 ? revision.source : draft;
      return {
        ...withValues(source, findAtOnce(operation, source, meter)),
        revision: revision.reached,
      };
    }
    case "put": {
      const { key, value, lease, keepsValue, keepsLease, wantsPrev } = operation;
      revision.claim(key);
      const before = draft.headBefore(key);
      meter.spend(1, before?.valueBytes ?? 0);
      const prev = before !== null && (wantsPrev || keepsValue) ? withValue(draft, before) : null;
      const newValue = keepsValue ? (prev?.value ?? value) : value;
      revision.put(key, newValue, keepsLease ? (before?.lease ?? lease) : lease, before);
      mustFit(meter);
      const prevs = wantsPrev && prev !== null ? [prev] : [];
      return { kind: "put", revision: revision.reached, prevs };
    }
    case "delete": {
      const { source } = revision;
      const found = headsIn(operation, source, meter);
      const prevs = operation.wantsPrev ? found.map((head) => withValue(source, head)) : [];
      for (const head of found) revision.delete(head);
      mustFit(meter);
      return { kind: "delete", revision: revision.reached, count: found.length, prevs };
    }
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

function mustFit(meter: Meter): void {
  if (meter.isSpent) throw new KvFault("too-wide");
}

/** The leader's step cannot pause. */
function findAtOnce(ask: Range, source: Source, meter: Meter): FoundRange {
  const step = findRange(ask, source, meter).next();
  if (step.done !== true || meter.isSpent) throw new KvFault("too-wide");
  return step.value;
}

export const wholeRange = ({ key, end }: Span): Range => ({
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

const headsIn = (span: Span, source: Source, meter: Meter): readonly Head[] =>
  findAtOnce(wholeRange(span), source, meter).heads;

const ABSENT: Head = {
  key: NO_BYTES,
  value: NO_BYTES,
  valueBytes: 0,
  createRevision: 0,
  modRevision: 0,
  version: 0,
  lease: 0n,
};

/** It must hold for every key in its span. No comparison with the value of a missing key holds. */
function holds(compare: Compare, source: Source, meter: Meter): boolean {
  const { target, relation, number, value } = compare;
  const found = headsIn(compare, source, meter);
  if (found.length === 0 && target === "value") return false;
  return (found.length === 0 ? [ABSENT] : found).every((head) => {
    const sign =
      target === "value"
        ? compareBytes(withValue(source, head).value, value)
        : Number(BigInt(head[target]) - number);
    if (relation === "=" || relation === "!=") return (sign === 0) === (relation === "=");
    return relation === ">" ? sign > 0 : sign < 0;
  });
}
