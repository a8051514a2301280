/**
 * Gathers the nodes' reports for the commands that use the health model (docs/operations.md).
 */
import type { Survey } from "../health/machines.ts";
import type { ClusterReports } from "../health/reports.ts";
import { toPromise } from "../host/task.ts";
import { exposedFiles } from "../node/config/key-files.ts";
import { REAL_ADMIN_DEPS } from "../node/task-deps.ts";
import {
  gatherReports,
  type ReportSource,
  reportSourceOf,
  surveyNodes,
} from "../operations/gather.ts";
import type { ClientCluster } from "./cluster.ts";

const sourcesOf = ({ nodes }: ClientCluster, timeoutMs: number): ReportSource[] =>
  nodes.map((node) => ({
    ...reportSourceOf(REAL_ADMIN_DEPS, node, timeoutMs),
    exposedFiles: () => (node.dir === null ? [] : exposedFiles(node.dir, null)),
  }));

export const gatherNodeReports = (
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<ClusterReports> =>
  toPromise(gatherReports(REAL_ADMIN_DEPS, sourcesOf(cluster, timeoutMs)));

export const surveyCluster = (cluster: ClientCluster, timeoutMs: number): Promise<Survey> =>
  toPromise(surveyNodes(REAL_ADMIN_DEPS, sourcesOf(cluster, timeoutMs)));
