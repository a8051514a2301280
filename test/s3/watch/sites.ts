/** Buckets of several sites in this process, and watched copies between them over links that fail. */
import { Readable } from "node:stream";
import { concatBytes, u64be } from "../../../src/engine/base/bytes.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { nameFilterOf } from "../../../src/engine/client/copier/filter.ts";
import { HttpRefusal } from "../../../src/engine/client/retry.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { BACKLOG_COUNT_MAX } from "../../../src/engine/client/watch/backlog.ts";
import { CHECK_WAIT_MS_MIN } from "../../../src/engine/client/watch/follower.ts";
import { placeId } from "../../../src/engine/client/watch/marks.ts";
import { HeldObject } from "../../../src/engine/client/watch/pair.ts";
import { Watch } from "../../../src/engine/client/watch/watch.ts";
import { Future } from "../../../src/engine/host/task.ts";
import { RELEASE_FORMAT } from "../../../src/engine/paxos/cluster/finalized.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { putRestored } from "../../../src/engine/paxos/services/restored.ts";
import { findBucket } from "../../../src/engine/s3/api/call.ts";
import { identityOf } from "../../../src/engine/s3/metadata/feed/copies.ts";
import { feedOf, subscriberLags } from "../../../src/engine/s3/metadata/feed/read.ts";
import { markRestore } from "../../../src/engine/s3/metadata/feed/write.ts";
import { objectRow, rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { replicatedKeys } from "../../../src/engine/store/keys.ts";
import { Bench } from "../identity/bench.ts";
import { Master } from "../master.ts";

export const turns = async (count: number): Promise<void> => {
  for (let at = 0; at < count; at++) await new Promise(setImmediate);
};

export class Site extends Bench {
  readonly bucket: string;
  /** How far this site's clock is from the others'. */
  skewMs = 0;
  /** The site stands for a store that is not Cairn, and so knows none of Cairn's headers. */
  isOtherStore = false;
  isDown = false;
  /** Counts the rebuilds and restores. A request that spans one is lost. */
  life = 0;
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
    this.createBucket();
  }

  /** Lets time pass at all sites. Another store's times have only whole seconds. */
  static pass(ms: number): void {
    Site.nowMs += ms;
  }

  private createBucket(): void {
    const format = Uint8Array.of(RELEASE_FORMAT);
    const finalized = { op: "put", key: replicatedKeys.serviceFormat("cluster"), value: format };
    addToOverlay(this.master.layer, this.master.version, [finalized]);
    this.beforeCommit();
    const settings = { isPublic: false, settings: null, lock: null };
    this.master.run({ kind: "create-bucket", by: "", bucket: this.bucket, ...settings });
  }

  /** Loses everything, and begins again with an empty bucket of the same name. */
  rebuild(): void {
    this.life++;
    Site.nowMs += 60_000;
    this.master = new Master();
    this.master.upgrade();
    this.createBucket();
  }

  /** Returns the function that restores the site as it is now. */
  backUp(): () => void {
    const saved = [...this.master.layer.rows];
    return () => {
      this.life++;
      const { master } = this;
      master.layer.rows.clear();
      for (const [key, row] of saved) master.layer.rows.set(key, row);
      master.layer.order = null;
      master.version = ++Site.nowMs;
      const { rows } = master;
      markRestore(rows, Site.nowMs);
      const jump = concatBytes(u64be(1), u64be(master.version));
      const passed = { op: "put", key: replicatedKeys.passedOver(), value: jump };
      addToOverlay(master.layer, ++master.version, [...rows.ops(), passed]);
      this.beforeCommit();
    };
  }

  /** Makes the site a trial, or lets it take over. */
  setTrial(isTrial: boolean): void {
    const old = { ids: [], vkeys: [], admins: [], logs: [], publicUrls: [] };
    const { master } = this;
    addToOverlay(master.layer, ++master.version, [putRestored({ old, isTrial, saved: null })]);
  }

  /** The ETag of each key. */
  get etags(): Map<string, string> {
    const prefix = rowKeys.current(this.found.id, "");
    return new Map(
      Array.from(this.master.rows.scan(prefix), ({ key, value }) => [
        Buffer.from(key.slice(prefix.length)).toString(),
        objectRow.decode(value).etag,
      ]),
    );
  }

  /** The headers that are stored with an object, and so are in a backup. */
  headersOf(key: string): Record<string, string> {
    const { headers } = this.master.rows.get(rowKeys.current(this.found.id, key), objectRow);
    return Object.fromEntries(headers.map(({ name, value }) => [name, value]));
  }

  /** The ID by which `--new-source` names this site. */
  get id(): string {
    return placeId({ identity: identityOf(this.found), prefix: "" });
  }

  /** The bucket as a command sees it. */
  get place() {
    const client = new LinkedClient(this, () => ({ turns: 0 }), new AbortController().signal);
    return { client, bucket: this.bucket, prefix: "" };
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
    return `${Buffer.from(body ?? "")}#${tag}`;
  }
}

