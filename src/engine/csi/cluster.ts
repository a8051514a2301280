/**
 * How the CSI driver reaches its cluster: through the volume routes of any node's admin port.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo, JsonRoute } from "../admin/table.ts";
import type { RouteArgs } from "../operations/admin-calls.ts";
import { unlessRefused } from "./errors.ts";

export type CsiCluster = {
  /**
   * A read has every change that was committed before it began. Throws NOT_FOUND only if a quorum says
   * so, or the name can be no volume's.
   */
  request<R extends JsonRoute>(route: R, request: RouteArgs<R>): Promise<AnswerTo<R>>;
};

export const findVolume = (cluster: CsiCluster, name: string): Promise<VolumeAnswer | null> =>
  unlessRefused(cluster.request("GET /volumes/:name", { name }), "NOT_FOUND");
