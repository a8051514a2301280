/**
 * Hosts the volumes in a running node: gives the volume code the real clock, files, links and
 * Paxos, and opens the NBD port. It shares the event loop with Paxos, so all of its work comes in
 * bounded pieces.
 */

import type { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Metric } from "../../http/metrics.ts";
import { VolumeNode } from "../../volume/node.ts";
import type { Request } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Disk } from "../disk/disk.ts";
import type { Entrance } from "../http/server.ts";
import type { Channel } from "../link/channel.ts";
import { openStream } from "../link/link.ts";
import type { StreamHooks } from "../link/listener.ts";
import { addressesOf } from "../link/member-links.ts";
import { endpointText } from "../os/endpoint.ts";
import { bindable } from "../os/own-name.ts";
import type { Replica } from "../replica/replica.ts";
import { type Dial, Exports } from "./exports.ts";
import { NodeVolumeHost } from "./host.ts";
import { VolumeLinks } from "./links.ts";
import { volumeMetrics } from "./metrics.ts";
import { NbdServer } from "./nbd-server.ts";

export type VolumesOptions = {
  readonly config: NodeConfig;
  readonly disk: Disk;
  readonly replica: Replica;
  readonly mark: (name: string, text?: string) => void;
  readonly halt: (error: EngineError) => void;
};

const REVIEW_MS = 100;
const NAMES_MS = 1_000;
/** A disk that finishes no sync must not keep the node from stopping. */
const STOP_MS = 8_000;

export class Volumes {
  readonly node: VolumeNode;
  private readonly options: VolumesOptions;
  private readonly host: NodeVolumeHost;
  private readonly links: VolumeLinks;
  private readonly exports: Exports;
  private readonly reviewer: Timer;
  private readonly nameChecker: Timer;
  private readonly halted = Promise.withResolvers<void>();
  private server: NbdServer | null = null;

  constructor(options: VolumesOptions) {
    const { config, disk, replica, mark } = options;
    const addressOf = addressesOf(config);
    const dial: Dial = (to, first, hooks) =>
      this.host.members().includes(to) ? openStream(addressOf(to), first, hooks) : null;
    const halt = (error: EngineError): void => {
      this.end();
      this.halted.resolve();
      options.halt(error);
    };
    this.options = options;
    this.links = new VolumeLinks(config.self.name, {
      dial: (to, hooks) => openStream(addressOf(to), { kind: "volume.link" }, hooks),
      receive: (from, message) => this.host.isOver || this.node.receive(from, message),
      lost: (peer) => this.node.lost(peer),
      takesBeats: (peer) => this.node.releases.of(peer) === "current",
    });
    this.host = new NodeVolumeHost(
      { config, request: replica.request, mark, halt },
      this.links,
      disk,
    );
    this.node = new VolumeNode(this.host);
    this.exports = new Exports(this.node, dial, (from) => this.addressOf(from));
    this.reviewer = setInterval(() => this.exports.review(), REVIEW_MS).unref();
    this.nameChecker = setInterval(() => this.host.files.checkNames(), NAMES_MS).unref();
  }

  /** `nbd://host:port`, `nbds://` with TLS, or null without `listen.nbd`. */
  get uri(): string | null {
    const { listen, tls, self } = this.options.config;
    if (listen.nbd === null || this.server === null) return null;
    // A certificate is never for a wildcard address.
    const isWildcard = listen.nbd.host === "0.0.0.0" || listen.nbd.host === "::";
    const host = isWildcard && tls !== null ? self.peer.host : listen.nbd.host;
    return `${tls === null ? "nbd" : "nbds"}://${endpointText({ host, port: this.server.port })}`;
  }

  /** Throws CANNOT_LISTEN. */
  listen(entrance: Entrance): void {
    const { listen, nbdAllowPlain } = this.options.config;
    if (listen.nbd !== null)
      this.server = new NbdServer(bindable(listen.nbd), this.exports, entrance, nbdAllowPlain);
  }

  /** Takes a peer's connection if its first request makes it a volume link or a relay. */
  accept(from: NodeId, body: Request, channel: Channel): StreamHooks | null {
    if (body.kind === "volume.link") return this.links.accept(from, channel);
    return body.kind === "volume.relay" ? this.exports.accept(from, body, channel) : null;
  }

  cutLinks(members: readonly NodeId[]): void {
    this.links.cut(members);
  }

  metrics(): Metric[] {
    return volumeMetrics(this.node, this.server?.connectionCount ?? 0);
  }

  /** Gives each volume that this node owns to another clean mirror, if it has one. */
  async handOver(): Promise<void> {
    const { node } = this;
    for (const id of [...node.owners.keys()]) node.handOver(id);
    const untilMs = performance.now() + STOP_MS;
    while (node.isHandingOver && performance.now() < untilMs) await Bun.sleep(REVIEW_MS / 10);
  }

  async close(): Promise<void> {
    const { promise, resolve } = this.halted;
    const deadline = setTimeout(resolve, STOP_MS);
    if (!this.host.isOver) {
      this.node.stop(resolve);
      this.server?.shutDown();
      this.exports.shutDown();
    }
    await promise;
    this.server?.close();
    clearTimeout(deadline);
    this.end();
  }

  private addressOf(id: NodeId): string {
    return this.options.config.members.find(({ name }) => name === id)?.peer.host ?? id;
  }

  private end(): void {
    this.host.close();
    clearInterval(this.reviewer);
    clearInterval(this.nameChecker);
    this.links.close();
  }
}
