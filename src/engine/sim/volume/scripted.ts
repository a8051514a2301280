/**
 * The state of a volume scenario: its cluster, its volumes and their clients. A verb prints the
 * `volume.*` trace events that it causes. A request that is answered after its verb has returned
 * appears as a trace event of a later verb.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { overdueText } from "../../health/volumes.ts";
import type { Task } from "../../host/task.ts";
import { assignmentText } from "../../volume/assignment/rules.ts";
import type { VolumeDraft } from "../../volume/map.ts";
import type { VolumeNode } from "../../volume/node.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import { type MirrorStatus, ownerStatus } from "../../volume/status.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import type { FilesCopy } from "../host/files.ts";
import { noting, taskWaits, unstartedNote } from "../waiting/follow.ts";
import { reportError } from "../world/error-line.ts";
import { withFoldedTrace } from "../world/fold.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { withMark } from "../world/trace.ts";
import { AttachedClient, clientIdFor } from "./attached.ts";
import { checkOwners } from "./checkers.ts";
import { ClientHistory } from "./client-history.ts";
import { VolumeCluster, type VolumeClusterOptions } from "./cluster.ts";
import { blocksOf, type IoOutcome, type IoRequest } from "./connection.ts";

export type VolumeSim = {
  readonly world: VolumeCluster["world"];
  readonly scenario: ScriptedVolumes;
};

export type ScenarioVolume = {
  /** The volume's map as it was created, but with its current size. */
  readonly map: VolumeMap;
  readonly history: ClientHistory;
  /** The attached clients, by name. */
  readonly clients: Map<string, AttachedClient>;
};

/** Who sends a request. Without `via`, a new connection goes to the owner's node. */
export type IoRequester = {
  readonly client: string;
  readonly via: NodeId | null;
  readonly label: string;
  readonly isStarted?: boolean;
  /** How many such requests are sent at once. The answer is that of the first to fail, or else of the last. */
  readonly count?: number;
};

/** A verb waits this long for an answer, which is less than any timeout of the protocol. */
const ANSWER_MS = 100;
/** How long a command waits for a volume to settle: longer than a takeover, or a scenario's resync. */
export const SETTLE_MS = 10_000;
const VOLUME_MARK = /\[volume\.[\w-]+\]$/;

const hostOf = (client: string): string => `host-${client}`;

export class ScriptedVolumes {
  readonly cluster: VolumeCluster;
  private readonly known = new Map<string, ScenarioVolume>();
  /** The IDs of deleted volumes, which a node that is cut off may still list. */
  private readonly deleted = new Set<number>();
  /** The copy of each node's mirror files that `mirror NODE save` made. */
  readonly saved = new Map<NodeId, FilesCopy>();

  constructor(options: VolumeClusterOptions, { isBooted } = { isBooted: true }) {
    const cluster = new VolumeCluster(options);
    this.cluster = cluster;
    cluster.world.addCheck(() =>
      [...this.known.values()].reduce<string | null>(
        (wrong, { map }) => wrong ?? checkOwners(cluster, map.id),
        null,
      ),
    );
    if (isBooted) cluster.boot();
  }

  /**
   * All volumes, including those that only the nodes know. Reads of those are not checked: their writes
   * are unknown.
   */
  get volumes(): ReadonlyMap<string, ScenarioVolume> {
    for (const map of this.catalog()) {
      const { name, id, sizeBytes } = map;
      const volume = this.known.get(name);
      if (volume === undefined)
        this.known.set(name, { map, history: new ClientHistory(() => {}), clients: new Map() });
      else if (volume.map.id === id && volume.map.sizeBytes < sizeBytes)
        this.known.set(name, { ...volume, map: { ...volume.map, sizeBytes } });
    }
    return this.known;
  }

  /** Forgets a volume that has been deleted. */
  forget({ name, id }: VolumeMap): void {
    this.deleted.add(id);
    if (this.known.get(name)?.map.id === id) this.known.delete(name);
  }

  /** The maps that the running nodes have, newest first for each volume. */
  private catalog(): VolumeMap[] {
    const { cluster } = this;
    const maps = cluster.nodeIds.flatMap((id) => cluster.nodeOf(id)?.maps() ?? []);
    return maps
      .filter(({ id }) => !this.deleted.has(id))
      .sort((a, b) => a.created - b.created || b.version - a.version);
  }

