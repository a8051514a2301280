/**
 * The admin routes of a simulated node. Each calls what the real route calls.
 */
import { missingOf } from "../../operations/missing.ts";
import type { Handlers } from "./admin-transport.ts";
import type { RunningNode } from "./running-node.ts";

export const NODE_ROUTES: Handlers<RunningNode> = {
  "GET /health": ({ replica }) => ({ ready: missingOf(replica).length === 0 }),
  "GET /finalize": ({ finalizer }) => finalizer.check(),
  "POST /finalize": ({ finalizer }) => finalizer.finalize(),
};
