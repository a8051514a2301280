/**
 * Fails over between a cluster's S3 gateways, for work that must survive an election or a lost node.
 */
import { EngineError } from "../../base/errors.ts";
import type { ClientCluster } from "../../client/cluster.ts";
import { findGateway } from "../../client/find-gateway.ts";
import { S3Client } from "../../client/s3.ts";

const AGAIN_MS = 200;

export class GatewayFailover {
  private readonly cluster: ClientCluster;
  private readonly timeoutMs: number;
  private client: S3Client | null = null;

  constructor(cluster: ClientCluster, timeoutMs: number) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  /** Retries `work` until the timeout, counted from its first failure. A failed attempt may have taken effect. */
  async run<T>(work: (client: S3Client, isRepeat: boolean) => Promise<T>): Promise<T> {
    const { cluster, timeoutMs } = this;
    for (let untilMs: number | null = null; ; await Bun.sleep(AGAIN_MS))
      try {
        this.client ??= new S3Client(await findGateway(cluster, undefined, timeoutMs), timeoutMs);
        return await work(this.client, untilMs !== null);
      } catch (error) {
        if (!(error instanceof EngineError) || error.code !== "UNAVAILABLE") throw error;
        this.client = null;
        untilMs ??= performance.now() + timeoutMs;
        if (performance.now() >= untilMs) throw error;
      }
  }
}