  /**
   * Runs an operator's task on some node, and returns what `after` makes of its result. If it is
   * only started, no time passes, and a later verb prints the answer.
   */
  operate<T>(
    isStarted: boolean,
    label: string,
    task: (node: VolumeNode) => Task<T>,
    after: (result: T) => readonly string[] = () => [`${label}: ok`],
  ): string[] {
    const { cluster } = this;
    const id = cluster.awakeNode();
    if (!isStarted) return this.shown(() => after(cluster.finish(id, 2 * SETTLE_MS, task)));
    const process = cluster.world.running(id, DAEMON);
    const note = unstartedNote();
    const ends = cluster.begin(id, (node) => noting(task(node), note));
    cluster.world.trace.listRequest({
      text: label,
      node: id,
      isOpen: () => ends.length === 0 && process?.end === null,
      waits: () => taskWaits(cluster.world, id, note),
    });
    cluster.world.trace.awaitAnswer(() => {
      const [end] = ends;
      if (end === undefined)
        return process?.end === null
          ? null
          : cluster.world.trace.report("UNAVAILABLE", `${label}: ${id} is gone`);
      return `${label}: ${end instanceof EngineError ? reportError(cluster.world, end.code, end.message) : "ok"}`;
    });
    return [`${label} at ${id}: waiting`];
  }

  /** Creates a volume and waits for its first owner. */
  create(draft: VolumeDraft): ScenarioVolume {
    const { cluster } = this;
    const { world } = cluster;
    const map = cluster.create(draft);
    const history = new ClientHistory((invariant) =>
      world.violations.push({ invariant, at: world.eventCount }),
    );
    const volume = { map, history, clients: new Map() };
    this.known.set(map.name, volume);
    runFor(world, SETTLE_MS, () => cluster.activeOwner(map.id) !== undefined);
    return volume;
  }

  /** Finds a volume by name, or else the oldest. Throws NOT_FOUND. */
  volume(name: string | null): ScenarioVolume {
    const names = [...this.volumes.keys()];
    const found = this.volumes.get(name ?? names[0] ?? "");
    if (found !== undefined) return found;
    throw new EngineError(
      "NOT_FOUND",
      names.length === 0
        ? "there is no volume yet; `volume create v` makes one"
        : `no volume ${name}: there are ${names.join(", ")}`,
    );
  }

  /** The volume's active owner. Throws VOLUME_SUSPENDED if it has none. */
  ownerOf({ map }: ScenarioVolume): Owner {
    const owner = this.cluster.activeOwner(map.id);
    if (owner !== undefined) return owner;
    throw new EngineError(
      "VOLUME_SUSPENDED",
      `${map.name} has no owner now; \`run until=SERVING\` waits for one`,
    );
  }

  /** Runs `act`, and puts the volume events and crashes that it caused before its output. */
  shown(act: () => readonly string[]): string[] {
    return withFoldedTrace(this.cluster.world.trace, (line) => VOLUME_MARK.test(line), act);
  }

  /** Sends a request on the client's connection, or on a new one if that has ended. */
  ask(
    volume: ScenarioVolume,
    { client, via, label, isStarted = false, count = 1 }: IoRequester,
    request: IoRequest,
    describe: (outcome: IoOutcome) => string,
  ): string[] {
    const { cluster } = this;
    const { world } = cluster;
    const before = volume.clients.get(client);
    // A client learns of a new size only when it connects again.
    const stays =
      before?.isAlive === true &&
      before.sizeBytes === volume.map.sizeBytes &&
      (via === null || via === before.node);
    const connection = stays ? before : this.connect(volume, client, via);
    if (!stays) before?.giveUp("closed");
    const reconnected =
      before === undefined || stays ? [] : [`client ${client}: reconnects to ${connection.node}`];
    const [startMs, command] = [world.nowMs, world.trace.causes.current];
    const ios = Array.from({ length: count }, () => connection.submit(request));
    const outcomeNow = (): IoOutcome | null =>
      ios.some(({ outcome }) => outcome === null)
        ? null
        : ((ios.find(({ outcome }) => outcome?.error) ?? ios.at(-1))?.outcome ?? null);
    world.trace.listRequest({
      text: label,
      node: connection.node,
      blocks:
        request.kind === "write"
          ? { volume: volume.map.id, host: hostOf(client), ...blocksOf(request.sectors) }
          : undefined,
      isOpen: () => connection.isAlive && outcomeNow() === null,
      waits: () => connection.waitsOf(request),
    });
    const text = (outcome: IoOutcome): string => {
      const { error } = outcome;
      const failure = error === "closed" ? "the connection was closed" : error;
      const took = world.nowMs > startMs ? `, after ${world.nowMs - startMs} ms` : "";
      const code = failure === null ? null : "FAILED";
      return `${world.trace.report(code, `${label}: ${failure ?? describe(outcome)}`)}${took}`;
    };
    const lines = this.shown(() => {
      if (!isStarted) runFor(world, ANSWER_MS, () => outcomeNow() !== null);
      const outcome = outcomeNow();
      if (outcome !== null) return [text(outcome)];
      // A connection that has died brings no answer later either.
      return [
        world.trace.report(connection.isAlive ? null : "UNAVAILABLE", `${label}: no answer yet`),
      ];
    });
    if (outcomeNow() === null) world.trace.onStarted?.(ios, null);
    for (const io of ios)
      io.onEnd = () => {
        const outcome = outcomeNow();
        if (outcome === null) return;
        world.trace.mark("volume.answered");
        world.trace.say(withMark(`client ${client}: ${text(outcome)}`, "volume.answered"));
        world.trace.causes.answers.set(world.trace.causes.last, command);
        world.trace.onStarted?.(ios, text(outcome));
      };
    return [...reconnected, ...lines];
  }

