/**
 * The volumes of one lane (worker thread) of a node (docs/design/volumes.md): its mirrors, the volumes
 * that it owns, the gateways of its clients, and its watch on the others. Routes messages, and runs the
 * one timer that all of them share. It knows the maps of the other lanes' volumes too.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { type Task, TaskScope } from "../host/task.ts";
import type { AnswerOf } from "../wire/messages.ts";
import type { VolumeMap, VolumeMessage, VolumeMessageOf } from "../wire/volume-messages.ts";
import { VolumeGateway } from "./attach/gateway.ts";
import { VolumeCalls, volumeFailed } from "./calls.ts";
import { Catalog } from "./catalog.ts";
import { type OwnerCommand, runCommand } from "./commands.ts";
import type { Disk } from "./disk.ts";
import { handOver } from "./handover.ts";
import type { VolumeHost } from "./host.ts";
import { laneOfName, routesViaFirstLane, SHARED_COUNTER } from "./lanes.ts";
import { answerSnapshotRead } from "./layers/commands.ts";
import { probeTimesFor } from "./link-timing.ts";
import { LocalMirrors } from "./local-mirrors.ts";
import { cleanNodes, wasActivated } from "./map.ts";
import type { Mirror, MirrorMessage } from "./mirror/mirror.ts";
import { ClientRecords } from "./names.ts";
import type { GatewayMessage } from "./owner/clients/gateways.ts";
import { Owner } from "./owner/owner.ts";
import { PeerPresence } from "./presence.ts";
import { NO_STAMP, type Stamp } from "./stamp.ts";
import { stopVolumes } from "./stopping.ts";
import { UnusedVolumes } from "./unused.ts";
import { OwnerWatch } from "./watch.ts";

/** How often an idle node looks whether its store has a new volume. */
const CHECK_MS = 500;

export class VolumeNode {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  readonly presence: PeerPresence;
  readonly windows = { bytes: 0 };
  /** Each volume's map and the monitor of its owner's liveness, by volume ID. */
  readonly watches = new Map<number, OwnerWatch>();
  readonly owners = new Map<number, Owner>();
  readonly gateways = new Map<number, VolumeGateway>();
  readonly kept = { bytes: 0 };
  readonly mirrors: LocalMirrors;
  readonly attachments: ClientRecords;
  isStopping = false;
  /** A callback that runs after each read of the maps. */
  onMaps: (maps: readonly VolumeMap[]) => void = () => {};
  private readonly unused: UnusedVolumes;
  /** The volumes that are being handed over at an operator's request. */
  private readonly leaving = new Set<number>();
  private readonly catalog: Catalog;
  private readonly tasks = new TaskScope();
  /** The store version of the newest list of maps. */
  private listedVersion = 0;
  private tickedMs: number;
  private isTickPlanned = false;
  /** The indexes of the other worker threads that this thread has started. */
  private readonly started = new Set<number>();
  private readonly nameOf = (volume: number): string | undefined => this.mapOf(volume)?.name;

  constructor(host: VolumeHost) {
    this.host = host;
    this.calls = new VolumeCalls(host);
    this.presence = new PeerPresence(host, this.calls);
    this.mirrors = new LocalMirrors(this, this.tasks);
    this.attachments = new ClientRecords(host, this.tasks);
    this.unused = new UnusedVolumes(this, this.tasks);
    this.catalog = new Catalog(host, {
      stored: () => this.mirrors.stored(),
      take: (answer) => this.takeMaps(answer),
    });
    this.tickedMs = host.monotonicMs();
    this.idle();
    this.planTick();
  }

  /** The maps of all volumes, oldest first. */
  maps(): VolumeMap[] {
    return [...this.watches.values()].map(({ map }) => map).sort((a, b) => a.created - b.created);
  }

  /** Whether `maps` was last read from a quorum. */
  get isCurrent(): boolean {
    return this.catalog.isCurrent;
  }

  localMirror(name: string): Mirror | undefined {
    return this.mirrors.named(name);
  }

  mapOf(volume: number): VolumeMap | undefined {
    return this.watches.get(volume)?.map;
  }

  /** Returns the volume's gateway, creating it if needed. It closes by itself once it is idle. */
  gatewayOf(map: VolumeMap): VolumeGateway {
    const gateway = this.gateways.getOrInsertComputed(map.id, () => new VolumeGateway(this, map));
    this.wake(this.mapOf(map.id) ?? map);
    return gateway;
  }

  /** Starts the worker thread that handles the named volume, unless it is running already. */
  startLaneOf(name: string): void {
    const { lane, self } = this.host;
    const number = laneOfName(name, lane.count);
    if (number === lane.number || lane.number !== 0 || this.started.has(number)) return;
    this.started.add(number);
    this.host.pass(number, self, { kind: "volume.changed" });
  }

