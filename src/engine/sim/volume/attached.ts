/**
 * One simulated NBD client, attached to any node through that node's gateway. Its socket is a queue:
 * a paused node reads it later, and a close arrives behind the requests that were sent before it.
 */

import type { NodeId } from "../../base/ids.ts";
import { holdingAttachment } from "../../volume/access.ts";
import { digestOfIdentity } from "../../volume/assignment/rules.ts";
import type { Connection, GatewayClient } from "../../volume/attach/connection.ts";
import type { VolumeGateway } from "../../volume/attach/gateway.ts";
import type { IoDone } from "../../volume/disk.ts";
import type { VolumeNode } from "../../volume/node.ts";
import {
  type Attachment,
  attachmentTag,
  ID_DIGITS,
  PROCESS_DIGITS,
  withIdentityDigest,
} from "../../volume/owner/clients/generations.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import type { NodeWait } from "../world/requests.ts";
import type { ClientHistory, WriterHistory } from "./client-history.ts";
import type { VolumeCluster } from "./cluster.ts";
import { type Io, type IoOutcome, type IoRequest, sectorsOf, toDiskWrite } from "./connection.ts";
import { ioWaits } from "./waits.ts";

export type AttachedOptions = {
  readonly id: string;
  /** The name of the client's machine. By default each client has its own. */
  readonly host?: string | undefined;
  readonly cluster: VolumeCluster;
  readonly history: ClientHistory;
  readonly map: VolumeMap;
  readonly node: NodeId;
  /** Whether a write must be durable once it is acknowledged, without a flush. */
  keepsAnswered(): boolean;
};

/** The times that a real node takes to read a socket to its end, and to notice a close by itself. */
const CONFIRM_MS = 2;
const NOTICE_MS = 500;
const JOIN_POLL_MAX_MS = 100;

/** Builds the ID of a connection from `volume attach --identity`, or from its process `running`. */
export function connectionIdOf(identity: string, generation: number, running?: Attachment): string {
  const digest = digestOfIdentity(identity);
  const attachment = running ?? { id: digest.slice(0, ID_DIGITS), run: "0".repeat(PROCESS_DIGITS) };
  return identity + withIdentityDigest(attachmentTag(attachment, generation), digest);
}

/** Builds the ID of a client that stands for the attachment with this name, if the volume is claimed. */
export function clientIdFor({ claim, exclusive }: VolumeMap, name: string): string {
  if (claim === undefined) return name;
  const isAssigned = claim.assignment?.attachment === name;
  return connectionIdOf(
    name,
    1,
    isAssigned ? exclusive && holdingAttachment(exclusive) : undefined,
  );
}

export class AttachedClient implements GatewayClient {
  readonly id: string;
  readonly node: NodeId;
  /** The requests in flight. */
  readonly open = new Set<Io>();
  /** Whether some request has failed. */
  hasFailed = false;
  private readonly options: AttachedOptions;
  private readonly process: VolumeNode | null;
  private readonly writer: WriterHistory = { firstWriteAt: null, leftAt: null };
  private readonly socket: (() => void)[] = [];
  private gateway: VolumeGateway | null = null;
  private connection: Connection | null = null;
  private isWaiting = false;
  private isPolling = false;
  private isClosed = false;
  /** How the client left. `silent` means that it gave up, and its close never reaches the node. */
  private left: "no" | "closed" | "silent" = "no";

  constructor(options: AttachedOptions) {
    this.options = options;
    this.id = options.id;
    this.node = options.node;
    this.process = options.cluster.nodeOf(options.node);
    options.cluster.act(
      this.node,
      (node) => {
        this.gateway = node.gatewayOf(options.map);
        this.connection = this.gateway.join(this.id, options.host ?? `host-${this.id}`);
        this.connection.client = this;
        this.pump();
      },
      options.map.name,
    );
  }

  get sizeBytes(): number {
    return this.options.map.sizeBytes;
  }

  /** False once either side has closed the connection, or its node's process has ended. */
  get isAlive(): boolean {
    const isRunning =
      this.process !== null && this.options.cluster.nodeOf(this.node) === this.process;
    return isRunning && !this.isClosed && this.left === "no";
  }

  /** Whether the client's handshake has ended. */
  get isReady(): boolean {
    return this.connection !== null && this.connection.state !== "joining";
  }

