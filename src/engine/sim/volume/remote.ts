/**
 * A simulated `cairn volume attach` on a machine that is no node, with one client at a time. That client
 * must never see an error, nor miss an answered write.
 */
import { nextChance, pickRandom } from "../../base/prng.ts";
import type { Connection } from "../../volume/attach/connection.ts";
import { FailoverGateway } from "../../volume/attach/failover.ts";
import type { ExportLink, LinkHooks } from "../../volume/attach/finder.ts";
import type { Roster } from "../../volume/attach/roster.ts";
import { BufferPool } from "../../volume/buffer-pool.ts";
import type { IoDone } from "../../volume/disk.ts";
import { attachmentTag, PROCESS_DIGITS } from "../../volume/owner/clients/generations.ts";
import type { BlockRange } from "../../volume/runs.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { ClientHistory, WriterHistory } from "./client-history.ts";
import { type IoRequest, sectorsOf, toDiskWrite } from "./connection.ts";
import { OWN_CLUSTER, type RemoteAddresses } from "./remote-addresses.ts";
import { type LinkOptions, SimulatedLink } from "./remote-link.ts";

const OPEN_MAX = 8;

export type RemoteOptions = LinkOptions & {
  readonly id: string;
  readonly region: BlockRange;
  readonly roster: Roster;
  readonly addresses: RemoteAddresses;
  readonly history: ClientHistory;
  draw(regions: readonly BlockRange[]): IoRequest;
  report(invariant: string): void;
};

type Client = WriterHistory & {
  readonly socket: ((connection: Connection) => void)[];
  connection: Connection | null;
  isWaiting: boolean;
  /** The number of requests in flight. */
  openCount: number;
  /** Whether any of the client's writes was acknowledged. */
  hasWritten: boolean;
};

export class RemoteClient {
  client: Client | null = null;
  private readonly options: RemoteOptions;
  private failover: FailoverGateway;
  private links: SimulatedLink[] = [];
  private cancelJoin = (): void => {};
  private runCount = 0;
  private linkCount = 0;
  private tickedMs = 0;

  constructor(options: RemoteOptions) {
    this.options = options;
    this.failover = this.start();
    options.cluster.world.addCheck(() => this.step());
  }

  /** The client sends a few requests, or the way to its node is cut for a while. */
  act(): void {
    const { cluster, rng, draw, region } = this.options;
    for (let left = pickRandom(rng, [1, 2, 4]); left > 0; left--)
      if ((this.client?.openCount ?? 0) < OPEN_MAX) this.submit(draw([region]));
    if (nextChance(rng, 0.04)) this.cut(pickRandom(rng, [1, 2, 4]) * cluster.limits.leaseMs);
  }

  cut(forMs: number): void {
    this.step();
    for (const link of this.links) link.cutUntilMs ??= this.options.cluster.world.nowMs + forMs;
  }

  /** Kills the NBD client, so that the next request comes from a new client. */
  killClient(): void {
    const { client } = this;
    if (client === null) return;
    this.options.history.left(client);
    this.client = null;
    this.cancelJoin();
    client.connection?.close(true);
  }

  restart(): void {
    for (const link of this.links) if (!link.isClosed) link.close(false);
    this.killClient();
    this.failover = this.start();
  }

  submit(request: IoRequest): void {
    const { history, map, report } = this.options;
    this.client ??= this.connect();
    const { client } = this;
    const answer = (judge: () => void): IoDone => {
      client.openCount++;
      return (error) => {
        client.openCount--;
        if (client !== this.client) return;
        const isKeptOut = error === "EPERM" && map.exclusive !== undefined && !client.hasWritten;
        if (error === null) judge();
        else if (error !== "ENOSPC" && !isKeptOut)
          report(`V16 a ${request.kind} through attach fails: ${this.failover.failure ?? error}`);
      };
    };
    if (request.kind === "write") {
      const sent = history.sent(client, request.sectors, request.value);
      const done = answer(() => {
        history.answered(sent, false);
        client.hasWritten = true;
      });
      client.socket.push((connection) => {
        client.isWaiting = !connection.write(toDiskWrite(request, done, connection));
      });
    } else if (request.kind === "flush") {
      const covered = history.answeredBy(client);
      const done = answer(() => history.flushed(covered));
      client.socket.push((connection) => connection.flush(done));
    } else {
      const bounds = history.boundsNow(client, sectorsOf(request.range));
      const data = new Uint8Array(request.range.count * BLOCK_BYTES).fill(0xee);
      const done = answer(() => history.read(bounds, data));
      client.socket.push((connection) => connection.read(request.range, data, 0, done));
    }
  }

  private start(): FailoverGateway {
    const { cluster, roster, id } = this.options;
    const run = String(++this.runCount).padStart(PROCESS_DIGITS, "0");
    return new FailoverGateway({
      limits: cluster.limits,
      bufferPool: new BufferPool(true),
      roster,
      dial: (address, generation, hooks) =>
        this.dial(address, attachmentTag({ id, run }, generation), hooks),
      notify: (_event, text) => cluster.world.trace.say(`attach ${id}: ${text}`),
    });
  }

  private dial(address: string, tag: string, hooks: LinkHooks): ExportLink {
    const { addresses, report } = this.options;
    const server = addresses.serverAt(address);
    const opened = (): void => {
      if (server.fingerprint?.startsWith(OWN_CLUSTER)) hooks.opened();
      else report(`V17 attach opens the volume of a stranger at ${address}`);
    };
    const call = { address, server, id: `r${++this.linkCount}${tag}` };
    const link = new SimulatedLink(this.options, call, { ...hooks, opened });
    this.links.push(link);
    return link;
  }

  private connect(): Client {
    const client: Client = {
      firstWriteAt: null,
      leftAt: null,
      socket: [],
      connection: null,
      isWaiting: false,
      openCount: 0,
      hasWritten: false,
    };
    const resume = (): void => {
      client.isWaiting = false;
    };
    this.cancelJoin = this.failover.join((outcome) => {
      if ("refused" in outcome)
        return this.options.report(`V16 attach is refused: ${outcome.refused}`);
      client.connection = outcome.connection;
      client.connection.client = { id: "", unreadBytes: () => 0, resume, confirm() {}, close() {} };
    });
    return client;
  }

  /** The client's machine runs after each event of the world. */
  private step(): null {
    const { client } = this;
    const { world, limits } = this.options.cluster;
    for (const link of [...this.links]) link.deliver();
    this.links = this.links.filter(({ isClosed, cutUntilMs }) => !isClosed || cutUntilMs !== null);
    if (world.nowMs - this.tickedMs >= limits.tickMs) {
      this.failover.tick(world.nowMs - this.tickedMs);
      this.tickedMs = world.nowMs;
    }
    while (client?.connection && !client.isWaiting && client.socket.length > 0)
      client.socket.shift()?.(client.connection);
    return null;
  }
}
