/**
 * The S3 ports of a cluster, for work that must outlast an election or the loss of a node.
 */
import { EngineError } from "../base/errors.ts";
import type { ClientCluster } from "../client/cluster.ts";
import { findGateway } from "../client/find-gateway.ts";
import { S3Client } from "../client/s3.ts";

const AGAIN_MS = 200;

export class AnyGateway {
  private readonly cluster: ClientCluster;
  private readonly timeoutMs: number;
  private client: S3Client | null = null;

  constructor(cluster: ClientCluster, timeoutMs: number) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  /** Repeats `work` for as long as the timeout after its first failure. An earlier attempt may have had its effect. */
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
