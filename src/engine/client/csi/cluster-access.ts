/**
 * The CSI driver's way to its cluster. The token comes from a file, which Kubernetes may replace.
 */
import type { AnswerTo, JsonRoute } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import type { CsiCluster } from "../../csi/cluster.ts";
import type { RouteArgs } from "../../operations/admin-calls.ts";
import { resolveCluster } from "../cluster.ts";
import { loadTokenFile } from "../token-file.ts";
import { VolumeClient } from "../volume.ts";

export type AccessOptions = {
  readonly cluster: string | undefined;
  readonly tokenFile: string | undefined;
  readonly timeoutMs: number;
};

export class CsiClusterAccess implements CsiCluster {
  readonly options: AccessOptions;
  private client: VolumeClient | null = null;

  constructor(options: AccessOptions) {
    this.options = options;
  }

  /** Takes the token that its file has now. */
  async loadToken(): Promise<void> {
    if (await loadTokenFile(this.options.tokenFile)) this.client = null;
  }

  async request<R extends JsonRoute>(route: R, request: RouteArgs<R>): Promise<AnswerTo<R>> {
    const client = this.client ?? (await this.connect());
    this.client = client;
    return await client.request(route, request).catch((error: unknown) => {
      // The cluster may have another address, scheme or authority by now.
      if (!(error instanceof EngineError) || error.code !== "NOT_FOUND") this.client = null;
      throw error;
    });
  }

  private async connect(): Promise<VolumeClient> {
    const { cluster, timeoutMs } = this.options;
    try {
      return new VolumeClient(await resolveCluster(cluster), timeoutMs, { needsQuorum: true });
    } catch (cause) {
      if (!(cause instanceof EngineError) || cause.row.retryable) throw cause;
      // A cluster that is not found says nothing about its volumes.
      throw new EngineError("BAD_CONFIG", cause.message, { cause, hint: cause.hint });
    }
  }
}
