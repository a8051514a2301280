/**
 * Distributes S3 work over the worker threads. The main thread serves a non-TLS connection itself while
 * its requests are small. Other clients, peer links and jobs go to the least loaded worker, which sends
 * request heads back to the gateway on the main thread.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { ListedWait } from "../../base/waits.ts";
import type { Pipe } from "../../host/pipe.ts";
import { type Future, immediateTask, taskOf, toPromise } from "../../host/task.ts";
import type { LaneChunkCalls, MainChunkCalls } from "../../s3/chunks/lane.ts";
import type { ChunkWorker, ChunkWorkers } from "../../s3/chunks/storage/store.ts";
import type { LaneJobs, ResponseHead } from "../../s3/protocol/plans.ts";
import type { GatewayPort, S3Request, S3Response } from "../../s3/protocol/request.ts";
import { limitUnsentBytes } from "../http/unsent-limit.ts";
import type { Lane, Lanes } from "../lane/lanes.ts";
import type { MovedChannel } from "../link/channel.ts";
import type { Backlog } from "./backlog.ts";
import type { S3Handler } from "./connection.ts";
import type { ClientRequest } from "./exchange.ts";
import {
  type PackedRequestHead,
  type S3LaneCalls,
  type S3MainCalls,
  unwrapS3Outcome,
} from "./lane-protocol.ts";
import { type S3Client, S3Servers } from "./server.ts";

/** The extra wait for workers at shutdown. It is bounded, since one on a stalled disk never closes its clients. */
const LATE_MS = 1_000;

export type GatewayHooks = {
  /** Handles an S3 request. Returns null if it needs a worker thread and has not been given one. */
  answer(request: S3Request): Promise<S3Response | null>;
  failed(error: unknown): void;
};

type Work = "clients" | "links" | "jobs";

export class S3Lanes implements LaneJobs {
  private readonly lanes: Lanes;
  private readonly hooks: GatewayHooks;
  private readonly joined: [JoinedLane, ...JoinedLane[]];
  /** The pipes to the workers' chunk stores and the handlers for their calls, or null before they are open. */
  private chunks: { readonly ends: ChunkWorker[]; readonly main: MainChunkCalls } | null = null;
  /**
   * Whether more workers may start. The first must finish deleting leftover unsealed chunks, or would
   * delete theirs.
   */
  private mayStartMore = false;
  private readonly backlog: Backlog;
  private readonly servers: S3Servers;

  constructor(lanes: Lanes, backlog: Backlog, hooks: GatewayHooks) {
    this.backlog = backlog;
    this.servers = new S3Servers((port) => this.newHandler(port), backlog);
    this.lanes = lanes;
    this.hooks = hooks;
    this.joined = [new JoinedLane(lanes.first, backlog, hooks)];
  }

  /** Opens the chunk store of the first worker thread. */
  openChunks(main: MainChunkCalls, fail: (error: unknown) => void): ChunkWorkers {
    const ends: [ChunkWorker] = [this.joined[0].openChunks(main)];
    this.chunks = { ends, main };
    toPromise(ends[0].pipe.call("removeDrafts")).then(() => {
      this.mayStartMore = true;
    }, fail);
    return ends;
  }

  /** Serves an S3 connection until it ends, moving it between the main thread and workers as needed. */
  async serve(accepted: S3Client): Promise<void> {
    const server = this.servers.current;
    limitUnsentBytes(accepted);
    for (let client: S3Client | null = accepted; client !== null;) {
      const bulky: S3Client | null = client.pem === null ? await server.serve(client) : client;
      if (bulky === null) return;
      const moved: S3Client = { ...bulky, isLast: server.isClosed };
      client = await this.give("clients", ({ pipe }) => toPromise(pipe.call("serve", moved)));
    }
  }

  readonly takeLink = (link: MovedChannel): Promise<void> =>
    this.give("links", ({ lane }) => lane.takeLink(link));

  readonly hash: LaneJobs["hash"] = (plan, sizes) =>
    taskOf(this.give("jobs", ({ pipe }) => toPromise(pipe.call("hash", plan, sizes))));

  readonly readWhole: LaneJobs["readWhole"] = (spans) =>
    taskOf(this.give("jobs", ({ pipe }) => toPromise(pipe.call("readWhole", spans))));

  readonly parseList: LaneJobs["parseList"] = (root, body) =>
    taskOf(
      this.give("jobs", ({ pipe }) =>
        toPromise(unwrapS3Outcome(pipe.call("parseList", root, body))),
      ),
    );

  /** Asks each worker what its transfers wait for. */
  waits(): Future<ListedWait[]>[] {
    return this.joined.map(({ pipe }) => pipe.call("waits"));
  }

  /** Closes the chunk stores. No block is acknowledged afterwards. */
  closeChunks(): void {
    this.mayStartMore = false;
    for (const { pipe } of this.joined) pipe.notify("closeChunks");
  }

