/**
 * Calls the volume routes of a cluster's admin ports. Any node can answer, so they are tried in turn.
 */

import type { VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo, JsonRoute } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { REAL_ADMIN_DEPS } from "../calls/task-deps.ts";
import { toPromise } from "../host/task.ts";
import type { RouteArgs } from "../operations/admin-calls.ts";
import type { CommandDeps } from "../operations/deps.ts";
import { callVolumeRoute } from "../operations/mirrors.ts";
import { VOLUME_NAME } from "../volume/map.ts";
import type { ClientCluster } from "./cluster.ts";

export class VolumeClient {
  readonly cluster: ClientCluster;
  readonly deps: Omit<CommandDeps, "terminal">;
  /** Whether a read fails instead of coming from a node's own replica, which may be outdated. */
  private readonly needsQuorum: boolean;

  constructor(cluster: ClientCluster, timeoutMs: number, { needsQuorum = false } = {}) {
    this.needsQuorum = needsQuorum;
    this.cluster = cluster;
    this.deps = { ...REAL_ADMIN_DEPS, cluster, timeoutMs };
  }

  async list(): Promise<readonly VolumeAnswer[]> {
    return (await this.request("GET /volumes", {})).volumes;
  }

  status(name: string): Promise<AnswerTo<"GET /volumes/:name">> {
    return this.request("GET /volumes/:name", { name });
  }

  /** Sends a request to any node. Throws NOT_FOUND for an invalid volume name. */
  async request<R extends JsonRoute>(route: R, request: RouteArgs<R>): Promise<AnswerTo<R>> {
    const { name } = request as { readonly name?: string };
    if (name !== undefined && !VOLUME_NAME.test(name))
      throw new EngineError("NOT_FOUND", `no volume named ${JSON.stringify(name)}`);
    return await toPromise(callVolumeRoute(this.deps, route, request, this.needsQuorum));
  }
}