  /** Whether a started request or a living connection waits for an answer. */
  get isWaiting(): boolean {
    if (this.cluster.world.trace.started.length > 0) return true;
    const clients = [...this.known.values()].flatMap((volume) => [...volume.clients.values()]);
    return clients.some(({ isAlive, open }) => isAlive && open.size > 0);
  }

  statusLines(): string[] {
    const { world, nodeIds } = this.cluster;
    const stateOf = (id: NodeId): string =>
      !this.cluster.isUp(id) ? "down" : world.node(id).paused ? "paused" : "up";
    const nodes = Map.groupBy(nodeIds, stateOf);
    return [
      [...nodes].map(([state, ids]) => `${ids.join(" ")} ${state}`).join(", "),
      ...[...this.volumes.values()].flatMap((volume) => this.volumeLines(volume)),
    ];
  }

  /** The volume's status as its newest owner sees it. */
  volumeLines(volume: ScenarioVolume): string[] {
    const { map } = volume;
    const [newest] = this.cluster.ownersOf(map.id);
    if (newest === undefined && this.isUnused(volume))
      return [`${map.name}: unused, mirrors on ${map.mirrors.map(({ node }) => node).join(" ")}`];
    if (newest === undefined) return [`${map.name}: no owner`];
    const status = ownerStatus(newest.state);
    const { name, state, epoch, owner, writeQuorum, answer, reason, window, mirrors } = status;
    const { snapshotSchedule, overdueSnapshot } = status;
    const overdue = overdueSnapshot === null ? "" : `, ${overdueText(overdueSnapshot)}`;
    const mirrorLine = (mirror: MirrorStatus): string =>
      `  ${mirror.node}: ${mirror.state}, prefix ${mirror.prefix}${mirror.reason === null ? "" : ` (${mirror.reason})`}`;
    return [
      `${name}: ${state}, epoch ${epoch}, owner ${owner}, write quorum ${writeQuorum}, answer ${answer}, ${window.count} in the window`,
      ...(reason === null ? [] : [`  ${reason}`]),
      ...(newest.state.map.claim === undefined ? [] : [`  ${assignmentText(newest.state.map)}`]),
      ...(snapshotSchedule === null ? [] : [`  snapshot schedule ${snapshotSchedule}${overdue}`]),
      ...mirrors.map(mirrorLine),
    ];
  }

  /** The volume's map according to its newest owner, or else to the nodes. */
  mapOf({ map }: ScenarioVolume): VolumeMap {
    const owned = this.cluster.ownersOf(map.id)[0]?.state.map;
    return owned ?? this.catalog().find(({ id }) => id === map.id) ?? map;
  }

  /** Whether the volume has never had an owner, which it gets only with its first client. */
  private isUnused({ map }: ScenarioVolume): boolean {
    return (
      this.cluster.ownersOf(map.id).length === 0 &&
      this.catalog().find(({ id }) => id === map.id)?.epoch === 0
    );
  }

  private connect(volume: ScenarioVolume, id: string, via: NodeId | null): AttachedClient {
    const { cluster } = this;
    const { map, history } = volume;
    const node =
      via ?? (this.isUnused(volume) ? cluster.awakeNode() : this.ownerOf(volume).state.host.self);
    if (!cluster.isUp(node)) throw new EngineError("UNAVAILABLE", `${node} is down`);
    const keepsAnswered = (): boolean => this.mapOf(volume).answer === "durable";
    const client = new AttachedClient({
      id: clientIdFor(this.mapOf(volume), id),
      host: hostOf(id),
      cluster,
      history,
      map,
      node,
      keepsAnswered,
    });
    volume.clients.set(id, client);
    return client;
  }
}
