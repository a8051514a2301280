/**
 * A simulated `cairn volume attach` with one client, on a machine that is no node. Its links are queues
 * to the nodes' gateways, and can be cut. The client must never see an error, nor miss an answered write.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, nextOf, type Prng } from "../../base/prng.ts";
import type { Connection, GatewayClient } from "../../volume/attach/connection.ts";
import { Failover } from "../../volume/attach/failover.ts";
import type { Answered, Link, LinkHooks, Sendable } from "../../volume/attach/finder.ts";
import { type Lineage, lineageOf } from "../../volume/attach/lineage.ts";
import { Roster } from "../../volume/attach/roster.ts";
import { Bodies } from "../../volume/bodies.ts";
import type { Done, IoError } from "../../volume/disk.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { tagOf } from "../../volume/owner/generations.ts";
import type { Range } from "../../volume/runs.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { ClientHistory, type Writer } from "./client-history.ts";
import type { VolumeCluster } from "./cluster.ts";
import { type IoRequest, sectorsOf, writeOf } from "./connection.ts";

const CLIENT = "00000000000000a1";
const HOST = "host-remote";
const OPEN_MAX = 8;
const POLL_MS = 10;
const CONFIRM_MS = 2;

export type RemoteOptions = {
  readonly cluster: VolumeCluster;
  readonly dice: Prng;
  readonly map: VolumeMap;
  readonly region: Range;
  draw(regions: readonly Range[]): IoRequest;
};

/** Both ends of one connection. */
class SimulatedLink implements Link {
  readonly node: NodeId;
  private readonly id: string;
  readonly sizeBytes: number;
  isReadOnly = false;
  lineage: Lineage | null = null;
  /** What has reached the client's machine. */
  private readonly inbox: (() => void)[] = [];
  private readonly socket: ((connection: Connection) => void)[] = [];
  private readonly options: RemoteOptions;
  private readonly hooks: LinkHooks;
  private readonly process: VolumeNode | null;
  private connection: Connection | null = null;
  private isWaiting = false;
  isClosed = false;
  /** Nothing passes any more, not even the close. The node reads what it has got only after this time. */
  cutUntilMs: number | null = null;

  constructor(options: RemoteOptions, node: NodeId, id: string, hooks: LinkHooks) {
    const { cluster, map } = options;
    [this.options, this.node, this.id, this.hooks] = [options, node, id, hooks];
    this.sizeBytes = map.sizeBytes;
    this.process = cluster.nodeOf(node);
    this.atNode((lane) => {
      const gateway = lane.gatewayOf(map);
      const connection = gateway.join(id, HOST);
      connection.client = this.clientIn(lane);
      this.connection = connection;
      const poll = (): void => {
        if (connection.state === "joining") lane.host.timer(POLL_MS, "socket", poll);
        else if (connection.state !== "ended") this.inbox.push(() => hooks.opened());
        this.isReadOnly = connection.isReadOnly;
        this.lineage = lineageOf(map, gateway.history, connection);
      };
      poll();
    });
  }

  send(operation: Sendable, done: Answered): void {
    if (this.cutUntilMs !== null) return;
    const answer: Done = (error) => void this.inbox.push(() => done(error));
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
      const read: Done = (error) => void this.inbox.push(() => arrive(error));
      this.socket.push((connection) => connection.read(operation.range, data, 0, read));
    }
    this.atNode((lane) =>
      lane.host.timer(nextBelow(this.options.dice, 4), "socket", () => this.pump()),
    );
  }

  close(isOrderly: boolean): void {
    this.isClosed = true;
    if (this.cutUntilMs === null) this.atNode(() => this.connection?.close(isOrderly));
  }

  /** Runs on the client's machine. A cut ends with a reset once it has healed. */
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
    const isGone = isCut || this.process === null || cluster.nodeOf(this.node) !== this.process;
    while (!this.isClosed && !isGone && this.inbox.length > 0) this.inbox.shift()?.();
    if (isGone && !this.isClosed) this.end();
  }

  private end(): void {
    this.isClosed = true;
    this.hooks.ended({ refused: "it closed the connection", isTemporary: true });
  }

  private clientIn({ host }: VolumeNode): GatewayClient {
    return {
      id: this.id,
      unreadBytes: () => 0,
      resume: () => {
        this.isWaiting = false;
        host.timer(0, "socket", () => this.pump());
      },
      confirm: (done) => void host.timer(CONFIRM_MS, "socket", done),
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
    if (cluster.nodeOf(this.node) === this.process) cluster.act(this.node, work, map.name);
  }
}

