/**
 * Gathers the nodes' reports for the commands that use the health model (docs/operations.md).
 */

import type { Survey } from "../health/machines.ts";
import type { Gathered } from "../health/reports.ts";
import { exchange } from "../node/http/ask-node.ts";
import { ASK_MS, gather, type Source } from "../node/overview/gather.ts";
import { survey } from "../node/overview/survey.ts";
import type { ClientCluster, ClientNode } from "./cluster.ts";

const sourcesOf = ({ nodes }: ClientCluster, timeoutMs: number): (ClientNode & Source)[] =>
  nodes.map((node) => ({
    ...node,
    get: (route) =>
      exchange(node, route, route === "GET /doctor" ? timeoutMs : Math.min(ASK_MS, timeoutMs)),
  }));

export const gatherFrom = (cluster: ClientCluster, timeoutMs: number): Promise<Gathered> =>
  gather(sourcesOf(cluster, timeoutMs));

export const surveyOf = (cluster: ClientCluster, timeoutMs: number): Promise<Survey> =>
  survey(sourcesOf(cluster, timeoutMs));