  localDisk(volume: number, stream: number, client: number): Disk | null {
    return this.owners.get(volume)?.gateways.localDisk(stream, client) ?? null;
  }

  localNewest(volume: number): Stamp {
    const state = this.owners.get(volume)?.state;
    return state === undefined ? NO_STAMP : { epoch: state.epoch, seq: state.window.newest };
  }

  notify(to: NodeId, message: VolumeMessage): void {
    if (to === this.host.self) this.receive(to, message);
    else this.host.send(to, message);
  }

  refresh(done?: () => void): void {
    this.catalog.refresh(done);
  }

  /** Tells the other nodes to read the maps again, sooner than their stores would. */
  announce(): void {
    for (const node of this.host.members())
      if (node !== this.host.self) this.host.send(node, { kind: "volume.changed" });
  }

  /** Makes sure that a volume that was never used gets an owner. */
  wake(map: VolumeMap): void {
    this.planTick();
    if (!wasActivated(map)) this.unused.want(map.id);
    if (map.epoch > 0) return;
    for (const { node } of map.mirrors)
      this.host.send(node as NodeId, { kind: "volume.wake", volume: map.id });
  }

  learn(id: number, map: VolumeMap | null): void {
    const watch = this.watches.get(id);
    const formerOwner = watch?.map.owner;
    if (map === null) {
      watch?.close();
      this.watches.delete(id);
      this.attachments.forget(id);
      this.gateways.get(id)?.abandon();
    } else if (watch === undefined) this.watches.set(id, new OwnerWatch(this, map));
    else watch.update(map);
    if (map !== null && map.epoch > 0 && this.hasPartIn(map)) this.startLaneOf(map.name);
    const owner = this.owners.get(id)?.state;
    if (owner !== undefined && map !== null && map.epoch > owner.epoch)
      this.host.mark("volume.deposed", {
        volume: map.name,
        detail: `${map.owner} owns epoch ${map.epoch}`,
      });
    // Until a volume's first use, other nodes may change its map too.
    const isOutdated = (newest: VolumeMap): boolean =>
      owner !== undefined &&
      (newest.epoch > owner.epoch || (!wasActivated(newest) && newest.version > owner.map.version));
    if (map === null || isOutdated(map)) this.closeOwner(id);
    // An owner that is cut off never answers, so a command would wait out its whole timeout.
    if (formerOwner !== undefined && formerOwner !== watch?.map.owner)
      this.calls.abandon(formerOwner as NodeId, "the volume has a new owner", id);
    this.planTick();
  }

  claimed(
    id: number,
    map: VolumeMap | null,
    { isWon, isForced }: { isWon: boolean; isForced: boolean },
  ): void {
    this.learn(id, map);
    if (!isWon || map === null || this.isStopping || this.watches.get(id)?.map.epoch !== map.epoch)
      return;
    this.owners.set(id, new Owner(this, map, isForced));
    this.announce();
  }

  /** Closes this node's owner of a volume. A nonzero `above` forces a recovery, with an epoch higher than that. */
  restart(id: number, above: number): void {
    const watch = this.watches.get(id);
    this.closeOwner(id);
    if (watch === undefined || above === 0) return;
    watch.forcedAbove = above;
    watch.wake();
    this.planTick();
  }

  get isHandingOver(): boolean {
    return this.leaving.size > 0;
  }

  handOver(id: number, drainMs?: number): void {
    const owner = this.owners.get(id);
    if (owner === undefined || this.leaving.has(id)) return;
    this.leaving.add(id);
    this.tasks.run(handOver(this, [owner], drainMs), () => this.leaving.delete(id));
  }

  resign(id: number): void {
    this.watches.get(id)?.resign();
    this.closeOwner(id);
  }

  /** Cancels a `volume recover` that has not succeeded, so that it cannot take effect later. */
  cancelRecovery(id: number): void {
    const watch = this.watches.get(id);
    if (watch !== undefined) watch.forcedAbove = null;
    if (this.owners.get(id)?.state.isForced === true) this.closeOwner(id);
  }

  /** Handles a message, or forwards it to the worker thread that has its volume. */
  receive(from: NodeId, message: VolumeMessage): void {
    const { host } = this;
    const lane = host.lane.destinationOf(message, this.nameOf);
    if (lane !== host.lane.number) {
      host.pass(lane, from, message);
      host.release(message);
      return;
    }
    if (message.kind === "volume.changed" && host.lane.count > 1) host.pass(null, from, message);
    this.take(from, message);
  }

  /** Handles a message that another worker thread has forwarded. */
  takePassed(from: NodeId, message: VolumeMessage): void {
    if (this.host.lane.number === 0 && routesViaFirstLane(message)) this.receive(from, message);
    else this.take(from, message);
  }

