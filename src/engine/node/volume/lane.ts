/**
 * Hosts the volumes of a worker thread: gives the volume code the real clock, files and links, and
 * serves the NBD clients and the admin requests that the main thread hands it (`volumes.ts`).
 */

import { answerVolumeCall, type VolumeCall } from "../../admin/volumes.ts";
import type { OwedWork } from "../../base/backlog.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { ListedWait } from "../../base/waits.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { Pipe } from "../../host/pipe.ts";
import type { Task } from "../../host/task.ts";
import type { Metric } from "../../http/metrics.ts";
import { handOverVolumes } from "../../operations/drain.ts";
import { volumeBacklog } from "../../volume/backlog.ts";
import type { MemberLayout } from "../../volume/host.ts";
import { LaneContext } from "../../volume/lanes.ts";
import type { TokenVerdict } from "../../volume/nbd/handshake.ts";
import { VolumeNode } from "../../volume/node.ts";
import { listVolumeWaits } from "../../volume/waits.ts";
import type { LinkUse } from "../../wire/link-messages.ts";
import type { VolumeMessage } from "../../wire/volume-messages.ts";
import type { LaneHostOptions } from "../host/host.ts";
import type { LaneConfig } from "../lane/protocol.ts";
import type { Channel } from "../link/channel.ts";
import { openStream } from "../link/link.ts";
import type { StreamHooks } from "../link/listener.ts";
import { addressLookup } from "../link/member-links.ts";
import { deleteOrphanSnapshots } from "./backup-snapshots.ts";
import { NbdExports } from "./exports.ts";
import { NodeVolumeHost } from "./host.ts";
import { VolumeLinks } from "./links.ts";
import { volumeMetrics } from "./metrics.ts";
import { type NbdClient, type NbdHandoff, NbdServer } from "./nbd-server.ts";

export type VolumeLaneCalls = {
  /** Opens the worker's volumes. It must be the first call. */
  open(mapCounter: number, lane: number, tallies: Float64Array): void;
  setMapCounter(counter: number): void;
  setLayout(layout: MemberLayout): void;
  /** Serves an NBD client until it disconnects or must move to another worker. */
  serveNbd(client: NbdClient): Promise<NbdHandoff | null>;
  takePassed(from: NodeId, message: VolumeMessage): void;
  /** Reports that another worker lost its link to a peer, which may have restarted. */
  lost(peer: NodeId): void;
  answer(call: VolumeCall): object;
  metrics(): Metric[];
  waits(): ListedWait[];
  backlog(): OwedWork[];
  deleteLeftSnapshots(only: string | null): Task;
  /** Gives each volume that this node owns to another clean mirror, if it has one. */
  handOver(): Task;
  /** Stops the worker's volumes. Its links stay open, since other workers may still need them. */
  stop(): Promise<void>;
  end(): void;
};

export type VolumeMainCalls = {
  /** Whether the backup that took a snapshot has ended. */
  isLeft(hold: string, taker: string): boolean;
  judgeToken(
    client: string,
    token: string,
    volume: string | null,
    isOpening: boolean,
  ): Promise<TokenVerdict>;
  pass: NodeVolumeHost["pass"];
  /** The main thread forwards `lost` to all the other workers. */
  lost: VolumeLaneCalls["lost"];
};

type Options = LaneHostOptions & { readonly config: LaneConfig };

const NAMES_MS = 1_000;
/** The timeout for stopping volumes, so that a stalled disk cannot block the node's shutdown. */
const STOP_MS = 8_000;

/** The volume service of a worker thread. The main thread opens it once the worker has started. */
export class VolumeLane {
  private opened: OpenVolumes | null = null;

  constructor(main: Pipe<VolumeMainCalls>, options: Options) {
    const open = (): OpenVolumes => {
      if (this.opened !== null) return this.opened;
      throw new EngineError("NOT_READY", "the node's volume service is not open");
    };
    main.serve<VolumeLaneCalls>({
      open: (counter, lane, tallies) => {
        this.opened = new OpenVolumes(options, main, counter, new LaneContext(lane, tallies));
      },
      setMapCounter: (counter) => {
        open().host.counter = counter;
      },
      setLayout: (layout) => {
        open().host.memberLayout = layout;
      },
      serveNbd: (client) => open().server.serve(client),
      takePassed: (from, message) =>
        void (open().host.isOver || open().node.takePassed(from, message)),
      lost: (peer) => void (open().host.isOver || open().node.lost(peer)),
      answer: (call) => answerVolumeCall(open().node, call),
      waits: () => listVolumeWaits(open().node),
      backlog: () => volumeBacklog(open().node),
      metrics: () => volumeMetrics(open().node),
      deleteLeftSnapshots: (only) =>
        deleteOrphanSnapshots(open().node, function* (hold, taker) {
          return (only ?? hold) === hold && (yield* main.call("isLeft", hold, taker));
        }),
      handOver: () => handOverVolumes(open().node, REAL_CLOCK),
      stop: () => open().stop(),
      end: () => this.end(),
    });
  }

  /** Takes the link of a peer's lane. Returns null until the volumes are open. */
  accept(from: NodeId, lane: number, channel: Channel): StreamHooks | null {
    return this.opened?.links.accept(from, channel, lane) ?? null;
  }

  takeSettings(settings: LaneConfig["volumes"]): void {
    if (this.opened !== null) Object.assign(this.opened.host.limits, settings);
  }

  cutLinks(members: readonly NodeId[]): void {
    this.opened?.links.cut(members);
  }

  end(): void {
    this.opened?.server.close();
    this.opened?.end();
  }
}

class OpenVolumes {
  readonly node: VolumeNode;
  readonly host: NodeVolumeHost;
  readonly links: VolumeLinks;
  readonly server: NbdServer;
  private readonly nameChecker: Timer;
  private readonly halted = Promise.withResolvers<void>();

  constructor(options: Options, main: Pipe<VolumeMainCalls>, counter: number, lane: LaneContext) {
    const { config } = options;
    const addressOf = addressLookup(config);
    const halt = (error: EngineError): void => {
      this.end();
      this.halted.resolve();
      options.halt(error);
    };
    const use: LinkUse = { purpose: "volumes", lane: lane.number };
    this.links = new VolumeLinks(config.self.name, {
      dial: (to, hooks) => openStream({ ...addressOf(to), use }, hooks),
      receive: (from, message) => this.host.isOver || this.node.receive(from, message),
      lost: (peer) => {
        if (lane.count > 1) main.notify("lost", peer);
        this.node.lost(peer);
      },
    });
    const pass: NodeVolumeHost["pass"] = (...words) => main.notify("pass", ...words);
    const parts = { counter, lane, pass };
    this.host = new NodeVolumeHost({ ...options, halt }, this.links, parts);
    this.node = new VolumeNode(this.host);
    const machineOf = (id: NodeId): string =>
      config.members.find(({ name }) => name === id)?.peer.host ?? id;
    const exports = new NbdExports(this.node, machineOf);
    this.server = new NbdServer(exports, config.nbdAllowPlain, function* (...words) {
      return yield* main.call("judgeToken", ...words);
    });
    this.nameChecker = setInterval(() => this.host.disks.checkNames(), NAMES_MS).unref();
  }

  async stop(): Promise<void> {
    const { promise, resolve } = this.halted;
    const deadline = setTimeout(resolve, STOP_MS);
    if (!this.host.isOver) {
      this.node.stop(resolve);
      this.server.shutDown();
    }
    await promise;
    this.server.close();
    clearTimeout(deadline);
  }

  end(): void {
    this.host.close();
    clearInterval(this.nameChecker);
    this.links.close();
  }
}
