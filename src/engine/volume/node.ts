/**
 * All volumes of one node (docs/design/volumes.md): its mirrors, the volumes that it owns, and its
 * watch on the others. Routes messages, and runs the one timer that all of them share.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { AnswerOf } from "../wire/messages.ts";
import type { Message, VolumeMap, VolumeMessage } from "../wire/volume-messages.ts";
import { Calls, failed } from "./calls.ts";
import { Catalog } from "./catalog.ts";
import { type OwnerCommand, runCommand } from "./commands.ts";
import type { VolumeHost } from "./host.ts";
import { VOLUME_NAME } from "./map.ts";
import { MirrorBudget } from "./mirror/budget.ts";
import { Mirror, type MirrorMessage } from "./mirror/mirror.ts";
import { readState } from "./mirror/state-file.ts";
import { Owner } from "./owner/owner.ts";
import { PROBED_VOLUME, probeReply, Releases } from "./releases.ts";
import { sleep, type Task, Tasks, until } from "./task.ts";
import { Watch } from "./watch.ts";

/** How often an idle node looks whether its store has a new volume. */
const CHECK_MS = 500;
/** A node that stops waits this long for its last flush, and for the last writes of other owners. */
const DRAIN_MS = 3_000;
const QUIET_MS = 100;

export class VolumeNode {
  readonly host: VolumeHost;
  readonly calls: Calls;
  readonly releases: Releases;
  readonly windows = { bytes: 0 };
  /** By volume id. */
  readonly watches = new Map<number, Watch>();
  readonly owners = new Map<number, Owner>();
  isStopping = false;
  /** By volume name, which is the name of the folder. */
  private readonly mirrors = new Map<string, Mirror>();
  private readonly budget: MirrorBudget;
  private readonly catalog: Catalog;
  private readonly tasks = new Tasks();
  /** The store version of the newest list of maps. */
  private listedVersion = 0;
  private tickedMs: number;
  private isTickPlanned = false;

  constructor(host: VolumeHost) {
    this.host = host;
    this.calls = new Calls(host);
    this.budget = new MirrorBudget(host);
    this.releases = new Releases(host, this.calls);
    this.catalog = new Catalog(host, {
      stored: () => [...this.mirrors.values()].map(({ volume }) => volume.id),
      take: (answer) => this.takeMaps(answer),
    });
    this.tickedMs = host.nowMs();
    for (const name of host.files.list("").filter((each) => VOLUME_NAME.test(each)))
      this.openFolder(name);
    this.idle();
    this.planTick();
  }

  /** Oldest first. */
  maps(): VolumeMap[] {
    return [...this.watches.values()].map(({ map }) => map).sort((a, b) => a.created - b.created);
  }

  /** Whether `maps` was last read from a quorum. */
  get isCurrent(): boolean {
    return this.catalog.isCurrent;
  }

  localMirror(name: string): Mirror | undefined {
    return this.mirrors.get(name);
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
    if (map.epoch > 0) return;
    for (const { node } of map.mirrors)
      this.host.send(node as NodeId, { kind: "volume.wake", volume: map.id });
  }