  private take(from: NodeId, message: VolumeMessage): void {
    if (this.tasks.isStopped) return;
    switch (message.kind) {
      case "volume.ack":
      case "volume.attached":
      case "volume.refused":
        this.owners.get(message.volume)?.receive(from, message);
        return;
      case "volume.client-answer":
      case "volume.client-joined":
      case "volume.client-check":
      case "volume.client-detached":
      case "volume.client-pong":
      case "volume.opened":
        this.toGateway(from, message);
        return;
      case "volume.closed":
        if (message.isByOwner) this.toGateway(from, message);
        else this.toOwner(from, message);
        return;
      case "volume.client-write":
      case "volume.client-read":
      case "volume.client-flush":
      case "volume.client-extents":
      case "volume.client-join":
      case "volume.client-leave":
      case "volume.client-checked":
      case "volume.client-ping":
      case "volume.open":
        this.toOwner(from, message);
        return;
      case "volume.reclaim":
        this.gateways.get(message.volume)?.uplink.reclaim(from, message.epoch);
        this.host.send(from, { kind: "volume.done", call: message.call });
        return;
      case "volume.handover":
        this.onHandover(from, message);
        return;
      case "volume.poll": {
        // An owner in the middle of its takeover counts as alive: the polling node would do no better.
        const owner = this.owners.get(message.volume)?.state;
        const hearsOwner =
          owner === undefined
            ? this.watches.get(message.volume)?.hearsOwner()
            : owner.phase === "attaching" || owner.hasLease();
        if (hearsOwner === undefined) this.refresh();
        this.host.send(from, {
          kind: "volume.polled",
          call: message.call,
          hearsOwner: hearsOwner ?? true,
        });
        return;
      }
      case "volume.wake":
        if (this.watches.has(message.volume)) this.onWake(message.volume);
        else this.refresh(() => this.watches.has(message.volume) && this.receive(from, message));
        return;
      case "volume.changed":
        this.refresh();
        return;
      case "volume.command":
        this.onCommand(from, message);
        return;
      case "volume.probe":
        this.tasks.run(this.answerProbe(from, message));
        return;
      case "volume.snapshot-read":
        answerSnapshotRead(this.host, this.owners.get(message.volume), from, message);
        return;
      case "volume.beats":
        return; // the link layer unpacks batched heartbeats
      default:
        "volume" in message ? this.toMirror(from, message) : this.calls.end(message.call, message);
        return;
    }
  }

  /** Handles a link to a peer that broke or could not be opened. */
  lost(peer: NodeId): void {
    for (const owner of [...this.owners.values()]) owner.lost(peer);
    for (const watch of this.watches.values()) watch.lost(peer);
    for (const { uplink } of this.gateways.values()) uplink.lost(peer);
    this.calls.abandon(peer, `the connection to ${peer} broke`);
  }

  /** Stops the volumes through `stopVolumes`. The caller closes the clients' connections meanwhile. */
  stop(done: () => void): void {
    this.isStopping = true;
    for (const watch of this.watches.values()) watch.close();
    this.tasks.run(stopVolumes(this), () => {
      this.catalog.close();
      this.tasks.stop();
      done();
    });
  }

  takeMaps({ maps, deleted, readVersion }: AnswerOf<"volume.maps">): void {
    if (readVersion < this.listedVersion) return;
    this.listedVersion = readVersion;
    for (const [id, { map }] of [...this.watches])
      if (map.created <= readVersion && !maps.some((each) => each.id === id)) this.learn(id, null);
    for (const map of maps) this.learn(map.id, map);
    this.tasks.run(this.mirrors.removeDeleted(deleted));
    this.onMaps(maps);
  }

  private hasPartIn({ owner, mirrors }: VolumeMap): boolean {
    return owner === this.host.self || mirrors.some(({ node }) => node === this.host.self);
  }

  /** Publishes this thread's shared counters. Otherwise the other threads would not see them fall. */
  private publishTallies(): void {
    const { lane } = this.host;
    if (lane.count === 1) return;
    const isResyncing = this.owners
      .values()
      .some(({ state }) => state.peers.some(({ resync }) => resync !== null));
    lane.total(SHARED_COUNTER.windowBytes, this.windows.bytes);
    lane.total(SHARED_COUNTER.keptBytes, this.kept.bytes);
    lane.total(SHARED_COUNTER.resyncing, Number(isResyncing));
    this.mirrors.showTallies();
  }

  private toGateway(
    from: NodeId,
    message: Parameters<VolumeGateway["uplink"]["receive"]>[1],
  ): void {
    const { volume, stream } = message;
    const gateway = this.gateways.get(volume);
    if (gateway !== undefined) gateway.uplink.receive(from, message);
    else if (message.kind === "volume.opened")
      this.notify(from, { kind: "volume.closed", volume, stream, isByOwner: false });
  }

