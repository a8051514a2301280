/**
 * Looks after volumes that were never used. They have no owner to add or replace a mirror or to spread
 * them over the zones, and no data, so any node can do that by changing the map alone.
 */
import type { Task, TaskScope } from "../host/task.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { applyMapEdit } from "./edits.ts";
import type { VolumeHost } from "./host.ts";
import { newMirror, wasActivated } from "./map.ts";
import { requestSwap } from "./owner/swap.ts";
import {
  nodesOf,
  nodesToGrowOn,
  type PresenceByNode,
  pickZoneMove,
  rankForOwner,
  spareNodesFor,
  whyCannotServe,
} from "./placement.ts";
import { isUp, type PeerPresence } from "./presence.ts";

export type UnusedVolumesDeps = {
  readonly host: VolumeHost;
  readonly presence: PeerPresence;
  maps(): VolumeMap[];
  learn(id: number, map: VolumeMap | null): void;
  announce(): void;
};

/** The time between two checks of the never used volumes, in lease periods. */
const LOOK_FACTOR = 5;
/** While a client waits for a new volume, a mirror that is down is moved after this many lease periods. */
const URGENT_FACTOR = 2;

export class UnusedVolumes {
  private readonly node: UnusedVolumesDeps;
  private readonly tasks: TaskScope;
  /** The time since which each node has been down at every check. */
  private readonly downMs = new Map<string, number>();
  /** The volumes that a client or an operator has asked for since the last look. */
  private wanted = new Set<number>();
  private lookedMs: number;
  private isPolling = false;

  constructor(node: UnusedVolumesDeps, tasks: TaskScope) {
    this.node = node;
    this.tasks = tasks;
    this.lookedMs = node.host.monotonicMs();
  }

  want(id: number): void {
    this.wanted.add(id);
  }

  /** Checks the unused volumes if that is due. It is called about twice a second. */
  check(): void {
    const { host } = this.node;
    const isDue = host.monotonicMs() - this.lookedMs >= LOOK_FACTOR * host.limits.leaseMs;
    if (this.isPolling || (!isDue && this.wanted.size === 0)) return;
    const { wanted } = this;
    this.wanted = new Set();
    this.lookedMs = host.monotonicMs();
    const members = host.members();
    const hasSpare = ({ mirrors }: VolumeMap): boolean =>
      members.some((member) => !mirrors.some(({ node }) => node === member));
    const ids = this.node
      .maps()
      .flatMap((map) => (!wasActivated(map) && hasSpare(map) ? map.id : []));
    if (ids.length === 0) {
      this.downMs.clear();
      return;
    }
    this.isPolling = true;
    this.tasks.run(this.poll(ids, wanted), () => {
      this.isPolling = false;
    });
  }

  private *poll(ids: readonly number[], wanted: ReadonlySet<number>): Task {
    const { node } = this;
    const { host } = node;
    const presences = yield* node.presence.survey();
    for (const [member, presence] of presences)
      if (isUp(presence)) this.downMs.delete(member);
      else if (!this.downMs.has(member)) this.downMs.set(member, host.monotonicMs());
    const first = [...presences].find(([, each]) => each === "up")?.[0];
    const isInCharge = first === host.self && host.lane.number === 0;
    for (const id of ids) {
      const map = node.maps().find((each) => each.id === id);
      if (map === undefined || wasActivated(map) || !(isInCharge || wanted.has(id))) continue;
      const next = this.moved(map, presences, wanted.has(id)) ?? this.grown(map, presences);
      if (next === null) continue;
      const answer = yield* requestSwap(host, next);
      if (answer.kind !== "volume.map" || answer.map?.id !== id) continue;
      const nodes = answer.map.mirrors.map((row) => row.node).join(", ");
      host.mark("volume.mirror-moved", {
        volume: map.name,
        detail: `was never used; its mirrors are now on ${nodes}`,
      });
      node.learn(id, answer.map);
      node.announce();
    }
  }

  /** The map with the mirrors that it lacks, or null if it gets none now. */
  private grown(map: VolumeMap, presences: PresenceByNode): VolumeMap | null {
    const spares = nodesToGrowOn(map, this.node.host, { maps: this.node.maps(), presences });
    const next = spares.reduce((each, node) => applyMapEdit(each, { kind: "grow", node }), map);
    return next === map ? null : { ...next, version: map.version + 1 };
  }

  /** The map after moving the mirrors that are due, or null if none is due or no node is spare. */
  private moved(map: VolumeMap, presences: PresenceByNode, isWanted: boolean): VolumeMap | null {
    const { host } = this.node;
    const { replaceMs, leaseMs } = host.limits;
    const isUrgent = isWanted && whyCannotServe(map, presences) !== null;
    const limitMs = isUrgent ? Math.min(replaceMs, URGENT_FACTOR * leaseMs) : replaceMs;
    const isDue = (node: string): boolean =>
      !presences.has(node) ||
      (limitMs > 0 &&
        host.monotonicMs() - (this.downMs.get(node) ?? host.monotonicMs()) >= limitMs);
    const maps = this.node.maps();
    const layout = host.layout();
    const due = nodesOf(map).filter(isDue);
    const spares = spareNodesFor(map, due, { maps, presences, places: layout.places });
    const maySpread = due.length === 0 && !isWanted && host.limits.spreadBytesPerSecond > 0;
    const move = maySpread ? pickZoneMove(map, spares, layout) : null;
    const mirrors = map.mirrors.map((row) => {
      if (row.node === move?.from) return newMirror(map, move.to, "");
      const spare = due.includes(row.node) ? spares.shift() : undefined;
      return spare === undefined ? row : newMirror(map, spare, "");
    });
    if (mirrors.every((row, at) => row === map.mirrors[at])) return null;
    const nodes = mirrors.map((row) => row.node);
    const owner = nodes.includes(map.owner) ? map.owner : rankForOwner(nodes, maps, presences)[0];
    return { ...map, version: map.version + 1, mirrors, owner: owner ?? map.owner };
  }
}
