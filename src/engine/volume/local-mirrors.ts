/**
 * The mirrors of one lane on this node's disk. One is made when an owner first attaches it, and its files are
 * removed only on evidence: the volume's tombstone, or an owner that is whole without it.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { Scope, Task } from "../host/task.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { type Calls, failed } from "./calls.ts";
import type { VolumeHost } from "./host.ts";
import { VOLUME_NAME, wasActivated } from "./map.ts";
import { MirrorBudget } from "./mirror/budget.ts";
import { Mirror, type MirrorMessage } from "./mirror/mirror.ts";
import { readState } from "./mirror/state-file.ts";
import type { Releases } from "./releases.ts";
import type { VolumeStatus } from "./status.ts";

export type MirrorsNode = {
  readonly host: VolumeHost;
  readonly calls: Calls;
  readonly releases: Releases;
  readonly isStopping: boolean;
  mapOf(volume: number): VolumeMap | undefined;
  refresh(): void;
  startLaneOf(name: string): void;
};

export class LocalMirrors {
  /** Whether every member has been seen to run this release. */
  mayUpgrade = false;
  readonly budget: MirrorBudget;
  private readonly node: MirrorsNode;
  private readonly tasks: Scope;
  /** By volume name, which is the name of the folder. */
  private readonly mirrors = new Map<string, Mirror>();
  /** Those that no map lists, while their owner is being asked. */
  private readonly doubted = new Set<Mirror>();
  /** The folders that are removed as soon as their last writes have ended. */
  private readonly leaving = new Set<string>();

  constructor(node: MirrorsNode, tasks: Scope) {
    this.node = node;
    this.tasks = tasks;
    this.budget = new MirrorBudget(node.host);
    for (const name of node.host.files.list("").filter((each) => VOLUME_NAME.test(each)))
      if (node.host.lane.has(name)) this.openFolder(name);
      else node.startLaneOf(name);
  }

  get count(): number {
    return this.mirrors.size;
  }

  all(): Mirror[] {
    return [...this.mirrors.values()];
  }

  named(name: string): Mirror | undefined {
    return this.mirrors.get(name);
  }

  receive(from: NodeId, message: MirrorMessage): void {
    const { host, isStopping } = this.node;
    const { volume } = message;
    const mirror =
      this.find(volume) ?? (message.kind === "volume.attach" ? this.create(message) : null);
    if (mirror !== null) {
      mirror.receive(from, message);
      return;
    }
    const isAttach = message.kind === "volume.attach";
    const reason = isStopping
      ? "its node is stopping"
      : isAttach
        ? `volumes/${message.name} on ${host.self} holds another volume of the same name; move it away`
        : `${host.self} has no copy of the volume`;
    if ("call" in message) host.send(from, failed(message.call, reason));
    else if (message.kind !== "volume.release") {
      const link = isAttach ? message.attempt : message.link;
      host.send(from, { kind: "volume.refused", volume, link, promised: 0, reason });
    }
  }

  tick(nowMs: number): void {
    for (const mirror of this.mirrors.values()) {
      if (this.mayUpgrade) mirror.open?.upkeep.upgrade();
      mirror.tick(nowMs);
    }
  }

  removeDeleted(deleted: readonly number[]): void {
    for (const mirror of this.all())
      if (deleted.includes(mirror.volume.id)) this.remove(mirror, "the volume was deleted");
  }

  /** Shows each mirror its volume's map, and looks for those that it no longer lists. */
  check(): void {
    const { host } = this.node;
    this.checkFormat();
    for (const mirror of this.mirrors.values()) {
      const map = this.node.mapOf(mirror.volume.id);
      if (map === undefined || !wasActivated(map) || this.doubted.has(mirror)) continue;
      mirror.open?.upkeep.dead.learn(map);
      if (map.mirrors.some(({ node }) => node === host.self)) continue;
      this.doubted.add(mirror);
      this.tasks.run(this.removeIfSpare(mirror, map), () => this.doubted.delete(mirror));
    }
  }

  /** Takes no more transactions, and ends when all earlier ones are durable. */
  *drain(): Task {
    const mirrors = this.all();
    this.mirrors.clear();
    yield* this.tasks.all(mirrors.map((mirror) => mirror.drain()));
  }

  /** Format 2 is written once every member can read it. A mirror in that format shows that they could. */
  private checkFormat(): void {
    if (this.mayUpgrade || this.mirrors.size === 0) return;
    const { host, releases } = this.node;
    const isCurrent = (node: NodeId): boolean =>
      releases.of(node, () => this.checkFormat()) === "current";
    this.mayUpgrade =
      this.all().some(({ open }) => open?.store.table.hasSlots === true) ||
      host.members().filter(isCurrent).length === host.members().length;
  }

  /** The map alone is no evidence: this node's copy may be old, or restored from a backup. */
  private *removeIfSpare(mirror: Mirror, { id, owner }: VolumeMap): Task {
    const { host, calls } = this.node;
    const { attachment } = mirror;
    const json = JSON.stringify({ kind: "status", countsDirty: false });
    const call = { kind: "volume.command", volume: id, json } as const;
    const reply = yield* calls.reply(owner as NodeId, call, host.limits.leaseMs);
    if (reply.kind !== "volume.result") return;
    const { value } = JSON.parse(reply.json) as { value?: VolumeStatus }; // made by a member
    if (value?.state !== "ok" || value.mirrors.some(({ node }) => node === host.self)) return;
    if (this.mirrors.get(mirror.volume.name) === mirror && mirror.attachment === attachment)
      this.remove(mirror, "its mirrors are on other nodes now");
  }

  private remove(mirror: Mirror, why: string): void {
    const { host } = this.node;
    const { name } = mirror.volume;
    this.mirrors.delete(name);
    this.leaving.add(name);
    mirror.close().onDone(() => {
      this.leaving.delete(name);
      host.files.removeFolder(name);
      host.mark("volume.removed", `${name}: ${why}; removed its mirror`);
    });
  }

  private find(id: number): Mirror | undefined {
    const named = this.mirrors.get(this.node.mapOf(id)?.name ?? "");
    return named?.volume.id === id
      ? named
      : this.mirrors.values().find(({ volume }) => volume.id === id);
  }

  private create({
    volume: id,
    name,
    sizeBytes,
  }: {
    volume: number;
    name: string;
    sizeBytes: number;
  }): Mirror | null {
    const { node } = this;
    node.refresh(); // a folder of that name may belong to a volume that was deleted
    if (
      this.mirrors.has(name) ||
      this.leaving.has(name) ||
      !VOLUME_NAME.test(name) ||
      node.isStopping
    )
      return null;
    const mirror = new Mirror(node.host, this.budget, node.releases, { id, name, sizeBytes });
    this.mirrors.set(name, mirror);
    this.checkFormat();
    return mirror;
  }

  private openFolder(name: string): void {
    const { host } = this.node;
    try {
      const state = readState(host.files, name);
      if (state === null) return;
      const identity = { id: state.volume, name, sizeBytes: state.sizeBytes };
      this.mirrors.set(name, new Mirror(host, this.budget, this.node.releases, identity));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      host.mark("volume.mirror-failed", `${name}: ${error.message}`); // the other services still start
    }
  }
}