  /** Closes all client connections. Requests in progress get `graceMs` to finish. */
  async closeClients(graceMs: number): Promise<void> {
    const closing = [
      this.servers.close(graceMs),
      ...this.joined.map(({ pipe }) => toPromise(pipe.call("closeClients", graceMs))),
    ];
    await Promise.race([
      Promise.allSettled(closing),
      sleep(graceMs + LATE_MS, null, { ref: false }),
    ]);
  }

  private newHandler(port: GatewayPort): S3Handler {
    const { hooks } = this;
    return {
      answer: (request) => (request.isSmall ? hooks.answer(withoutLane(request, port)) : null),
      failed: (error) => hooks.failed(error),
    };
  }

  private async give<T>(work: Work, run: (lane: JoinedLane) => Promise<T>): Promise<T> {
    const least = this.joined.reduce((best, each) =>
      each.load[work] < best.load[work] ? each : best,
    );
    const lane = least.load[work] === 0 ? least : (this.startLane() ?? least);
    lane.load[work]++;
    try {
      return await run(lane);
    } finally {
      lane.load[work]--;
    }
  }

  private startLane(): JoinedLane | null {
    const { chunks } = this;
    const lane =
      this.mayStartMore && chunks !== null ? this.lanes.laneAt(this.joined.length) : null;
    if (lane === null || chunks === null) return null;
    const joined = new JoinedLane(lane, this.backlog, this.hooks);
    this.joined.push(joined);
    chunks.ends.push(joined.openChunks(chunks.main));
    return joined;
  }
}

const withoutLane = (request: ClientRequest, port: GatewayPort): S3Request => ({
  port,
  method: request.method,
  target: request.target,
  headers: new Map(request.headers),
  address: request.address,
  isSecure: request.isSecure,
  tlsVersion: request.tlsVersion,
  isGone: () => request.isGone(),
  sendAhead: (head, text) => request.sendAhead(head, text),
  read: (offset) => taskOf(request.read(offset)),
  lane: null,
});

function pieceAt(body: Uint8Array, offset: number): Uint8Array | null {
  invariant(offset === 0 || offset === body.length, "a copy of a body is read as one piece");
  return offset === body.length ? null : body;
}

const textOf = ({ status, headers }: ResponseHead): string => JSON.stringify({ status, headers });

type Open = { isGone: boolean; ended?: (() => void) | undefined };

class JoinedLane {
  readonly lane: Lane;
  readonly pipe: Pipe<S3LaneCalls>;
  readonly load: Record<Work, number> = { clients: 0, links: 0, jobs: 0 };
  private readonly hooks: GatewayHooks;
  private readonly open = new Map<number, Open>();

  constructor(lane: Lane, backlog: Backlog, hooks: GatewayHooks) {
    this.lane = lane;
    this.hooks = hooks;
    this.pipe = lane.channel.pipe("s3");
    this.pipe.notify("openClients", backlog.shared);
    this.pipe.serve<S3MainCalls>({
      request: (id, head, body) => this.answer(id, JSON.parse(head) as PackedRequestHead, body),
      gone: (id) => {
        const open = this.open.get(id);
        if (open !== undefined) open.isGone = true;
      },
      ended: (id) => {
        this.open.get(id)?.ended?.();
        this.open.delete(id);
      },
      failed: (text, isBug) => hooks.failed(isBug ? text : new EngineError("FAILED", text)),
    });
  }

  openChunks(main: MainChunkCalls): ChunkWorker {
    const traffic = new Float64Array(new SharedArrayBuffer(2 * Float64Array.BYTES_PER_ELEMENT));
    const pipe = this.lane.channel.pipe<LaneChunkCalls>("chunks");
    pipe.serve(main);
    this.pipe.notify("openChunks", traffic);
    return { pipe, traffic };
  }

  private async answer(
    id: number,
    [method, target, address, tlsVersion, headers, port]: PackedRequestHead,
    arrived: Uint8Array | null,
  ): Promise<void> {
    const { pipe } = this;
    const open: Open = { isGone: false };
    this.open.set(id, open);
    const response = await this.hooks.answer({
      method,
      target,
      port,
      headers: new Map(headers),
      address,
      isSecure: tlsVersion !== null,
      tlsVersion,
      isGone: () => open.isGone,
      sendAhead: (head, text) => pipe.notify("sendAhead", id, head, text),
      read: (offset) =>
        arrived === null
          ? unwrapS3Outcome(pipe.call("read", id, offset))
          : immediateTask(() => pieceAt(arrived, offset)),
      lane: {
        store: (...job) => unwrapS3Outcome(pipe.call("store", id, ...job)),
        download: (head, plan, ended) => {
          open.ended = ended;
          return unwrapS3Outcome(pipe.call("download", id, textOf(head), plan));
        },
      },
    });
    invariant(response !== null, "a request that has a lane gets its response");
    if (response.download !== undefined) return;
    this.open.delete(id);
    pipe.notify("respond", id, textOf(response), response.body);
  }
}
