/**
 * The real dependencies of the tasks in `operations` (docs/design/operations.md): the runtime's clocks
 * and timers, and HTTP to the admin ports.
 */

import { RELEASE_HEADER } from "../admin/table.ts";
import { futureOf } from "../host/task.ts";
import type { AdminDeps, Clock } from "../operations/deps.ts";
import { isAcceptedRelease } from "../operations/floor.ts";
import { monotonicMs } from "../os/clock.ts";
import { fetchAdmin, mustBeAboveFloor, parseAdminReply } from "./admin-client.ts";

export const REAL_CLOCK: Clock = {
  monotonicMs,
  timeMs: () => Date.now(),
  timer(ms, _name, work) {
    const timer = setTimeout(work, ms);
    return () => clearTimeout(timer);
  },
};

export const REAL_ADMIN_DEPS: AdminDeps = {
  ...REAL_CLOCK,
  *admin(node, route, timeoutMs, ...conditions) {
    const reply = yield* futureOf(fetchAdmin(node, route, timeoutMs, ...conditions));
    if (route === "GET /health" && !isAcceptedRelease(reply.headers.get(RELEASE_HEADER)))
      yield* futureOf(mustBeAboveFloor(node, timeoutMs));
    return parseAdminReply(node, route, reply);
  },
};
