/**
 * Gives the background work of audited buckets the keys that only a gateway has.
 */
import type { Future } from "../../../host/task.ts";
import { startAuditWork } from "../../audit/work.ts";
import type { S3Services } from "../call.ts";
import { hashVersion } from "./digests.ts";
import { openAuditSeed } from "./keys.ts";

export const startAudits = (services: S3Services): Future<void>[] =>
  startAuditWork(
    services.table,
    services.log,
    (audit) => openAuditSeed(services, audit),
    (located) => hashVersion(services, located),
  );
