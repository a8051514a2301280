/** What the tests of erasure coding on real nodes share. */
import { statSync } from "node:fs";
import type { S3 } from "@aws-sdk/client-s3";
import type { CodingSummary } from "../../../src/engine/s3/admin/coding-summary.ts";
import type { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { adminGet } from "../../cluster/members.ts";
import { bytesAt, chunkFiles, md5, randomBytes } from "../cluster.ts";

export const MIB = 2 ** 20;
/** The counter in the ID of a shard begins with the number of data shards. */
export const SHARD_FILE = /\/[0-9a-f]{16}[234][0-9a-f]{15}$/;
const SETTLED_MS = 240_000;

type Status = { coding?: CodingSummary; underReplicated?: number };

/** Waits until nothing is left to repair or convert, and exactly these codes are in use. */
export async function settledAs(cluster: Cluster, ...codes: string[]): Promise<CodingSummary> {
  const { coding } = await eventually(
    () => adminGet<Status>(cluster, "a", "/s3/status").catch((): Status => ({})),
    ({ coding, underReplicated }) =>
      underReplicated === 0 &&
      coding?.unconverted.chunks === 0 &&
      !coding.isReviewing &&
      `${coding.codes.map((each) => `${each.dataCount}+${each.parityCount}`)}` === `${codes}`,
    SETTLED_MS,
  );
  return coding!;
}

export const diskBytesOf = (cluster: Cluster, ids = cluster.ids): number =>
  ids
    .flatMap((id) => chunkFiles(cluster.path(id)))
    .reduce((sum, file) => sum + statSync(file).size, 0);

/** A client that writes and reads objects until it is stopped, and remembers those that were acknowledged. */
export class Uploader {
  readonly sums = new Map<string, string>();
  readonly wrong: string[] = [];
  /** The errors of the reads that failed. */
  readonly failedReads: string[] = [];
  private isOver = false;
  private readonly running: Promise<void>;

  constructor(
    private readonly s3: S3,
    private readonly bucket: string,
    pauseMs: number,
  ) {
    this.running = this.run(pauseMs);
  }

  /** Waits until this many further uploads have been acknowledged. */
  async more(count: number): Promise<void> {
    const wanted = this.sums.size + count;
    await eventually(
      () => this.sums.size,
      (size) => size >= wanted,
      SETTLED_MS,
    );
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await this.running;
  }

  /** Returns the keys that do not read back through this client. */
  async unreadableAt(s3: S3): Promise<string[]> {
    const failed = [];
    for (const [key, sum] of this.sums)
      if ((await bytesAt(s3, this.bucket, key).then(md5, String)) !== sum) failed.push(key);
    return failed;
  }

  private async run(pauseMs: number): Promise<void> {
    const { s3, bucket, sums } = this;
    for (let count = 0; !this.isOver; count++) {
      const [key, body] = [`k${count}`, randomBytes(MIB + ((count * 400_003) % MIB))];
      await s3.putObject({ Bucket: bucket, Key: key, Body: body }).then(
        () => sums.set(key, md5(body)),
        () => {},
      );
      const older = `k${count >> 1}`;
      if (sums.has(older))
        await bytesAt(s3, bucket, older).then(
          (read) => md5(read) === sums.get(older) || this.wrong.push(older),
          (error) => this.failedReads.push(`${older}: ${error}`),
        );
      await Bun.sleep(pauseMs);
    }
  }
}
