/**
 * Hosts S3 in a worker thread: its clients' connections, its chunk files and its links. It passes the
 * head of each request to the main thread, which decides, and runs the jobs that come back.
 */

import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { Pipe } from "../../host/pipe.ts";
import { type Future, spawn, toPromise } from "../../host/task.ts";
import { random } from "../../os/random.ts";
import { parseListInWorker } from "../../s3/api/body/long-lists.ts";
import { Download } from "../../s3/api/data/download.ts";
import type { DataPath } from "../../s3/api/data/intake.ts";
import { hashSpans, readRawSpans, storeBody } from "../../s3/api/data/jobs.ts";
import { TransferSlots } from "../../s3/api/data/transfers.ts";
import { divideTransitBudget, TransitBudget } from "../../s3/api/data/transit.ts";
import { type S3Settings, SMALL_CHUNK_BYTES } from "../../s3/chunks/deps.ts";
import { ChunkLane, type IoByteCounts, type LaneDeps } from "../../s3/chunks/lane.ts";
import { loadChecksums } from "../../s3/protocol/checksums.ts";
import { S3Error } from "../../s3/protocol/errors.ts";
import type { ReadPlan, ResponseHead } from "../../s3/protocol/plans.ts";
import type { GatewayPort } from "../../s3/protocol/request.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import { LaneHost, type LaneHostOptions } from "../host/host.ts";
import { limitUnsentBytes } from "../http/unsent-limit.ts";
import type { LaneConfig } from "../lane/protocol.ts";
import type { ThreadChannel } from "../lane/thread-channel.ts";
import { Backlog } from "./backlog.ts";
import type { ClientResponse, ResponseStream, S3Handler } from "./connection.ts";
import type { ClientRequest } from "./exchange.ts";
import {
  type PackedRequestHead,
  type S3LaneCalls,
  type S3MainCalls,
  wrapS3Outcome,
} from "./lane-protocol.ts";
import { S3Servers } from "./server.ts";

/** After this many small requests in a row, a non-TLS connection moves back to the main thread. */
const SMALL_RUN_MAX = 8;
/** The kernel queues about one block for a client beyond what is in flight. */
const UNSENT_BYTES_MAX = 256 * 1_024;
/** The main thread gets a body in pieces of this size, so that it takes little of a form's file with the fields. */
const MAIN_PIECE_BYTES = 32 * 1_024;

type Options = LaneHostOptions & { readonly config: LaneConfig };
type Open = {
  readonly request: ClientRequest;
  readonly response: PromiseWithResolvers<ClientResponse>;
  hasJob: boolean;
};
type Clients = { readonly backlog: Backlog; readonly servers: S3Servers };
type Chunks = {
  readonly deps: NodeLaneDeps;
  readonly lane: ChunkLane;
  readonly path: DataPath;
  readonly uploads: TransitBudget;
  readonly downloads: TransitBudget;
};

class NodeLaneDeps extends LaneHost implements LaneDeps {
  readonly settings: S3Settings;
  readonly number: number;
  readonly laneCount: number;
  readonly smallBytesMax = SMALL_CHUNK_BYTES;
  readonly traffic: IoByteCounts;
  /** Sends a request to this worker's own chunk store. */
  own: ((request: WireRequest) => Future<Answer>) | null = null;

  constructor(options: Options, number: number, traffic: IoByteCounts) {
    const { s3, chunkLanes: lanes } = options.config;
    super({ ...options, linkUse: { purpose: "chunks", lane: number } }, lanes);
    this.settings = s3;
    this.number = number;
    this.laneCount = lanes;
    this.traffic = traffic;
  }

  override call(to: NodeId, request: WireRequest): Future<Answer> {
    const isOwn = to === this.self && !this.isOver;
    return isOwn && this.own !== null ? this.own(request) : super.call(to, request);
  }
}

export class S3Lane {
  private readonly main: Pipe<S3MainCalls>;
  private readonly open = new Map<number, Open>();
  private lastRequest = 0;
  private clients: Clients | null = null;
  private chunks: Chunks | null = null;
  private checksums: Promise<void> | null = null;

