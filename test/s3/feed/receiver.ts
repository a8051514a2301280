/** A webhook on loopback, and a real cluster whose settings name it. */
import { appendFileSync } from "node:fs";
import { Cluster } from "../../cluster/cluster.ts";

export type EventRecord = {
  readonly eventName: string;
  readonly s3: { readonly object: { key: string; eTag?: string; sequencer: string } };
};
export type Posted = { EventName: string; Key: string; Records: [EventRecord] };

export const ARN = "arn:minio:sqs::main:webhook";

export class Receiver implements Disposable {
  /** The events that it has taken, in order of arrival. */
  readonly posts: Posted[] = [];
  /** The path and the credentials of every request. */
  readonly requests = new Set<string>();
  status = 200;
  /** The `BUCKET/KEY` whose events it always refuses. */
  refusedKey = "";
  onPost = (): void => {};
  readonly url: string;
  private server: Bun.Server<undefined>;

  constructor() {
    this.server = this.serve(0);
    this.url = this.server.url.origin;
  }

  /** Each event of a bucket as `EVENT KEY`. */
  linesOf(bucket: string): string[] {
    return this.posts.flatMap(({ EventName, Key }) =>
      Key.startsWith(`${bucket}/`) ? `${EventName} ${Key.slice(bucket.length + 1)}` : [],
    );
  }

  /** Closes the port, and returns a function that opens it again. */
  async leave(): Promise<() => void> {
    await this.server.stop(true);
    return () => {
      this.server = this.serve(Number(new URL(this.url).port));
    };
  }

  [Symbol.dispose](): void {
    void this.server.stop(true);
  }

  private serve(port: number): Bun.Server<undefined> {
    const fetch = async (request: Request): Promise<Response> => {
      const { status } = this;
      this.requests.add(`${new URL(request.url).pathname} ${request.headers.get("authorization")}`);
      const posted = (await request.json()) as Posted;
      if (posted.Key === this.refusedKey) return new Response("no", { status: 400 });
      if (status === 200) this.posts.push(posted);
      this.onPost();
      return new Response("thanks", { status, headers: { location: "/elsewhere" } });
    };
    return Bun.serve({ hostname: "127.0.0.1", port, fetch });
  }
}

/** Starts nodes with the webhook `main`, and with `more` at the end of their settings. */
export async function clusterWith(
  { url }: Receiver,
  nodeCount: number,
  more = "",
): Promise<Cluster> {
  const cluster = await new Cluster().open(["--nodes", String(nodeCount)]);
  await cluster.stopUp();
  const webhook = `[[webhook]]\nname = "main"\nendpoint = "${url}/in"\nauthToken = "sesame"`;
  for (const id of cluster.ids)
    appendFileSync(cluster.path(id, "config.toml"), `\n${webhook}\n${more}\n`);
  await cluster.startAll();
  return cluster;
}
