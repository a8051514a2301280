/**
 * Cairn's own records in the store, which no token and no rollback of keys reaches (docs/design/import.md).
 */
import { concatBytes, utf8 } from "../base/bytes.ts";
import type { KvCommand, KvResult } from "./commands.ts";
import { inNewRevision, type ProposalDraft } from "./draft.ts";
import { rowKeys } from "./schema.ts";
import { withValue } from "./stored.ts";

/** Up to 0.10.0, a record was the users' key with this prefix. It moves when it is next written. */
export const FORMER_RECORDS: Uint8Array = utf8("cairn/import/");

/** Writes a record if the command has a value, and otherwise reads it. */
export function accessRecord(
  draft: ProposalDraft,
  { name, value }: KvCommand & { kind: "record" },
): KvResult {
  const formerKey = concatBytes(FORMER_RECORDS, utf8(name));
  if (value === null) {
    const former = draft.headBefore(formerKey);
    const stored = draft.rows.get(rowKeys.record(name)) ?? (former && withValue(draft, former));
    draft.meter.spend(1, stored?.value.length ?? 0);
    return { kind: "record", revision: draft.state.revision, value: stored?.value ?? null };
  }
  inNewRevision(draft, (revision) => {
    revision.claim(formerKey);
    const former = draft.headBefore(formerKey);
    revision.meter.spend(1, value.length + (former?.value?.length ?? 0));
    if (former !== null) revision.delete(former);
  });
  draft.put(rowKeys.record(name), value);
  return { kind: "record", revision: draft.state.revision, value: null };
}
