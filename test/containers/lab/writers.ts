/**
 * Two S3 clients without retries, which write through the Service from a machine of the lab. One opens a
 * connection for each request, and the other keeps its connection.
 */
import type { LabNamespace } from "./namespace.ts";

const KEY = ["writer", "the-secret-key-of-the-lab"];
const CURL = `curl -s --max-time 30 --aws-sigv4 aws:amz:us-east-1:s3 -u ${KEY.join(":")} -H x-amz-content-sha256:UNSIGNED-PAYLOAD`;
const KINDS = { closing: "-H connection:close", keeping: "" };
/** An object of this size has a chunk. */
const OBJECT_BYTES = 20_000;

export const WRITERS_SECRET: string = `kubectl create secret generic s3 --from-literal=access-key=${KEY[0]} --from-literal=secret-key=${KEY[1]}`;
export const WRITERS_VALUES = "s3.secretName=s3,s3.buckets={written}";

export class Writers {
  private readonly space: LabNamespace;
  private readonly machine: string;
  private readonly running: string[] = [];

  constructor(space: LabNamespace, machine: string) {
    this.space = space;
    this.machine = machine;
  }

  private get bucket(): string {
    return `http://cairn.${this.space.name}.svc.cluster.local:7105/written`;
  }

  async start(kind: keyof typeof KINDS): Promise<void> {
    const { space, machine, bucket } = this;
    await space.must(`[ -e object ] || head -c ${OBJECT_BYTES} /dev/urandom > object`);
    // The machine learns of the Service's pods a moment after Helm.
    await space.until(`lab on ${machine} ${CURL} -f ${bucket}`);
    await space.must(`setsid lab on ${machine} ${CURL} ${KINDS[kind]} --rate 4/s -X PUT --data-binary @object \\
        -w '%{stderr}%{http_code} %{url} %{errormsg}\\n' '${bucket}/${kind}-[1-100000]' \\
        < /dev/null > ${kind}.answers 2> ${kind}.log &
      echo $! > ${kind}.pid`);
    this.running.push(kind);
    await this.advance(1);
  }

  /** Waits until each client has made this many further requests, and returns all that have failed so far. */
  async advance(count = 10): Promise<string[]> {
    const linesOf = (kind: string): string => `$(cat ${kind}.log | wc -l)`;
    const goals = this.running.map(async (kind) => {
      const goal = Number(await this.space.must(`echo ${linesOf(kind)}`)) + count;
      await this.space.until(`[ ${linesOf(kind)} -ge ${goal} ]`);
    });
    await Promise.all(goals);
    return (await this.lines()).filter((line) => !line.startsWith("200 "));
  }

  /** Reads every acknowledged object back. Returns their number, and rejects if one differs. */
  async verify(): Promise<number> {
    const urls = (await this.lines()).flatMap((line) => /^200 (\S+)/.exec(line)?.[1] ?? []);
    await this.space.must(`awk '$1 == 200 { print "url = " $2 }' *.log > urls
      lab on ${this.machine} ${CURL} --config urls > read
      awk '{ print "object" }' urls | xargs cat | cmp - read`);
    return urls.length;
  }

  private async lines(): Promise<string[]> {
    // A last line without its end is still being written.
    const text = await this.space.must(`for log in *.log; do head -n "$(wc -l < $log)" $log; done`);
    return text.split("\n");
  }

  async stop(): Promise<void> {
    for (const kind of this.running.splice(0)) await this.space.must(`kill -- -$(cat ${kind}.pid)`);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}
