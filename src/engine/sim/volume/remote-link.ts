/**
 * Both ends of one connection from a simulated `cairn volume attach`. It is a pair of queues to a node's
 * gateway, and can be cut.
 */
import { nextBelow, type Prng } from "../../base/prng.ts";
import type { Connection, GatewayClient } from "../../volume/attach/connection.ts";
import type {
  ExportLink,
  LinkHooks,
  LinkOperation,
  ReplyCallback,
} from "../../volume/attach/finder.ts";
import { type Lineage, lineageOf } from "../../volume/attach/lineage.ts";
import type { IoDone, IoError } from "../../volume/disk.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import type { VolumeCluster } from "./cluster.ts";
import type { AddressedServer } from "./remote-addresses.ts";

const POLL_MS = 10;
const CONFIRM_MS = 2;

export type LinkOptions = {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
  /** Whether a cut link also loses the client's close. Only an exclusive volume is then safe from two writers. */
  readonly losesCloses: boolean;
};
type Call = { readonly address: string; readonly server: AddressedServer; readonly id: string };

export class SimulatedLink implements ExportLink {
  readonly node: string;
  private readonly call: Call;
  sizeBytes = 0;
  isReadOnly = false;
  lineage: Lineage | null = null;
  /** The replies that have reached the client's machine and wait to be handled. */
  private readonly inbox: (() => void)[] = [];
  private readonly socket: ((connection: Connection) => void)[] = [];
  private readonly options: LinkOptions;
  private readonly hooks: LinkHooks;
  private readonly process: VolumeNode | null;
  private connection: Connection | null = null;
  private isWaiting = false;
  isClosed = false;
  private hasCloseArrived = false;
  /** Set while the link is cut, which blocks even a close. The node reads what it has received only after this time. */
  cutUntilMs: number | null = null;

  constructor(options: LinkOptions, call: Call, hooks: LinkHooks) {
    this.options = options;
    this.node = call.address;
    this.call = call;
    this.hooks = hooks;
    this.process = options.cluster.nodeOf(call.server.node);
    const greeted = (): void => {
      const objection = hooks.whyRejected?.(call.server.fingerprint) ?? null;
      if (objection === null) this.atNode((lane) => this.join(lane));
      else this.end();
    };
    this.atNode(() => this.inbox.push(greeted));
  }

  send(operation: LinkOperation, done: ReplyCallback): void {
    if (this.cutUntilMs !== null || this.isClosed) return;
    const answer: IoDone = (error) => void this.inbox.push(() => done(error));
    if (operation.kind === "write") {
      const write = { ...operation.write, body: operation.write.body.slice(), done: answer };
      this.socket.push((connection) => {
        this.isWaiting = !connection.write(write);
      });
    } else if (operation.kind === "flush") {
      const flushed = (connection: Connection, error: IoError | null): void => {
        const { flushedUpTo } = connection;
        this.inbox.push(() => done(error, error === null ? flushedUpTo : undefined));
      };
      this.socket.push((each) => each.flush((error) => flushed(each, error)));
    } else {
      const data = new Uint8Array(operation.range.count * BLOCK_BYTES);
      const arrive = (error: IoError | null): void => {
        operation.target.set(data, operation.at);
        done(error);
      };
      const read: IoDone = (error) => void this.inbox.push(() => arrive(error));
      this.socket.push((connection) => connection.read(operation.range, data, 0, read));
    }
    this.atNode((lane) =>
      lane.host.timer(nextBelow(this.options.rng, 4), "socket", () => this.pump()),
    );
  }

  close(isOrderly: boolean): void {
    this.isClosed = true;
    this.hasCloseArrived = this.cutUntilMs === null || !this.options.losesCloses;
    if (this.hasCloseArrived) this.atNode(() => this.connection?.close(isOrderly));
  }

  /** Hands the received replies to the client. A cut connection is reset once the cut has ended. */
  deliver(): void {
    const { cluster } = this.options;
    const isCut = this.cutUntilMs !== null;
    if (isCut && cluster.world.nowMs < (this.cutUntilMs ?? 0)) return;
    if (isCut) {
      this.cutUntilMs = null;
      this.atNode((lane) => {
        this.pump();
        lane.host.timer(cluster.limits.leaseMs, "socket", () => this.connection?.close());
      });
    }
    const isGone =
      isCut || this.process === null || cluster.nodeOf(this.call.server.node) !== this.process;
    while (!this.isClosed && !isGone && this.inbox.length > 0) this.inbox.shift()?.();
    if (isGone && !this.isClosed) this.end();
  }

  /** Joins the node's gateway. As behind a proxy, all clients of one node appear to come from the same host. */
  private join(lane: VolumeNode): void {
    const first = this.options.map;
    const gateway = lane.gatewayOf(first);
    const connection = gateway.join(this.call.id, `proxy-${lane.host.self}`);
    connection.client = this.clientIn(lane);
    this.connection = connection;
    const poll = (): void => {
      const map = lane.mapOf(first.id) ?? first;
      if (connection.state === "joining") lane.host.timer(POLL_MS, "socket", poll);
      else if (connection.state !== "ended") this.inbox.push(() => this.hooks.opened());
      this.sizeBytes = map.sizeBytes;
      this.isReadOnly = connection.isReadOnly;
      this.lineage = lineageOf(map, gateway.history, connection);
    };
    poll();
  }

  private end(): void {
    this.isClosed = true;
    this.hooks.ended({ refused: "it closed the connection", isTemporary: true });
  }

  private clientIn({ host }: VolumeNode): GatewayClient {
    return {
      id: this.call.id,
      unreadBytes: () => 0,
      resume: () => {
        this.isWaiting = false;
        host.timer(0, "socket", () => this.pump());
      },
      confirm: (done) =>
        void host.timer(CONFIRM_MS, "socket", () => this.hasCloseArrived || done()),
      close: () => void this.inbox.push(() => this.end()),
    };
  }

  private pump(): void {
    const { connection, socket } = this;
    while (connection?.client && !this.isWaiting && this.cutUntilMs === null && socket.length > 0)
      socket.shift()?.(connection);
  }

  private atNode(work: (lane: VolumeNode) => void): void {
    const { cluster, map } = this.options;
    const { node } = this.call.server;
    if (cluster.nodeOf(node) === this.process) cluster.act(node, work, map.name);
  }
}