  private toOwner(from: NodeId, message: GatewayMessage): void {
    const { volume } = message;
    const owner = this.owners.get(volume);
    if (owner !== undefined) owner.gateways.receive(from, message);
    else if ("number" in message)
      this.notify(from, { kind: "volume.closed", volume, stream: message.stream, isByOwner: true });
  }

  private toMirror(from: NodeId, message: MirrorMessage): void {
    const watch = this.watches.get(message.volume);
    if (message.kind === "volume.attach" && message.epoch > (watch?.map.epoch ?? 0)) this.refresh();
    if (
      "hasQuorum" in message &&
      message.hasQuorum &&
      watch !== undefined &&
      message.epoch >= watch.map.epoch
    )
      watch.hear(from);
    if (message.kind === "volume.release") watch?.lost(from);
    this.mirrors.receive(from, message);
    if (message.kind === "volume.attach") this.planTick();
  }

  private onHandover(from: NodeId, { call, volume }: VolumeMessageOf<"volume.handover">): void {
    this.refresh(() => {
      const watch = this.watches.get(volume);
      const isSuccessor =
        !this.isStopping && watch !== undefined && cleanNodes(watch.map).includes(this.host.self);
      if (isSuccessor) watch.inherit(from);
      this.host.send(
        from,
        isSuccessor
          ? { kind: "volume.done", call }
          : volumeFailed(call, "it cannot own the volume"),
      );
    });
  }

  private onWake(id: number): void {
    const watch = this.watches.get(id);
    watch?.wake();
    if (!this.owners.has(id) && !this.isStopping) watch?.tick();
    this.planTick();
  }

  private *answerProbe(from: NodeId, { call, passTo }: VolumeMessageOf<"volume.probe">): Task {
    const times = yield* probeTimesFor(this, passTo);
    this.host.send(from, {
      kind: "volume.probed",
      call,
      isStopping: this.isStopping,
      freeBytes: Math.floor(this.host.disks.space().freeBytes),
      ...times,
    });
  }

  private onCommand(from: NodeId, { call, volume, json }: VolumeMessageOf<"volume.command">): void {
    const owner = this.owners.get(volume);
    if (owner === undefined) {
      this.host.send(from, volumeFailed(call, `${this.host.self} does not own the volume now`));
      return;
    }
    const reply = (result: object): void =>
      this.host.send(from, { kind: "volume.result", call, json: JSON.stringify(result) });
    function* attempt(running: Owner): Task<object> {
      try {
        return { value: yield* runCommand(running, JSON.parse(json) as OwnerCommand) }; // trusted: a member sent it
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        return { code: error.code, message: error.message };
      }
    }
    owner.state.tasks.run(attempt(owner), reply);
  }

  private closeOwner(id: number): void {
    this.owners.get(id)?.close();
    this.owners.delete(id);
  }

  private idle(): void {
    if (this.tasks.isStopped) return;
    this.host.bufferPool.trim();
    this.publishTallies();
    this.catalog.check();
    this.unused.check();
    this.mirrors.check();
    this.calls.expire(this.host.monotonicMs());
    this.host.timer(CHECK_MS, "catalog", () => this.idle());
  }

  /** Schedules the next tick, which runs only while some volume is in use. */
  planTick(): void {
    if (this.isTickPlanned || this.tasks.isStopped) return;
    const isUsed = this.mirrors.count > 0 || this.gateways.size > 0;
    if (!isUsed && !this.watches.values().some(({ isActive }) => isActive)) return;
    this.isTickPlanned = true;
    this.tickedMs = this.host.monotonicMs();
    this.host.timer(this.host.limits.tickMs, "tick", () => this.tick());
  }

  private tick(): void {
    const nowMs = this.host.monotonicMs();
    // Time in which this node was stalled must not count towards the other nodes' timeouts.
    const elapsedMs = Math.min(nowMs - this.tickedMs, 2 * this.host.limits.tickMs);
    this.isTickPlanned = false;
    if (this.tasks.isStopped) return;
    this.planTick();
    this.calls.expire(nowMs);
    this.publishTallies();
    this.mirrors.tick(nowMs);
    for (const owner of [...this.owners.values()]) owner.tick(nowMs, elapsedMs);
    for (const [id, gateway] of this.gateways) {
      if (gateway.isIdle) {
        this.gateways.delete(id);
        gateway.uplink.end();
      } else gateway.tick(nowMs, elapsedMs);
    }
    for (const [id, watch] of this.watches)
      if (!this.owners.has(id) && !this.isStopping) watch.tick();
  }
}
