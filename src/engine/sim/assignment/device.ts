/**
 * A pod's block device, behind the real gateway of `volume attach`. It finds another node by itself, so it
 * outlives the loss of its volume, and its pod goes on reading.
 */
import type { Prng } from "../../base/prng.ts";
import type { Connection } from "../../volume/attach/connection.ts";
import { FailoverGateway } from "../../volume/attach/failover.ts";
import { Roster } from "../../volume/attach/roster.ts";
import { BufferPool } from "../../volume/buffer-pool.ts";
import type { IoDone } from "../../volume/disk.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { connectionIdOf } from "../volume/attached.ts";
import type { VolumeCluster } from "../volume/cluster.ts";
import { type Io, type IoOutcome, type IoRequest, toDiskWrite } from "../volume/connection.ts";
import { RemoteAddresses } from "../volume/remote-addresses.ts";
import { SimulatedLink } from "../volume/remote-link.ts";

export type DeviceOptions = {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
};

export class PodDevice {
  readonly open = new Set<Io>();
  private readonly cluster: VolumeCluster;
  private readonly failover: FailoverGateway;
  private readonly unsent: Io[] = [];
  private links: SimulatedLink[] = [];
  private connection: Connection | null = null;
  private tickedMs: number;

  constructor(identity: string, options: DeviceOptions) {
    const { cluster, rng } = options;
    const addresses = new RemoteAddresses(cluster, rng);
    this.cluster = cluster;
    this.tickedMs = cluster.world.nowMs;
    this.failover = new FailoverGateway({
      limits: cluster.limits,
      bufferPool: new BufferPool(true),
      roster: new Roster(cluster.nodeIds),
      dial: (address, generation, hooks) => {
        const [server, id] = [addresses.serverAt(address), connectionIdOf(identity, generation)];
        const link = new SimulatedLink(
          { ...options, losesCloses: true },
          { address, server, id },
          hooks,
        );
        this.links.push(link);
        return link;
      },
      notify: (_event, text) => cluster.world.trace.say(`attach ${identity}: ${text}`),
    });
    // A device that is read-only from its start is never mounted, so its requests stay unanswered.
    this.failover.join((outcome) => {
      if ("connection" in outcome && !outcome.isReadOnly) this.connection = outcome.connection;
    });
  }

  submit(request: IoRequest): Io {
    const io: Io = { request, outcome: null, onEnd: () => {} };
    this.open.add(io);
    this.unsent.push(io);
    return io;
  }

  /** Cuts the way to its node for a while. */
  cut(): void {
    const { world, limits } = this.cluster;
    for (const link of this.links) link.cutUntilMs ??= world.nowMs + limits.leaseMs;
  }

  /** Ends the process. A silent close reaches no node. */
  end(how: "closed" | "silent"): void {
    if (how === "silent") this.cut();
    for (const link of this.links) if (!link.isClosed) link.close(how === "closed");
  }

  /** The device's machine runs after each event of the world. */
  step(): void {
    const { world, limits } = this.cluster;
    for (const link of [...this.links]) link.deliver();
    this.links = this.links.filter(({ isClosed, cutUntilMs }) => !isClosed || cutUntilMs !== null);
    if (world.nowMs - this.tickedMs >= limits.tickMs) {
      this.failover.tick(world.nowMs - this.tickedMs);
      this.tickedMs = world.nowMs;
    }
    const { connection } = this;
    if (connection !== null) for (const io of this.unsent.splice(0)) this.send(connection, io);
  }

  private send(connection: Connection, io: Io): void {
    const { request } = io;
    const answer =
      (found: Partial<IoOutcome> = {}): IoDone =>
      (error) => {
        this.open.delete(io);
        io.outcome = error === null ? { ...found, error } : { error };
        io.onEnd();
      };
    if (request.kind === "write") connection.write(toDiskWrite(request, answer(), connection));
    else if (request.kind === "flush") connection.flush(answer());
    else {
      const data = new Uint8Array(request.range.count * BLOCK_BYTES);
      connection.read(request.range, data, 0, answer({ data }));
    }
  }
}
