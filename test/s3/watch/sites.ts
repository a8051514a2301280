/** Buckets of several sites in this process, and watched copies between them over links that fail. */
import { Readable } from "node:stream";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { nameFilterOf } from "../../../src/engine/client/copier/filter.ts";
import { HttpRefusal } from "../../../src/engine/client/retry.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { Subscription } from "../../../src/engine/client/watch/subscription.ts";
import { Watch } from "../../../src/engine/client/watch/watch.ts";
import { Future } from "../../../src/engine/host/task.ts";
import { findBucket } from "../../../src/engine/s3/api/call.ts";
import { identityOf, PEER_HEADER } from "../../../src/engine/s3/feed/copies.ts";
import { feedOf, subscriberLags } from "../../../src/engine/s3/feed/read.ts";
import { Bench } from "../identity/bench.ts";

export const turns = async (count: number): Promise<void> => {
  for (let at = 0; at < count; at++) await new Promise(setImmediate);
};

export class Site extends Bench {
  readonly bucket: string;
  /** How far this site's clock is from the others'. */
  skewMs = 0;
  private readers: Future<void>[] = [];
  private static nowMs = 1e9;

  constructor(bucket: string) {
    super();
    this.bucket = bucket;
    this.beforeCommit = () => {
      this.master.timeMs = ++Site.nowMs + this.skewMs;
      setImmediate(() => {
        for (const reader of this.readers.splice(0)) reader.resolve();
      });
    };
    this.table.feed = { nextVersion: () => this.readers[this.readers.push(new Future()) - 1] };
    // Every object is small enough to travel in its commit.
    this.table.inlineBytesMax = () => 4_096;
    this.table.beginWrite = () => ({
      commit: (_chunk, command) => this.table.commit(command()),
      close: () => {},
    });
    this.beforeCommit();
    const settings = { isPublic: false, settings: null, lock: null };
    this.master.run({ kind: "create-bucket", by: "", bucket, ...settings });
  }

  get found() {
    return findBucket(this.master.rows, this.bucket)!;
  }

  /** The number of changes so far. */
  get changeCount(): number {
    return feedOf(this.master.rows, this.found.id)?.count ?? 0;
  }

  get lags() {
    return subscriberLags(this.master.rows);
  }

  user(method: string, key: string, more = {}) {
    return this.send(this.root, method, `/${this.bucket}/${key}`, more);
  }

  /** An object's data and tags, or null. */
  async read(key: string): Promise<string | null> {
    const { status, body } = await this.user("GET", key);
    if (status === 404) return null;
    const tag = /<Value>(.*?)</.exec((await this.user("GET", `${key}?tagging`)).text)?.[1] ?? "";
    return `${Buffer.from(body)}#${tag}`;
  }
}

/** What a link does to a request: it waits for some turns, and may lose the request or its answer. */
export type Link = (
  method: string,
  path: string,
) => { turns: number; loses?: "request" | "answer" };

class LinkedClient extends S3Client {
  constructor(
    private readonly site: Site,
    private readonly link: Link,
    private readonly killed: AbortSignal,
  ) {
    super({ ...site.root, url: "http://localhost", region: "us-east-1" }, 0);
  }

  override async send(request) {
    this.killed.throwIfAborted();
    const { method, path } = request;
    const fate = this.link(method, path);
    const { target, headers } = this.sign(request);
    await turns(fate.turns);
    // A gateway commits nothing for a client that has closed its connection.
    this.killed.throwIfAborted();
    const lost = new EngineError("UNAVAILABLE", `${path}: the link is down`);
    if (fate.loses === "request") throw lost;
    const body = Buffer.from(request.body ?? "");
    const answer = await this.site.answer({ method, path: target, headers, body });
    await turns(fate.turns >> 1);
    if (fate.loses === "answer") throw lost;
    const { status } = answer;
    if (status < 300)
      return Object.assign(Readable.from([Buffer.from(answer.body ?? "")]), {
        headers: answer.headers,
      });
    const code = status === 404 ? "NOT_FOUND" : "S3_CONFLICT";
    throw new HttpRefusal(
      { code, message: `${path}: ${answer.code}` },
      { status, s3Code: answer.code },
    );
  }
}

/** `s3 sync --watch --delete` from one site to another. */
export class Copy {
  link: Link = () => ({ turns: 0 });
  readonly news = [];
  readonly events = [];
  /** The error with which the last run has ended, if not by a kill. */
  error = null;
  private killer = new AbortController();

  constructor(
    readonly from: Site,
    readonly to: Site,
    private readonly more = {},
  ) {}

  async start(): Promise<this> {
    this.killer = new AbortController();
    const { signal } = this.killer;
    const [source, target] = [this.from, this.to].map((site) => {
      const client = new LinkedClient(site, (...request) => this.link(...request), signal);
      client.commonHeaders = { [PEER_HEADER]: identityOf(this.from.found) };
      return { client, bucket: site.bucket, prefix: "", identity: identityOf(site.found) };
    });
    const clock = { nowMs: () => 0, pause: (ms: number) => turns(Math.min(12, ms / 100)) };
    const watch = new Watch({
      ...{ source, target, signal, clock, retry: { waitMs: 1, clock }, terms: "", headers: {} },
      ...{ keeps: "same-content", deletesExtra: true, filter: nameFilterOf([]) },
      subscription: new Subscription(source.client, source.bucket, `to-${target.bucket}`),
      report: async (event) => void this.events.push(event),
      tell: (news) => this.news.push(news),
      ...this.more,
    });
    await watch.subscribe();
    watch.run().catch((error) => {
      this.error = error;
    });
    return this;
  }

  kill(): void {
    this.killer.abort();
  }

  [Symbol.dispose](): void {
    this.kill();
  }
}

/** Lets the copies work until `isDone`. The bound is in turns, and so independent of the machine's speed. */
export async function until(isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (let round = 0; !(await isDone()); round++) {
    if (round > 2_000) throw new Error("the copies never got there");
    await turns(5);
  }
}

export const settled = (...sites: Site[]): Promise<void> =>
  until(() =>
    sites.every((site) => site.lags.every(({ backlog, missed }) => backlog + missed === 0)),
  );