  submit(request: IoRequest): Io {
    const io: Io = { request, outcome: null, onEnd: () => {} };
    this.open.add(io);
    this.socket.push(this.prepare(io));
    this.options.cluster.act(this.node, () => this.pump());
    return io;
  }

  waitsOf(request: IoRequest): NodeWait[] {
    const { connection, gateway, node } = this;
    const { cluster, map } = this.options;
    if (connection === null || gateway === null) return [];
    return ioWaits({ cluster, node, volume: map.id, gateway, connection }, request);
  }

  /** The client stops waiting, and goes on elsewhere. What it has sent stays in the socket. */
  giveUp(how: "closed" | "silent"): void {
    if (!this.isReady) this.socket.length = 0;
    this.options.history.left(this.writer);
    for (const io of this.open) this.end(io, { error: "closed" });
    if (!this.isAlive) return;
    this.left = how;
    if (how === "closed")
      this.options.cluster.act(this.node, ({ host }) =>
        host.timer(NOTICE_MS, "socket", () => this.close()),
      );
  }

  unreadBytes(): number {
    return 0;
  }

  resume(): void {
    this.isWaiting = false;
    this.process?.host.timer(0, "socket", () => this.pump());
  }

  confirm(done: () => void): void {
    this.process?.host.timer(CONFIRM_MS, "socket", () => {
      if (this.left !== "closed") return this.isClosed || done();
      this.process?.host.mark(
        "volume.client-gone",
        `${this.options.map.name}: client ${this.id} has closed its connection; drops its writes`,
      );
      return this.close();
    });
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.connection?.close(this.left === "closed");
    for (const io of this.open) this.end(io, { error: "closed" });
  }

  private pump(waitMs = 1): void {
    if (this.isClosed || this.connection === null || this.isPolling) return;
    if (!this.isReady) {
      this.isPolling = true;
      this.process?.host.timer(waitMs, "socket", () => {
        this.isPolling = false;
        this.pump(Math.min(2 * waitMs, JOIN_POLL_MAX_MS));
      });
      return;
    }
    while (!this.isClosed && !this.isWaiting && this.socket.length > 0) this.socket.shift()?.();
  }

  /** Records a request in the history, and returns what the node does when it reads the request. */
  private prepare(io: Io): () => void {
    const { history, keepsAnswered } = this.options;
    const { request } = io;
    const answer = (judge: () => Partial<IoOutcome> | undefined): IoDone => {
      return (error) => {
        if (this.open.has(io)) this.end(io, { ...(error === null ? judge() : {}), error });
      };
    };
    if (request.kind === "flush") {
      const covered = history.answeredBy(this.writer);
      return () => this.connection?.flush(answer(() => void history.flushed(covered)));
    }
    if (request.kind === "write") {
      const sent = history.sent(this.writer, request.sectors, request.value);
      const done = answer(() => void history.answered(sent, request.isFua || keepsAnswered()));
      return () => this.write(request, done);
    }
    const { range } = request;
    const bounds = history.boundsNow(this.writer, sectorsOf(range));
    if (request.kind === "extents")
      return () =>
        this.connection?.extents(range, (extents) =>
          answer(() => ({ extents: extents ?? [] }))(extents === null ? "EIO" : null),
        );
    const data = new Uint8Array(range.count * BLOCK_BYTES).fill(0xee);
    const done = answer(() => {
      history.read(bounds, data);
      return { data };
    });
    return () => this.connection?.read(range, data, 0, done);
  }

  /** FUA is implemented as a flush after the write. */
  private write(request: Extract<IoRequest, { kind: "write" }>, done: IoDone): void {
    let left = request.isFua ? 2 : 1;
    let failure: Parameters<IoDone>[0] = null;
    const finish: IoDone = (error) => {
      failure ??= error;
      if (--left === 0) done(failure);
    };
    if (request.isFua) this.socket.unshift(() => this.connection?.flush(finish));
    this.isWaiting = this.connection?.write(toDiskWrite(request, finish)) === false;
  }

  private end(io: Io, outcome: IoOutcome): void {
    this.hasFailed ||= outcome.error !== null;
    this.open.delete(io);
    io.outcome = outcome;
    io.onEnd();
  }
}
