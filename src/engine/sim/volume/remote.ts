/**
 * A simulated `cairn volume attach` on a machine that is no node, with one client at a time. That client
 * must never see an error, nor miss an answered write. A client that is a block device outlives the
 * process, unless the next one refuses to resume it.
 */
import { nextChance, pickRandom } from "../../base/prng.ts";
import type { Connection } from "../../volume/attach/connection.ts";
import {
  type Evidence,
  EvidenceRecorder,
  type EvidenceStore,
} from "../../volume/attach/evidence.ts";
import { FailoverGateway, type JoinOutcome } from "../../volume/attach/failover.ts";
import type { ExportLink, LinkHooks } from "../../volume/attach/finder.ts";
import { VOLUME_TAKEN } from "../../volume/attach/resume.ts";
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

type Sending = (connection: Connection) => void;
type Client = WriterHistory & {
  socket: Sending[];
  connection: Connection | null;
  isWaiting: boolean;
  /** The requests in flight, which a device sends again to a new process. */
  readonly open: Set<Sending>;
  /** What a device's process has stored for its successor. It is null for other clients. */
  evidence: Evidence | null;
  /** Whether any of the client's writes was acknowledged. */
  hasWritten: boolean;
  hasFailed: boolean;
};

export class RemoteClient {
  client: Client | null = null;
  private readonly options: RemoteOptions;
  private failover: FailoverGateway;
  private links: SimulatedLink[] = [];
  private cancelJoin = (): void => {};
  private runCount = 1;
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
      if ((this.client?.open.size ?? 0) < OPEN_MAX) this.submit(draw([region]));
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
    // A successor exits if it does not resume its device.
    if (client.evidence !== null && client.connection === null) this.restart();
  }

  restart(): void {
    for (const link of this.links) if (!link.isClosed) link.close(false);
    this.killClient();
    this.runCount++;
    this.failover = this.start();
  }

  /** Kills the process under a device, and starts its successor. `mustResume` says that nothing can be lost. */
  succeed(mustResume = false): void {
    const { client } = this;
    if (!client?.evidence) return;
    for (const link of this.links) if (!link.isClosed) link.close(false);
    this.failover = this.start();
    Object.assign(client, { connection: null, isWaiting: false, socket: [...client.open] });
    this.join(client, true, (why) => {
      if (mustResume) this.options.report(`V19 a device that has lost nothing fails: ${why}`);
      this.restart();
    });
  }

  submit(request: IoRequest): void {
    const { history, map, report } = this.options;
    this.client ??= this.connect();
    const { client } = this;
    const send = (judge: () => void, start: (to: Connection, done: IoDone) => void): void => {
      const sending: Sending = (connection) => start(connection, done);
      const done: IoDone = (error) => {
        client.open.delete(sending);
        if (client !== this.client) return;
        const mayBeKeptOut = map.exclusive !== undefined && !client.hasWritten;
        const isKeptOut = error === "EPERM" && mayBeKeptOut;
        if (error === null) judge();
        // Another attachment has taken the volume first. The client notices that, and ends.
        else if (mayBeKeptOut && this.failover.failure === VOLUME_TAKEN) client.hasFailed = true;
        else if (error !== "ENOSPC" && !isKeptOut)
          report(`V16 a ${request.kind} through attach fails: ${this.failover.failure ?? error}`);
      };
      client.open.add(sending);
      client.socket.push(sending);
    };
    if (request.kind === "write") {
      const sent = history.sent(client, request.sectors, request.value);
      const judge = (): void => {
        history.answered(sent, false);
        client.hasWritten = true;
      };
      send(judge, (connection, done) => {
        client.isWaiting = !connection.write(toDiskWrite(request, done, connection));
      });
    } else if (request.kind === "flush") {
      const covered = history.answeredBy(client);
      send(
        () => history.flushed(covered),
        (connection, done) => connection.flush(done),
      );
    } else {
      const bounds = history.boundsNow(client, sectorsOf(request.range));
      const data = new Uint8Array(request.range.count * BLOCK_BYTES).fill(0xee);
      send(
        () => history.read(bounds, data),
        (connection, done) => connection.read(request.range, data, 0, done),
      );
    }
  }

  private start(): FailoverGateway {
    const { cluster, roster, id } = this.options;
    const run = String(this.runCount).padStart(PROCESS_DIGITS, "0");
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
      open: new Set(),
      evidence: null,
      hasWritten: false,
      hasFailed: false,
    };
    const { rng, report } = this.options;
    this.join(client, nextChance(rng, 0.6), (why) => report(`V16 attach is refused: ${why}`));
    return client;
  }

  private join(client: Client, isDevice: boolean, refused: (why: string) => void): void {
    const resume = (): void => {
      client.isWaiting = false;
    };
    const own = { id: "", unreadBytes: () => 0, resume, confirm() {}, close() {} };
    const joined = (outcome: JoinOutcome): void => {
      if ("refused" in outcome) refused(outcome.refused);
      else client.connection = Object.assign(outcome.connection, { client: own });
    };
    const store: EvidenceStore = {
      replace(evidence) {
        client.evidence = structuredClone(evidence);
      },
      append(entry) {
        client.evidence &&= { ...client.evidence, entries: [...client.evidence.entries, entry] };
      },
    };
    this.cancelJoin = isDevice
      ? this.failover.joinDevice(new EvidenceRecorder(store, client.evidence), joined)
      : this.failover.join(joined);
  }

  /** The client's machine runs after each event of the world. */
  private step(): null {
    if (this.client?.hasFailed) this.restart();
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