/** What a link does to a request: it waits for some turns, and may lose the request or its answer, or damage an object's data. */
export type Link = (
  method: string,
  path: string,
) => { turns: number; loses?: "request" | "answer"; damages?: boolean; refuses?: boolean };

const flipped = (data: Buffer): Buffer => Buffer.from(data.map((byte, at) => (at ? byte : ~byte)));
const withoutCairn = (headers: object): object =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !name.startsWith("x-cairn-")));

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
    const { site } = this;
    const { life, isOtherStore } = site;
    if (isOtherStore) this.commonHeaders = {};
    const { target, headers } = this.sign(
      isOtherStore ? { ...request, headers: withoutCairn(request.headers ?? {}) } : request,
    );
    await turns(fate.turns);
    // A gateway commits nothing for a client that has closed its connection.
    this.killed.throwIfAborted();
    const lost = new EngineError("UNAVAILABLE", `${path}: the link is down`);
    if (fate.loses === "request" || site.isDown) throw lost;
    if (fate.refuses)
      throw new HttpRefusal({ code: "S3_DENIED", message: `${path}: denied` }, { status: 403 });
    const isData = path.includes("/") && !target.includes("?");
    const carried = (data): Buffer =>
      fate.damages && isData ? flipped(Buffer.from(data ?? "")) : Buffer.from(data ?? "");
    const answer = await site.answer({
      method,
      path: target,
      headers,
      body: carried(request.body),
    });
    await turns(fate.turns >> 1);
    if (fate.loses === "answer" || site.isDown || site.life !== life) throw lost;
    const { status } = answer;
    if (status < 300)
      return Object.assign(Readable.from([carried(answer.body)]), {
        headers: isOtherStore ? withoutCairn(answer.headers) : answer.headers,
      });
    const code = { 400: "USAGE", 404: "NOT_FOUND" }[status] ?? "S3_CONFLICT";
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
  nowMs = 0;
  private hour = Promise.withResolvers<void>();
  private watch: Watch;
  private killer = new AbortController();
  private stopper = new AbortController();

  constructor(
    readonly from: Site,
    readonly to: Site,
    readonly more = {},
  ) {}

  async start(): Promise<this> {
    [this.killer, this.stopper] = [new AbortController(), new AbortController()];
    const killed = this.killer.signal;
    const signal = AbortSignal.any([killed, this.stopper.signal]);
    this.error = null;
    const [source, target] = [this.from, this.to].map((site) => {
      const client = new LinkedClient(site, (...request) => this.link(...request), killed);
      return { client, bucket: site.bucket, prefix: "" };
    });
    const clock = {
      nowMs: () => this.nowMs,
      pause: (ms: number) =>
        ms < CHECK_WAIT_MS_MIN ? turns(Math.min(40, ms / 100)) : this.hour.promise,
    };
    const watch = new Watch({
      ...{ source, target, signal, clock, retry: { waitMs: 1, clock }, terms: "", headers: {} },
      ...{ keeps: "same-content", deletesExtra: true, filter: nameFilterOf([]) },
      ...{ name: `to-${target.bucket}`, isPulled: false, acceptedSource: null },
      backlogCountMax: BACKLOG_COUNT_MAX,
      report: async (event) => void this.events.push(event),
      tell: (news) => this.news.push(news),
      ...this.more,
    });
    await watch.subscribe();
    this.watch = watch;
    watch.run().catch((error) => {
      this.error = error;
    });
    return this;
  }

  /** Whether the copy has noticed every rebuild and restore of its sites. */
  get isTied(): boolean {
    const { source, target } = this.watch.tie;
    const isCurrent = ({ identity, history }, site: Site): boolean =>
      site.isOtherStore
        ? site.found.createdMs - Date.parse(history) < 1_000
        : identity === identityOf(site.found) && history === String(site.master.rows.history());
    return isCurrent(source, this.from) && isCurrent(target, this.to);
  }

  /** What has lost a conflict so far, as `loser: keptAs`. */
  get conflicts(): string[] {
    const told = this.news.filter(({ kind }) => kind === "conflict");
    return [...new Set(told.map(({ loser, keptAs }) => `${loser}: ${keptAs}`))].sort();
  }

  /** Whether it has reported an object that waits for the operator. */
  get holds(): boolean {
    return this.news.some(({ error }) => error instanceof HeldObject);
  }

  /** Makes the periodic comparison due. */
  passHour(): void {
    this.hour.resolve();
    this.hour = Promise.withResolvers();
  }

  /** Stops the copy as SIGTERM does. */
  async stop(): Promise<void> {
    this.stopper.abort();
    await this.watch.acknowledge();
    this.kill();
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