  constructor(channel: ThreadChannel, options: Options, number: number) {
    this.main = channel.pipe("s3");
    this.main.serve<S3LaneCalls>({
      openClients: (shared) => {
        const backlog = new Backlog(shared, options.mark);
        const servers = new S3Servers((port) => this.newHandler(port), backlog);
        this.clients = { backlog, servers };
      },
      openChunks: (traffic) => {
        const deps = new NodeLaneDeps(options, number, traffic);
        const lane = new ChunkLane(deps, channel.pipe("chunks"));
        const { mover } = lane;
        deps.own = (request) => spawn(lane.answer(request));
        const { backlog } = this.openClients();
        const limits = divideTransitBudget(options.config.s3.transitBytes, deps.laneCount);
        this.chunks = {
          deps,
          lane,
          path: { mover, transfers: new TransferSlots(mover), random },
          uploads: new TransitBudget(deps, limits.uploads, backlog),
          downloads: new TransitBudget(deps, limits.downloads, backlog),
        };
      },
      waits: () => this.chunks?.lane.mover.waits() ?? [],
      closeChunks: () => this.chunks?.deps.close(),
      serve: (client) => {
        limitUnsentBytes(client, UNSENT_BYTES_MAX);
        return this.openClients().servers.current.serve(client);
      },
      closeClients: (graceMs) => this.openClients().servers.close(graceMs),
      read: (id, offset) => wrapS3Outcome(this.contained(() => this.readForMain(id, offset))),
      store: (id, source, plan, chunk) =>
        wrapS3Outcome(
          this.contained(async () => {
            this.checksums ??= loadChecksums();
            await this.checksums;
            const { path, uploads } = this.openChunks();
            return toPromise(storeBody(path, uploads, this.startJob(id), source, plan, chunk));
          }),
        ),
      sendAhead: (id, head, text) => this.openOf(id).request.sendAhead(head, text),
      respond: (id, head, body) => this.respond(id, head, { body }),
      download: (id, head, plan) =>
        wrapS3Outcome(this.contained(() => this.download(id, head, plan))),
      hash: (plan, sizes) => hashSpans(this.openChunks().path, plan, sizes),
      parseList: (root, body) =>
        wrapS3Outcome(this.contained(async () => parseListInWorker(root, body))),
      readWhole: (spans) => readRawSpans(this.openChunks().path.mover, spans),
    });
  }

  /** Handles a request from another member's worker thread. */
  async request(body: WireRequest): Promise<Answer> {
    if (this.chunks === null || this.chunks.deps.isOver)
      return refused("NOT_READY", "the chunk store is not open");
    const answer = await toPromise(this.chunks.lane.answer(body));
    // The block can be freed: it is on disk, and its frame was decrypted into a buffer of its own.
    if (body.kind === "chunk.write" && answer.kind === "chunk.ack") freeBuffer(body.block);
    return answer;
  }

  cutLinks(members: readonly NodeId[]): void {
    this.chunks?.deps.cutLinks(members);
  }

  async end(): Promise<void> {
    this.chunks?.deps.close();
    await this.clients?.servers.close(0);
  }

  private openChunks(): Chunks {
    invariant(this.chunks !== null, "a lane's chunk store is open before its first job");
    return this.chunks;
  }

  private openClients(): Clients {
    invariant(this.clients !== null, "a lane has the backlog before its first client");
    return this.clients;
  }

  private openOf(request: number): Open {
    const open = this.open.get(request);
    invariant(open !== undefined, "a job is for a request that has no response yet");
    return open;
  }

  private async readForMain(id: number, offset: number): Promise<Uint8Array | null> {
    const { request } = this.openOf(id);
    const piece = await request.read(offset, MAIN_PIECE_BYTES);
    request.hold();
    return piece;
  }

  private startJob(request: number): ClientRequest {
    const open = this.openOf(request);
    open.hasJob = true;
    return open.request;
  }

  private newHandler(port: GatewayPort): S3Handler {
    let last: Open | null = null;
    let smallRun = 0;
    return {
      answer: (request) => {
        smallRun = last?.hasJob === false && request.isSmall ? smallRun + 1 : 0;
        if (smallRun >= SMALL_RUN_MAX && !request.isSecure) return null;
        last = { request, response: Promise.withResolvers(), hasJob: false };
        return this.answer(last, port);
      },
      failed: (error) => this.failed(error),
    };
  }

  private answer(open: Open, port: GatewayPort): Promise<ClientResponse> {
    const { request } = open;
    const { method, target, address, tlsVersion, headers } = request;
    const id = ++this.lastRequest;
    const head: PackedRequestHead = [method, target, address, tlsVersion, [...headers], port];
    this.open.set(id, open);
    request.onGone = () => this.open.has(id) && this.main.notify("gone", id);
    this.main.notify("request", id, JSON.stringify(head), request.peekArrived());
    return open.response.promise;
  }

  private respond(id: number, head: string, content: Pick<ClientResponse, "body" | "rest">): void {
    this.openOf(id).response.resolve({ ...(JSON.parse(head) as ResponseHead), ...content });
    this.open.delete(id);
  }

  private async download(id: number, head: string, plan: ReadPlan): Promise<void> {
    this.startJob(id);
    const { path, downloads } = this.openChunks();
    const download = new Download(path, downloads, plan);
    const rest: ResponseStream = {
      next: () => toPromise(download.next()),
      blocked: (takeBack) => download.blocked(takeBack),
      close: () => {
        download.close();
        this.main.notify("ended", id);
      },
    };
    try {
      await toPromise(download.open());
      this.respond(id, head, { rest });
    } catch (error) {
      download.close();
      throw error;
    }
  }

  /** Runs a job for one request. An unexpected exception fails only that request, not the worker. */
  private async contained<T>(job: () => Promise<T>): Promise<T> {
    try {
      return await job();
    } catch (error) {
      if (error instanceof EngineError || error instanceof S3Error) throw error;
      this.failed(error);
      throw new EngineError("FAILED", "internal error; see the node's log");
    }
  }

  private failed(error: unknown): void {
    if (error instanceof EngineError) this.main.notify("failed", error.message, false);
    else this.main.notify("failed", String(error instanceof Error ? error.stack : error), true);
  }
}
