/**
 * Gives the background work of audited buckets the keys that only a gateway has.
 */
import { type Future, futureOf } from "../../../host/task.ts";
import { startAuditWork } from "../../audit/work.ts";
import type { Services } from "../call.ts";
import { hashVersion } from "./digests.ts";
import { seedOf } from "./keys.ts";

export const startAudits = (services: Services): Future<void>[] =>
  startAuditWork(
    services.table,
    services.log,
    (audit) => seedOf(services, audit),
    function* (located) {
      return yield* futureOf(hashVersion(services, located));
    },
  );
