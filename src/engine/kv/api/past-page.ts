/**
 * Reads a page of `GET /kv/` at an earlier revision, so that all pages of a list show one state.
 */
import { compareBytes, keySuccessor } from "../../base/bytes.ts";
import { SCAN_BYTES_MAX } from "../../paxos/services/kv.ts";
import type { FrozenState, ReadSteps } from "../../paxos/services/large-read.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { decodeKeyState, type KeyState } from "../heads.ts";
import { keptChangesIn } from "../past.ts";
import { findRange, keyStateBytes, WorkBudget } from "../range.ts";
import { kvStateIfAny, NO_BYTES } from "../schema.ts";
import { prefixSpan } from "../spans.ts";
import { kvViewAt, kvViewOf, versionOfRevision, withValue } from "../stored.ts";
import { unlimitedRange } from "../txn.ts";

const STEP_ROWS = 1_000;

type PastRequest = {
  readonly prefix: Uint8Array;
  readonly after: Uint8Array | null;
  readonly limit: number;
  readonly revision: number;
  readonly isKeysOnly: boolean;
};
type PastRow = Pick<KeyState, "key" | "lease"> & { value: Uint8Array; version: number };
type PastPage = { readonly rows: PastRow[]; readonly readVersion: number; readonly more: boolean };

/** Returns null if the store has no such revision, or no longer has it. */
export function* pastPage(
  { view, memory }: FrozenState,
  { prefix, after, limit, revision, isKeysOnly }: PastRequest,
): ReadSteps<PastPage | null> {
  const state = kvStateIfAny(view);
  if (state === null || revision < Math.max(1, state.compacted)) return null;
  const changedAt = versionOfRevision(view, revision + 1);
  if (changedAt === null) return null;
  const source = kvViewAt(kvViewOf(view, state), revision);
  const key = after === null || compareBytes(after, prefix) < 0 ? prefix : keySuccessor(after);
  const { end } = prefixSpan(prefix);
  const range = { ...unlimitedRange({ key, end }), limit, revision, keysOnly: isKeysOnly };
  const meter = new WorkBudget(STEP_ROWS, Number.POSITIVE_INFINITY);
  // With a count that is known, the scan ends at the limit. Nobody reads the count.
  const options = { known: { revision, count: 0 }, kept: keptChangesIn(memory) };
  const reading = findRange(range, source, meter, options);
  let step = reading.next();
  for (; step.done !== true; step = reading.next()) {
    yield;
    meter.rows = STEP_ROWS;
  }
  const readVersion = changedAt - 1;
  /** A key that has changed since gets the version of the list, which no conditional write matches. */
  const versionOf = ({ key, modRevision }: KeyState): number => {
    const row = source.view.get(replicatedKeys.kv(key));
    const isSame = row !== null && decodeKeyState(source, key, row).modRevision === modRevision;
    return isSame ? row.version : readVersion;
  };
  const rows: PastRow[] = [];
  let bytes = 0;
  for (const head of step.value.heads) {
    bytes += isKeysOnly ? 0 : keyStateBytes(head);
    if (rows.length > 0 && bytes > SCAN_BYTES_MAX) return { rows, readVersion, more: true };
    const value = isKeysOnly ? NO_BYTES : withValue(source, head).value;
    rows.push({ key: head.key, value, lease: head.lease, version: versionOf(head) });
  }
  return { rows, readVersion, more: step.value.more };
}
