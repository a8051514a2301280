/** A real cluster with its merge, and the commands of an auditor who has only the log's key. */
import { join } from "node:path";
import { Cluster } from "../../cluster/cluster.ts";
import type { Ran } from "../../node/up-bench.ts";

export class AuditedCluster extends Cluster {
  override runsMerge = true;
  protected override readonly upWords = [];

  file(name: string): string {
    return join(this.bench.folder, name);
  }

  /** A command that must succeed, and its last line of JSON. */
  async json(...words: string[]) {
    const { stdout, stderr, status } = await this.run(...words, "--json", "--timeout", "60s");
    if (status !== 0) throw new Error(`${words.join(" ")}: ${status} ${stdout}${stderr}`);
    return JSON.parse(stdout.trim().split("\n").at(-1) ?? "");
  }

  /** With the bucket's state file. */
  auditWords(bucket: string): string[] {
    return [
      "s3",
      "audit",
      bucket,
      "--vkey",
      this.ready.log.vkey,
      "--state",
      this.file(`${bucket}.audit`),
    ];
  }

  audit(bucket: string, ...words: string[]) {
    return this.json(...this.auditWords(bucket), ...words);
  }

  /** `STATUS line of the error`. */
  async verdict(bucket: string, ...words: string[]): Promise<string> {
    return verdictOf(await this.run(...this.auditWords(bucket), ...words));
  }
}

export const verdictOf = ({ status, stderr }: Ran): string =>
  `${status} ${/^error.*/m.exec(stderr)?.[0] ?? ""}`.trim();