  learn(id: number, map: VolumeMap | null): void {
    const watch = this.watches.get(id);
    if (map === null) {
      watch?.close();
      this.watches.delete(id);
    } else if (watch === undefined) this.watches.set(id, new Watch(this, map));
    else watch.update(map);
    const epoch = this.owners.get(id)?.state.epoch;
    if (epoch !== undefined && (map === null || map.epoch > epoch)) {
      if (map !== null)
        this.host.mark(
          "volume.deposed",
          `${map.name}: ${map.owner} owns epoch ${map.epoch}; closing the connections`,
        );
      this.closeOwner(id);
    }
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

  /** Ends this node's epoch. With `above`, the next one is forced and has a higher number than that. */
  restart(id: number, above: number): void {
    const watch = this.watches.get(id);
    this.closeOwner(id);
    if (watch === undefined || above === 0) return;
    watch.forcedAbove = above;
    watch.wake();
    this.planTick();
  }

  /** Takes back a `volume recover` that did not get anywhere, so that it cannot happen later. */
  cancelRecovery(id: number): void {
    const watch = this.watches.get(id);
    if (watch !== undefined) watch.forcedAbove = null;
    if (this.owners.get(id)?.state.isForced === true) this.closeOwner(id);
  }

  receive(from: NodeId, message: VolumeMessage): void {
    if (this.tasks.isStopped) return;
    switch (message.kind) {
      case "volume.ack":
      case "volume.attached":
      case "volume.refused":
        this.owners.get(message.volume)?.receive(from, message);
        return;
      case "volume.poll": {
        // An owner that is still looking for its source would fare no worse than the one who asks.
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
        if (this.watches.has(message.volume)) {
          this.onWake(message.volume);
          return;
        }
        this.refresh(() => this.onWake(message.volume));
        return;
      case "volume.changed":
        this.refresh();
        return;
      case "volume.command":
        if (message.volume === PROBED_VOLUME)
          this.host.send(from, probeReply(message, this.isStopping));
        else this.onCommand(from, message);
        return;
      default:
        "volume" in message ? this.toMirror(from, message) : this.calls.receive(message);
        return;
    }
  }

  /** The link to this node broke, or could not be opened. */
  lost(peer: NodeId): void {
    this.releases.lost(peer);
    for (const owner of [...this.owners.values()]) owner.lost(peer);
    for (const watch of this.watches.values()) watch.lost(peer);
    this.calls.abandon(peer, `the connection to ${peer} broke`);
  }

  /** Closes the connections, flushes what was answered, and syncs the mirrors. */
  stop(done: () => void): void {
    this.isStopping = true;
    this.catalog.close();
    for (const watch of this.watches.values()) watch.close();
    this.tasks.run(this.stopping(), () => {
      this.tasks.stop();
      done();
    });
  }

  private *stopping(): Task {
    const { host } = this;
    const untilMs = host.nowMs() + DRAIN_MS;
    const flushing = new Set(
      [...this.owners.values()].filter(({ state }) => state.window.newest > state.flushed),
    );
    for (const owner of this.owners.values()) {
      owner.state.isStopping = true;
      owner.disconnect();
    }
    for (const owner of [...flushing]) owner.flush(() => flushing.delete(owner));
    // When the whole cluster stops, the other mirrors may be gone: this node's own must suffice.
    const isDraining = (owner: Owner): boolean =>
      (flushing.has(owner) && owner.state.isServing()) ||
      owner.state.peers.some(
        (peer) => peer.isStreaming && peer.applied < owner.state.window.newest,
      );
    while ([...this.owners.values()].some(isDraining) && host.nowMs() < untilMs)
      yield* sleep(host, 5, "stop");
    for (const id of [...this.owners.keys()]) this.closeOwner(id);
    const mirrors = [...this.mirrors.values()];
    const quietUntilMs = host.nowMs() + 4 * QUIET_MS;
    const isWritten = ({ attachment, writtenMs }: Mirror): boolean =>
      attachment !== null && host.nowMs() - writtenMs < QUIET_MS;
    while (mirrors.some(isWritten) && host.nowMs() < quietUntilMs) yield* sleep(host, 5, "stop");
    this.mirrors.clear();
    yield* this.tasks.all(mirrors.map((mirror) => until((done) => mirror.drain(done))));
  }

  private openFolder(name: string): void {
    try {
      const state = readState(this.host.files, name);
      if (state !== null)
        this.mirrors.set(
          name,
          new Mirror(this.host, this.budget, {
            id: state.volume,
            name,
            sizeBytes: state.sizeBytes,
          }),
        );
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.host.mark("volume.mirror-failed", `${name}: ${error.message}`); // the other services still start
    }
  }

  private takeMaps({ maps, deleted, readVersion }: AnswerOf<"volume.maps">): void {
    if (readVersion < this.listedVersion) return;
    this.listedVersion = readVersion;
    for (const [id, { map }] of [...this.watches])
      if (map.created <= readVersion && !maps.some((each) => each.id === id)) this.learn(id, null);
    for (const map of maps) this.learn(map.id, map);
    for (const [name, mirror] of [...this.mirrors]) {
      if (!deleted.includes(mirror.volume.id)) continue;
      mirror.close();
      this.mirrors.delete(name);
      this.host.files.removeFolder(name);
      this.host.mark("volume.removed", `${name}: the volume was deleted; removed its mirror`);
    }
  }

  private toMirror(from: NodeId, message: MirrorMessage): void {
    const watch = this.watches.get(message.volume);
    if (message.kind === "volume.attach") this.prepareMirror(from, message);
    if (
      "hasQuorum" in message &&
      message.hasQuorum &&
      watch !== undefined &&
      message.epoch >= watch.map.epoch
    )
      watch.hear(from);
    if (message.kind === "volume.release") watch?.lost(from);
    const named = this.mirrors.get(watch?.map.name ?? "");
    for (const mirror of named?.volume.id === message.volume ? [named] : this.mirrors.values())
      if (mirror.volume.id === message.volume) {
        mirror.receive(from, message);
        return;
      }
    const reason = `${this.host.self} has no copy of the volume`;
    if ("call" in message) this.host.send(from, failed(message.call, reason));
    else if (message.kind !== "volume.attach" && message.kind !== "volume.release")
      this.host.send(from, {
        kind: "volume.refused",
        volume: message.volume,
        link: message.link,
        promised: 0,
        reason,
      });
  }

  private prepareMirror(
    from: NodeId,
    { volume: id, name, sizeBytes, epoch, attempt }: Message<"volume.attach">,
  ): void {
    const found = this.mirrors.get(name);
    if (found?.volume.id !== id || epoch > (this.watches.get(id)?.map.epoch ?? 0)) this.refresh();
    if (found === undefined && VOLUME_NAME.test(name) && !this.isStopping) {
      this.mirrors.set(name, new Mirror(this.host, this.budget, { id, name, sizeBytes }));
      this.planTick();
    } else if (found !== undefined && found.volume.id !== id) {
      const reason = `volumes/${name} on ${this.host.self} holds another volume of the same name; move it away`;
      this.host.send(from, {
        kind: "volume.refused",
        volume: id,
        link: attempt,
        promised: 0,
        reason,
      });
    }
  }

  private onWake(id: number): void {
    const watch = this.watches.get(id);
    watch?.wake();
    if (!this.owners.has(id)) watch?.tick();
    this.planTick();
  }

  private onCommand(from: NodeId, { call, volume, json }: Message<"volume.command">): void {
    const owner = this.owners.get(volume);
    if (owner === undefined) {
      this.host.send(from, failed(call, `${this.host.self} does not own the volume now`));
      return;
    }
    const reply = (result: object): void =>
      this.host.send(from, { kind: "volume.result", call, json: JSON.stringify(result) });
    function* attempt(running: Owner): Task<object> {
      try {
        return { value: yield* runCommand(running, JSON.parse(json) as OwnerCommand) }; // made by a member
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        return { code: error.code, message: error.message };
      }
    }
    owner.state.tasks.run(attempt(owner), reply);
  }

  private closeOwner(id: number): void {
    const owner = this.owners.get(id);
    this.owners.delete(id);
    owner?.close();
  }

  private idle(): void {
    if (this.tasks.isStopped) return;
    this.catalog.check();
    this.calls.tick(this.host.nowMs());
    this.host.after(CHECK_MS, "catalog", () => this.idle());
  }

  /** The tick runs only while some volume is in use. */
  private planTick(): void {
    if (this.isTickPlanned || this.tasks.isStopped) return;
    if (this.mirrors.size === 0 && ![...this.watches.values()].some(({ isActive }) => isActive))
      return;
    this.isTickPlanned = true;
    this.tickedMs = this.host.nowMs();
    this.host.after(this.host.limits.tickMs, "tick", () => this.tick());
  }

  private tick(): void {
    const nowMs = this.host.nowMs();
    // Time in which this node stood still says nothing about the others.
    const elapsedMs = Math.min(nowMs - this.tickedMs, 2 * this.host.limits.tickMs);
    this.isTickPlanned = false;
    if (this.tasks.isStopped) return;
    this.planTick();
    this.calls.tick(nowMs);
    for (const mirror of this.mirrors.values()) mirror.tick(nowMs);
    for (const owner of [...this.owners.values()]) owner.tick(nowMs, elapsedMs);
    for (const [id, watch] of this.watches)
      if (!this.owners.has(id) && !this.isStopping) watch.tick();
  }
}
