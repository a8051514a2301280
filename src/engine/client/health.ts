/**
 * Gathers the nodes' reports for the commands that use the health model (docs/operations.md).
 */

import type { Gathered } from "../health/reports.ts";
import { exchange } from "../node/http/ask-node.ts";
import { ASK_MS, gather } from "../node/overview/gather.ts";
import type { ClientCluster } from "./cluster.ts";

export function gatherFrom({ nodes }: ClientCluster, timeoutMs: number): Promise<Gathered> {
  const askMs = Math.min(ASK_MS, timeoutMs);
  return gather(nodes.map((node) => ({ ...node, get: (route) => exchange(node, route, askMs) })));
}
