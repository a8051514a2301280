/**
 * The volumes of one simulated node, on a simulated host. Messages to the node itself do not cross
 * the network, as on a real node.
 */
import type { NodeId } from "../../base/ids.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { Bodies } from "../../volume/bodies.ts";
import type { VolumeHost, VolumeLimits } from "../../volume/host.ts";
import { VolumeNode } from "../../volume/node.ts";
import type { Request } from "../../wire/messages.ts";
import { type VolumeMessage, volumeMessages } from "../../wire/volume-messages.ts";
import { type Asked, SimHost, type SimHostOptions } from "../host/host.ts";

export type Body = Request | VolumeMessage;

const VOLUME_KINDS: ReadonlySet<string> = new Set(volumeMessages.kinds);
export const isVolumeMessage = (body: Body): body is VolumeMessage => VOLUME_KINDS.has(body.kind);

/** Timers whose work is a plain call, rather than the rest of a task. */
const PLAIN_TIMER = /^volume\.(tick|catalog|send|local)\./;
const MAPS_CHANGED = replicatedKeys.serviceLast("volume");

export type DaemonOptions = SimHostOptions<Body> & {
  readonly limits: VolumeLimits;
  readonly isTracing: () => boolean;
  /** Sees each volume message on arrival. Returns what is delivered, or null. */
  readonly screen: (from: NodeId, message: VolumeMessage) => VolumeMessage | null;
  /** Told of a request that will get no answer: volume messages are one-way. */
  readonly forget: (id: number) => void;
};

export class VolumeDaemon extends SimHost<VolumeMessage> implements VolumeHost {
  /** Null until the first step. */
  node: VolumeNode | null = null;
  readonly limits: VolumeLimits;
  readonly bodies = new Bodies(true);
  private readonly hooks: DaemonOptions;

  constructor(options: DaemonOptions) {
    super("volume", options);
    this.hooks = options;
    this.limits = options.limits;
  }

  get isTracing(): boolean {
    return this.hooks.isTracing();
  }

  /** Whether no task or callback waits: for a timer, a sync, Paxos or a peer. */
  get isAtRest(): boolean {
    return (this.node?.calls.count ?? 0) === 0 && this.isIdleBut(PLAIN_TIMER);
  }

  send(to: NodeId, body: VolumeMessage): void {
    if (to === this.self) this.bodies.holdAll(body);
    if (to === this.self) this.timer(0, "local", () => this.receive(to, body));
    else this.emit({ kind: "send", to, requestId: 0, body });
  }

  release(message: VolumeMessage): void {
    this.bodies.releaseAll(message);
  }

  isBacklogged(): boolean {
    return false;
  }

  mapCounter(): number {
    return this.snap.wroteAt("replicated", MAPS_CHANGED) ?? 0;
  }

  protected start(): void {
    this.node = new VolumeNode(this);
  }

  protected serve({ id, from, body }: Asked<Body>): boolean {
    if (!isVolumeMessage(body)) return false;
    this.hooks.forget(id);
    this.receive(from, body);
    return true;
  }

  protected override lost(peer: NodeId): void {
    this.node?.lost(peer);
  }

  private copyOf(bytes: Uint8Array): Uint8Array {
    const body = this.bodies.take(bytes.length);
    body.set(bytes);
    return body;
  }

  private receive(from: NodeId, sent: VolumeMessage): void {
    const message = this.hooks.screen(from, sent);
    // The bodies of a peer's write count as held, so they too are spoiled when they are released.
    if (message?.kind === "volume.write" && from !== this.self) {
      const runs = message.runs.map((run) => ({ ...run, body: this.copyOf(run.body) }));
      this.node?.receive(from, { ...message, runs });
    } else if (message !== null) this.node?.receive(from, message);
  }
}
