/**
 * The real S3 gateway on a simulated node. It stands in for the sockets only: it hands over a request,
 * runs the jobs of the connection's worker thread, and collects the response.
 */
import { joinBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBytes, type Prng, prng } from "../../base/prng.ts";
import { sleep } from "../../host/host.ts";
import { immediateTask, spawn, type Task } from "../../host/task.ts";
import type { Health } from "../../http/health.ts";
import { pendingStep } from "../../operations/missing.ts";
import type { LargeRead } from "../../paxos/services/large-read.ts";
import { AclDefaults } from "../../s3/api/access/acl-defaults.ts";
import type { AccessRefusal } from "../../s3/api/auth/access-lines.ts";
import { parseListInWorker } from "../../s3/api/body/long-lists.ts";
import { Download } from "../../s3/api/data/download.ts";
import type { DataPath } from "../../s3/api/data/intake.ts";
import { hashSpans, readRawSpans, storeBody, type UploadClient } from "../../s3/api/data/jobs.ts";
import { TransferSlots } from "../../s3/api/data/transfers.ts";
import { divideTransitBudget, TransitBudget } from "../../s3/api/data/transit.ts";
import { S3Gateway } from "../../s3/api/gateway.ts";
import { SignIn } from "../../s3/api/sign-in/sign-in.ts";
import type { S3Deps } from "../../s3/chunks/deps.ts";
import type { ChunkLane } from "../../s3/chunks/lane.ts";
import type { ChunkId } from "../../s3/metadata/schema.ts";
import { Keyring } from "../../s3/policy/keys.ts";
import { loadChecksums } from "../../s3/protocol/checksums.ts";
import { KEY_BYTES } from "../../s3/protocol/cipher.ts";
import { S3Error } from "../../s3/protocol/errors.ts";
import type { LaneJobs, ResponseHead } from "../../s3/protocol/plans.ts";
import type { S3Request } from "../../s3/protocol/request.ts";
import type { RequestHead } from "../../s3/protocol/signing.ts";
import type { S3Node } from "../../s3/service/node.ts";

// A world runs without ever returning to the runtime, so it cannot load these when it needs them.
await loadChecksums();

/** The memory for data in transit, in blocks. A real node's default has about as many. */
const TRANSIT_BLOCKS = 2_048;
const NO_OBSERVER = { addWaiting: (): void => {}, refused: (): void => {} };

/** The cluster secret under which every simulated gateway seals its keys. */
export const SIMULATED_SECRET = new Uint8Array(KEY_BYTES);

/** What a gateway needs of its simulated node. */
export type GatewayHost = S3Deps & {
  readonly table: S3Node;
  readonly lane: ChunkLane;
  readonly isWhole: boolean;
  inLane<T>(job: Task<T>): Task<T>;
  readLarge<Ask, Result>(read: LargeRead<Ask, Result>, ask: Ask): Task<Result>;
};

export type SentRequest = RequestHead & {
  readonly method: string;
  readonly body: Uint8Array;
  /** The number of bytes of the body after which the client hangs up. */
  readonly cut?: number | null | undefined;
  /** How long the client takes before it sends its body. */
  readonly bodyDelayMs?: number | undefined;
  /** How long the client stays, if the response is a stream without an end. */
  readonly stayMs?: number | undefined;
  readonly port?: S3Request["port"] | undefined;
};

export type ReceivedResponse = ResponseHead & {
  readonly body: Uint8Array;
  /** Whether the connection was reset before the body was complete. */
  readonly isReset: boolean;
  /** The chunk that a worker thread was given for the request's body. */
  readonly chunkId: ChunkId | null;
  /** Why the gateway denied access. It is no part of the response. */
  readonly denial: AccessRefusal | null;
};

export class SimGateway {
  readonly keyring = new Keyring(SIMULATED_SECRET);
  /** The fields of each line that the gateway has written to the node's log of access. */
  readonly accessLines: object[] = [];
  readonly real: S3Gateway;
  private readonly host: GatewayHost;
  private readonly rng: Prng;
  private readonly lanePath: DataPath;
  private readonly uploads: TransitBudget;
  private readonly downloads: TransitBudget;

  /** `run` numbers the node's start in its world, so that its random bytes and request IDs are its own. */
  constructor(host: GatewayHost, run: number) {
    const { blockBytes } = host.settings;
    const { mover } = host.lane;
    const limits = divideTransitBudget(TRANSIT_BLOCKS * blockBytes, 1);
    this.host = host;
    this.rng = prng(run);
    const { random } = this;
    this.lanePath = { mover, transfers: new TransferSlots(mover), random };
    this.uploads = new TransitBudget(host, limits.uploads, NO_OBSERVER);
    this.downloads = new TransitBudget(host, limits.downloads, NO_OBSERVER);
    this.real = new S3Gateway({
      // A write must ignore this default, and the clients' reads ask for their mode.
      reads: "local",
      domain: null,
      signatureV2: false,
      sizes: { smallBodyBytes: host.small.bytesMax, partBytesMin: 0 },
      acls: new AclDefaults({ areOn: false, isServer: false, onClosed: () => {} }),
      name: `${host.self}-${run}`,
      random,
      health: () => this.health(),
      table: () => host.table,
      lanes: () => this.laneJobs(),
      large: (read, ask) => host.readLarge(read, ask),
      signIn: new SignIn({
        request: noProvider,
        kubernetes: noProvider,
        sleep: noProvider,
        monotonicMs: () => host.monotonicMs(),
      }),
      logAccess: (_message, fields) => void this.accessLines.push(fields),
      logRoles: () => {
        throw new EngineError("NOT_READY", "a simulated gateway does not reach the log");
      },
      keyring: () => this.keyring,
      onBug: (error) => {
        throw error;
      },
    });
  }

