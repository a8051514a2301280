/**
 * Withholds audit records that reveal a lock, an ACL or a setting which the policy denies the caller.
 */
import { fromUtf8 } from "../../../base/bytes.ts";
import { type AuditRecord, parseRecord } from "../../metadata/audit/record.ts";
import type { Action } from "../../policy/actions.ts";
import type { Permissions } from "../access/permissions.ts";

/** Each read action, with the record operations and details that reveal the same information. */
const SHOWN: readonly (readonly [Action, ops: readonly string[], detail: RegExp])[] = [
  ["GetObjectRetention", ["put", "adopt", "retain", "delete"], /until|retention/],
  ["GetObjectLegalHold", ["put", "adopt", "hold"], /legal hold/],
  ["GetObjectAcl", ["set-acl"], /^/],
  ["GetBucketAcl", ["configure"], /^(not )?public(,|$)/],
  ["GetBucketVersioning", ["configure"], /^versioning /],
  ["GetBucketObjectLockConfiguration", ["configure"], /^object lock/],
];

export function requireRecordAccess(permissions: Permissions, texts: readonly Uint8Array[]): void {
  const denied = SHOWN.filter(([action]) => permissions.hasDenyOf(action));
  if (denied.length === 0) return;
  for (const text of texts) {
    const record: Partial<AuditRecord> = parseRecord(fromUtf8(text)) ?? {};
    const { op = "", detail = "", key, version: versionId } = record;
    for (const [action, ops, pattern] of denied)
      if (ops.includes(op) && pattern.test(detail))
        permissions.requireNoDeny({ action, key, versionId });
  }
}
