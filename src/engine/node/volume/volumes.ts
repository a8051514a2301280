/**
 * Hosts the volumes in a running node: gives the volume code the real clock, files, links and
 * Paxos, and opens the NBD port. It shares the event loop with Paxos, so all of its work comes in
 * bounded pieces.
 */

import { readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import type { Metric } from "../../gateway/admin.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { VOLUME_LIMITS, type VolumeHost } from "../../volume/host.ts";
import { VolumeNode } from "../../volume/node.ts";
import { type Request, refused } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Disk } from "../disk/disk.ts";
import type { Entrance } from "../http/server.ts";
import type { Channel } from "../link/channel.ts";
import { openStream } from "../link/link.ts";
import type { StreamHooks } from "../link/listener.ts";
import { identityOf } from "../link/member-links.ts";
import { endpointText } from "../os/endpoint.ts";
import { bindable } from "../os/own-name.ts";
import type { Replica } from "../replica/replica.ts";
import { type Dial, Exports } from "./exports.ts";
import { VolumeFiles } from "./files.ts";
import { VolumeLinks } from "./links.ts";
import { volumeMetrics } from "./metrics.ts";
import { NbdServer } from "./nbd-server.ts";

export type VolumesOptions = {
  readonly config: NodeConfig;
  readonly disk: Disk;
  readonly replica: Replica;
  readonly mark: (name: string, text: string) => void;
  readonly halt: (error: EngineError) => void;
};

const REVIEW_MS = 100;
/** A disk that finishes no sync must not keep the node from stopping. */
const STOP_MS = 8_000;

export class Volumes {
  readonly node: VolumeNode;
  private readonly options: VolumesOptions;
  private readonly files: VolumeFiles;
  private readonly links: VolumeLinks;
  private readonly exports: Exports;
  private readonly reviewer: Timer;
  private readonly halted = Promise.withResolvers<void>();
  private server: NbdServer | null = null;
  private isOver = false;

  constructor(options: VolumesOptions) {
    const { config } = options;
    const identity = identityOf(config);
    const dial: Dial = (to, first, hooks) => {
      const member = config.members.find(({ name }) => name === to);
      return member === undefined
        ? null
        : openStream({ to, ...member.peer, identity, peerKey: member.key }, first, hooks);
    };
    this.options = options;
    this.files = new VolumeFiles(config.dir, (error) => {
      this.end(); // nothing is acked after a failed sync
      this.halted.resolve();
      options.halt(error);
    });
    this.links = new VolumeLinks(config.self.name, {
      dial: (to, hooks) => dial(to, { kind: "volume.link" }, hooks),
      receive: (from, message) => this.isOver || this.node.receive(from, message),
      lost: (peer) => this.node.lost(peer),
      takesBeats: (peer) => this.node.releases.of(peer) === "current",
    });
    this.node = new VolumeNode(this.host());
    this.exports = new Exports(this.node, dial, (from) => this.addressOf(from));
    this.reviewer = setInterval(() => this.exports.review(), REVIEW_MS).unref();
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

  async close(): Promise<void> {
    const { promise, resolve } = this.halted;
    const deadline = setTimeout(resolve, STOP_MS);
    if (!this.isOver) {
      this.node.stop(resolve);
      this.server?.shutDown();
      this.exports.shutDown();
    }
    await promise;
    this.server?.close();
    clearTimeout(deadline);
    this.end();
    this.files.close();
  }

  private addressOf(id: NodeId): string {
    return this.options.config.members.find(({ name }) => name === id)?.peer.host ?? id;
  }

  private end(): void {
    this.isOver = true;
    clearInterval(this.reviewer);
    this.links.close();
  }

  private host(): VolumeHost {
    const { config, replica } = this.options;
    return {
      self: config.self.name,
      limits: { ...VOLUME_LIMITS, ...config.volumes },
      files: this.files,
      isTracing: false,
      members: () => config.members.map(({ name }) => name),
      nowMs: () => performance.now(),
      random: () => 1 + Math.floor(Math.random() * 2 ** 48),
      after: (ms, _name, work) => {
        const run = (): unknown => this.isOver || work();
        if (ms === 0) setImmediate(run);
        else setTimeout(run, ms).unref();
      },
      send: (to, message) => this.links.send(to, message),
      isBacklogged: (to) => this.links.isBacklogged(to),
      ask: (request, timeoutMs, done) => {
        void replica
          .request(CLIENT, request, timeoutMs)
          .catch((error: unknown) =>
            error instanceof EngineError
              ? refused(error.code, error.message)
              : Promise.reject(error),
          )
          .then((answer) => this.isOver || done(answer));
      },
      mapCounter: () => this.mapCounter(),
      mark: this.options.mark,
    };
  }

  private mapCounter(): number {
    try {
      using snap = this.options.disk.snapshot();
      const row = snap.get("replicated", replicatedKeys.serviceLast("volume"));
      return row === undefined ? 0 : (readU64be(row) ?? 0);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return 0; // the replica and the store's own checks report damage
    }
  }
}