  readonly random = (length: number): Uint8Array => nextBytes(this.rng, length);

  *answer(sent: SentRequest): Task<ReceivedResponse> {
    const { host, lanePath } = this;
    const client = new Connection(host, sent);
    const request: S3Request = {
      method: sent.method,
      target: sent.target,
      headers: new Map(Object.entries(sent.headers)),
      address: "192.0.2.1",
      isSecure: true,
      tlsVersion: 1.3,
      port: sent.port ?? "s3",
      isGone: () => client.isGone(),
      sendAhead: (head, text) => client.takeEarly(head, text),
      read: (offset) => client.read(offset),
      lane: {
        store: (source, plan, chunk) => {
          client.chunkId = chunk.id;
          return host.inLane(storeBody(lanePath, this.uploads, client, source, plan, chunk));
        },
        download: (_head, plan, ended) =>
          host.inLane(client.openDownload(new Download(lanePath, this.downloads, plan), ended)),
      },
    };
    const response = yield* this.real.answer(request, (why) => {
      client.denial = why;
    });
    invariant(response !== null, "a request that has a lane gets its response");
    const { body = "" } = response;
    const rest = typeof body === "string" ? utf8(body) : body;
    return yield* client.receive(response, sent.method === "HEAD" ? new Uint8Array() : rest);
  }

  private health(): Health {
    if (this.host.isGateOpen()) return { ready: true, missing: [] };
    const step = this.host.isWhole
      ? pendingStep("cluster", "quorum", 0, "")
      : pendingStep("store", "sync", 0, "");
    return { ready: false, missing: [step] };
  }

  private laneJobs(): LaneJobs {
    const { host, lanePath } = this;
    return {
      hash: (plan, sizes) => host.inLane(hashSpans(lanePath, plan, sizes)),
      parseList: (root, body) => host.inLane(immediateTask(() => parseListInWorker(root, body))),
      readWhole: (spans) => host.inLane(readRawSpans(lanePath.mover, spans)),
    };
  }
}

function noProvider(): never {
  throw new EngineError("UNAVAILABLE", "a world has no identity provider");
}

/** The client's end of one request. */
class Connection implements UploadClient {
  readonly bodyBytes: number | null;
  readonly unreadBytes = 0;
  readonly isAwaited = false;
  chunkId: ChunkId | null = null;
  denial: AccessRefusal | null = null;
  private readonly host: GatewayHost;
  private readonly sent: SentRequest;
  private readonly leavesMs: number;
  private readonly pieces: Uint8Array[] = [];
  private earlyHead: ResponseHead | null = null;
  private download: { readonly stream: Download; ended(): void } | null = null;
  private refusal: S3Error | null = null;
  private hasSentAll = false;

  constructor(host: GatewayHost, sent: SentRequest) {
    this.host = host;
    this.sent = sent;
    this.leavesMs = host.monotonicMs() + (sent.stayMs ?? Number.POSITIVE_INFINITY);
    this.bodyBytes = "content-length" in sent.headers ? sent.body.length : null;
  }

  isGone(): boolean {
    if (this.host.monotonicMs() >= this.leavesMs) return true;
    return this.hasSentAll && typeof this.sent.cut === "number";
  }

  *read(offset: number): ReturnType<S3Request["read"]> {
    const { body, cut, bodyDelayMs } = this.sent;
    if (offset === 0 && bodyDelayMs !== undefined) yield* sleep(this.host, bodyDelayMs, "client");
    if (this.refusal !== null) throw this.refusal;
    const rest = body.slice(offset, cut ?? body.length);
    if (rest.length > 0) return rest;
    this.hasSentAll = true;
    if (offset < body.length) throw new S3Error("IncompleteBody");
    return null;
  }

  startRead(offset: number): ReturnType<UploadClient["startRead"]> {
    return spawn(this.read(offset));
  }

  admitted(): void {}
  hold(): void {}
  recycle(): void {}

  refuse(error: S3Error): void {
    this.refusal = error;
  }

  takeEarly(head: ResponseHead, text: string): void {
    this.earlyHead ??= head;
    this.pieces.push(utf8(text));
  }

  *openDownload(stream: Download, ended: () => void): Task {
    try {
      yield* stream.open();
    } catch (error) {
      stream.close();
      throw error;
    }
    this.download = { stream, ended };
  }

  *receive(head: ResponseHead, body: Uint8Array): Task<ReceivedResponse> {
    this.pieces.push(body);
    const isReset = !(yield* this.takeDownload());
    const { status, headers } = this.earlyHead ?? head;
    const { chunkId, denial } = this;
    return { status, headers, body: joinBytes(this.pieces), isReset, chunkId, denial };
  }

  /** Returns whether all of the download, if there is one, has arrived. */
  private *takeDownload(): Task<boolean> {
    if (this.download === null) return true;
    const { stream, ended } = this.download;
    try {
      for (let piece = yield* stream.next(); piece !== null; piece = yield* stream.next())
        this.pieces.push(new Uint8Array(piece));
      return true;
    } catch (error) {
      if (error instanceof EngineError || error instanceof S3Error) return false;
      throw error;
    } finally {
      stream.close();
      ended();
    }
  }
}
