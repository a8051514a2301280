/**
 * Restarts an audit under a new ID. That invalidates its auditors' state, so no access key may do it,
 * and the request comes through the admin port.
 */
import { EngineError } from "../../../base/errors.ts";
import type { Task } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import { auditOf } from "../../metadata/audit/trail.ts";
import type { S3Node } from "../../service/node.ts";
import { findBucket, type S3Services } from "../call.ts";
import { hasAuditKey, newAuditKey } from "./keys.ts";

export function* restartAudit(
  table: S3Node,
  secrets: Pick<S3Services, "keyring" | "random">,
  { bucket, replaces }: { readonly bucket: string; readonly replaces: string },
): Task<{ readonly auditId: string }> {
  if (!/^[0-9a-f]{64}$/.test(replaces))
    throw new EngineError("USAGE", "replaces must be the ID of the bucket's audit");
  yield* readBarrier(table.deps);
  const found = table.deps.read((rows) => findBucket(rows, bucket));
  if (found === null) throw new EngineError("NOT_FOUND", `no bucket ${JSON.stringify(bucket)}`);
  const key = newAuditKey(secrets);
  const inBucket = { by: "cairn", bucket, bucketId: found.id };
  const old = table.deps.read((rows) => auditOf(rows, found.id));
  const isKeyLost = old === null || hasAuditKey(secrets, old) ? null : true;
  const command = { kind: "audit-start", ...inBucket, ...key, replaces, isKeyLost } as const;
  const { error } = yield* table.commit(command);
  if (error === "") return { auditId: key.id };
  throw new EngineError("S3_CONFLICT", `${bucket} has no audit with the ID ${replaces} (${error})`);
}