export class RemoteClient {
  readonly failover: Failover;
  /** Requests without an answer. */
  openCount = 0;
  private readonly options: RemoteOptions;
  private readonly history: ClientHistory;
  private readonly writer: Writer = { firstWriteAt: null, leftAt: null };
  private readonly socket: ((connection: Connection) => void)[] = [];
  private links: SimulatedLink[] = [];
  private connection: Connection | null = null;
  private isWaiting = false;
  private tickedMs = 0;

  constructor(options: RemoteOptions) {
    const { cluster } = options;
    const { world, limits, nodeIds } = cluster;
    this.options = options;
    this.history = new ClientHistory((text) => this.report(text));
    let linkCount = 0;
    this.failover = new Failover({
      limits,
      bodies: new Bodies(true),
      roster: new Roster(nodeIds),
      dial: (node, generation, hooks) => {
        const id = `r${++linkCount}${tagOf(CLIENT, generation)}`;
        const link = new SimulatedLink(options, node as NodeId, id, hooks);
        this.links.push(link);
        return link;
      },
      tell: (_event, text) => world.trace.say(`attach: ${text}`),
    });
    const resume = (): void => {
      this.isWaiting = false;
    };
    this.failover.join((outcome) => {
      if ("refused" in outcome) return this.report(`V16 attach is refused: ${outcome.refused}`);
      this.connection = outcome.connection;
      this.connection.client = { id: "", unreadBytes: () => 0, resume, confirm() {}, close() {} };
    });
    world.addCheck(() => this.step());
  }

  /** The client sends a few requests, or the way to its node is cut for a while. */
  act(): void {
    const { cluster, dice, draw, region } = this.options;
    for (let left = nextOf(dice, [1, 2, 4]); left > 0 && this.openCount < OPEN_MAX; left--)
      this.submit(draw([region]));
    if (!nextChance(dice, 0.04)) return;
    this.step();
    const untilMs = cluster.world.nowMs + nextOf(dice, [1, 2, 4]) * cluster.limits.leaseMs;
    for (const link of this.links) link.cutUntilMs ??= untilMs;
  }

  submit(request: IoRequest): void {
    const { history, writer } = this;
    const answer = (judge: () => void): Done => {
      this.openCount++;
      return (error) => {
        this.openCount--;
        if (error === null) judge();
        else if (error !== "ENOSPC")
          this.report(
            `V16 a ${request.kind} through attach fails: ${this.failover.failure ?? error}`,
          );
      };
    };
    if (request.kind === "write") {
      const sent = history.sent(writer, request.sectors, request.value);
      const done = answer(() => history.answered(sent, true));
      this.socket.push((connection) => {
        this.isWaiting = !connection.write(writeOf(request, done, connection));
      });
    } else if (request.kind === "flush") {
      const done = answer(() => {});
      this.socket.push((connection) => connection.flush(done));
    } else {
      const bounds = history.boundsNow(writer, sectorsOf(request.range));
      const data = new Uint8Array(request.range.count * BLOCK_BYTES).fill(0xee);
      const done = answer(() => history.read(bounds, data));
      this.socket.push((connection) => connection.read(request.range, data, 0, done));
    }
  }

  /** Its machine runs after each event of the world. */
  private step(): null {
    const { world, limits } = this.options.cluster;
    for (const link of [...this.links]) link.deliver();
    this.links = this.links.filter(({ isClosed, cutUntilMs }) => !isClosed || cutUntilMs !== null);
    if (world.nowMs - this.tickedMs >= limits.tickMs) {
      this.failover.tick(world.nowMs - this.tickedMs);
      this.tickedMs = world.nowMs;
    }
    while (this.connection !== null && !this.isWaiting && this.socket.length > 0)
      this.socket.shift()?.(this.connection);
    return null;
  }

  private report(invariant: string): void {
    const { world } = this.options.cluster;
    world.violations.push({ invariant, at: world.eventCount });
  }
}
