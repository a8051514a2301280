/**
 * A simulated cluster with volumes, for scenarios and seed runs of the area `volume`. Each node
 * runs one daemon (`daemon.ts`) and has block files (`files.ts`) beside its Paxos store.
 */
import { assembleReplica } from "../../assembly/assemble.ts";
import { concatBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { Scope, type Task } from "../../host/task.ts";
import type { Member } from "../../paxos/cluster-map.ts";
import { LAG_COUNT } from "../../paxos/history.ts";
import { PAXOS_TIMING, type PaxosTiming } from "../../paxos/state.ts";
import type { VolumeLimits } from "../../volume/host.ts";
import type { VolumeDraft } from "../../volume/map.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { createVolume } from "../../volume/operator.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import { stampText } from "../../volume/stamp.ts";
import { type Answer, answers, requests } from "../../wire/messages.ts";
import { type Run, type VolumeMap, volumeMessages } from "../../wire/volume-messages.ts";
import { type FilesCopy, SimFiles } from "../host/files.ts";
import { describePaxos } from "../paxos/world.ts";
import type { WireCodec } from "../world/courier.ts";
import { DAEMON, type Keep } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { World, type WorldOptions } from "../world/world.ts";
import { type Body, type DaemonOptions, isVolumeMessage, VolumeDaemon } from "./daemon.ts";
import { Gate } from "./gate.ts";

export type ClusterOptions = {
  readonly seed: number;
  readonly nodeCount: number;
  readonly recording: boolean;
  readonly limits: VolumeLimits;
  readonly timing?: Partial<PaxosTiming>;
  readonly flushMs?: readonly [number, number];
  readonly keep?: Keep;
};

/** The Paxos history is not trimmed within a run, so no node needs a store sync. */
const KEEP_COUNT = 100_000;
const CREATE_MS = 5_000;

/** Real nodes use separate connections for the two tables. Here the first byte tells them apart. */
const wire: WireCodec<Body, Answer, Body, Answer> = {
  encodeRequest: (body) =>
    isVolumeMessage(body)
      ? concatBytes(Uint8Array.of(1), volumeMessages.encode(body))
      : concatBytes(Uint8Array.of(0), requests.encode(body)),
  decodeRequest: (raw) => (raw[0] === 1 ? volumeMessages : requests).decode(raw.subarray(1)),
  encodeAnswer: (body) => answers.encode(body),
  decodeAnswer: (raw) => answers.decode(raw),
};

/** Random numbers, clock readings and space reports, which say nothing about the protocol. */
const OMITTED = new Set([
  ...["volume", "link", "call", "attempt", "session", "incarnation", "sentMs", "hasQuorum"],
  ...["roomBytes", "isBehind", "allocatedBlocks"],
  ...["stream", "body", "data", "unread"],
]);

function describe(body: unknown): string {
  if (typeof body !== "object" || body === null) return describePaxos(body);
  const fields = Object.entries(body).filter(([name]) => !OMITTED.has(name));
  const runs = "runs" in body ? { runs: (body.runs as readonly Run[]).map(stampText) } : {};
  return describePaxos({ ...Object.fromEntries(fields), ...runs });
}

/** A world in which a power cut and a folder copy include the block files. */
class VolumeWorld extends World<Body, Answer> {
  private readonly files = new Map<NodeId, SimFiles>();
  private readonly copies = new Map<string, FilesCopy>();
  private readonly keep: Keep;

  constructor(options: WorldOptions<Body, Answer, Body, Answer>) {
    super(options);
    this.keep = options.keep ?? "none";
  }

  filesOf(id: NodeId): SimFiles {
    const files = this.files.get(this.node(id).id) ?? new SimFiles();
    this.files.set(id, files);
    return files;
  }

  override crashNode(id: NodeId, keep: Keep = this.keep): void {
    super.crashNode(id, keep);
    this.filesOf(id).cutPower(keep, this.dice);
  }

  override saveFolder(id: NodeId, name: string): void {
    super.saveFolder(id, name);
    this.copies.set(`${id}/${name}`, this.filesOf(id).copy());
  }

  override restoreFolder(id: NodeId, name: string | null): void {
    super.restoreFolder(id, name);
    const copy = name === null ? undefined : this.copies.get(`${id}/${name}`);
    this.filesOf(id).restore(copy ?? new Map());
  }
}

const idOf = (text: string): Uint8Array => new Uint8Array(Bun.SHA256.hash(utf8(text)).buffer, 0, 8);

export class VolumeCluster {
  readonly world: VolumeWorld;
  readonly nodeIds: readonly NodeId[];
  readonly gate = new Gate();
  readonly limits: VolumeLimits;
  private readonly options: ClusterOptions;
  private readonly members: readonly Member[];
  /** The daemon that each node runs, or ran last. */
  private readonly daemons = new Map<NodeId, VolumeDaemon>();

  constructor(options: ClusterOptions) {
    const { seed, nodeCount, limits, timing: _, ...rest } = options;
    this.options = options;
    this.limits = limits;
    this.nodeIds = Array.from(
      { length: nodeCount },
      (_, at) => String.fromCharCode(97 + at) as NodeId,
    );
    this.members = this.nodeIds.map((id, at) => ({
      id,
      number: at + 1,
      rank: at,
      birth: idOf(`${seed}/${id}`),
    }));
    this.world = new VolumeWorld({ seed, wire, describe, ...rest });
    for (const member of this.members)
      this.world.addNode(member.id, { daemon: () => this.start(member) });
  }

  isUp(id: NodeId): boolean {
    return this.world.node(id).running.has(DAEMON);
  }

  get isAtRest(): boolean {
    return [...this.daemons].every(([id, daemon]) => !this.isUp(id) || daemon.isAtRest);
  }

  /** Null while the node is down. */
  nodeOf(id: NodeId): VolumeNode | null {
    return this.isUp(id) ? (this.daemons.get(id)?.node ?? null) : null;
  }

  /** A node that is up and not paused. Throws UNAVAILABLE. */
  awakeNode(): NodeId {
    const id = this.nodeIds.find((each) => this.isUp(each) && !this.world.node(each).paused);
    if (id === undefined) throw new EngineError("UNAVAILABLE", "every node is down or paused");
    return id;
  }

  /** Every node that takes itself for the owner, newest epoch first. */
  ownersOf(volume: number): Owner[] {
    const owners = this.nodeIds.flatMap((id) => this.nodeOf(id)?.owners.get(volume) ?? []);
    return owners.sort((a, b) => b.state.epoch - a.state.epoch);
  }

  /** The newest owner that takes clients. */
  activeOwner(volume: number): Owner | undefined {
    return this.ownersOf(volume).find(({ state }) => state.phase === "active");
  }

  /** Whether there is one owner, every mirror is clean and attached, and the window is empty. */
  isWhole(volume: number): boolean {
    const [owner, other] = this.ownersOf(volume);
    if (owner === undefined || other !== undefined) return false;
    const { state } = owner;
    return (
      state.isServing() &&
      state.proposed === null &&
      state.window.count === 0 &&
      state.peers.every(
        ({ isReadable, node, link }) =>
          isReadable && this.nodeOf(node)?.localMirror(state.map.name)?.attachment?.link === link,
      )
    );
  }

  /** Runs the work in a step of the node's daemon: at once, or when a paused node resumes. */
  act(id: NodeId, work: (node: VolumeNode) => void): void {
    const [process, daemon] = [this.world.running(id, DAEMON), this.daemons.get(id)];
    if (process === null || daemon === undefined) return;
    const timer = daemon.plan("client", () => daemon.node !== null && work(daemon.node));
    this.world.inject(process, { kind: "timer", timer }, "a client's request");
  }

  /** Runs a task on a node and lets time pass until it ends. Throws its error, or TIMEOUT. */
  finish<T>(id: NodeId, timeoutMs: number, task: (node: VolumeNode) => Task<T>): T {
    const ends: ({ value: T } | EngineError)[] = [];
    function* attempt(node: VolumeNode): Task {
      try {
        ends.push({ value: yield* task(node) });
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        ends.push(error);
      }
    }
    this.act(id, (node) => new Scope().run(attempt(node)));
    runFor(this.world, timeoutMs, () => ends.length > 0);
    const [end = new EngineError("TIMEOUT", `${id} did not finish within ${timeoutMs} ms`)] = ends;
    if (end instanceof EngineError) throw end;
    return end.value;
  }

  /** Starts every node and waits until Paxos answers. */
  boot(): void {
    for (const id of this.nodeIds) this.world.startNode(id);
    this.finish(this.awakeNode(), 4 * CREATE_MS, function* ({ host }): Task {
      const list = { kind: "volume.list", local: false, stored: [] } as const;
      while ((yield* host.ask(list, CREATE_MS)).kind === "refused")
        yield* sleep(host, host.limits.tickMs, "boot");
    });
  }

  /** Creates a volume and wakes it. Throws what `createVolume` throws. */
  create(draft: VolumeDraft): VolumeMap {
    return this.finish(this.awakeNode(), 3 * CREATE_MS, function* (node): Task<VolumeMap> {
      yield* createVolume(node, draft, CREATE_MS);
      const map = node.maps().find(({ name }) => name === draft.name);
      if (map === undefined) throw new EngineError("NOT_FOUND", `${draft.name} was deleted`);
      node.wake(map);
      return map;
    });
  }

  /** What a node does for a client that finds no owner. It matters only before the first epoch. */
  wake(id: NodeId, map: VolumeMap): void {
    this.act(id, (node) => node.wake(node.watches.get(map.id)?.map ?? map));
  }

  /** Makes a node claim the next epoch, as it would after losing contact with the owner. */
  claim(id: NodeId, volume: number): void {
    this.act(id, (node) => {
      const { host } = node;
      const before = node.watches.get(volume)?.map;
      if (before === undefined || node.owners.has(volume)) return;
      const next = { version: before.version + 1, epoch: before.epoch + 1 };
      const map = { ...before, ...next, owner: id, session: host.random() };
      const asked = host.ask({ kind: "volume.swap", map }, CREATE_MS);
      asked.onDone(() => {
        const answer = asked.result();
        if (answer.kind !== "volume.map") return;
        const isWon = answer.map?.session === map.session;
        if (isWon) host.mark("volume.claimed", `${map.name}: claims epoch ${map.epoch}`);
        node.claimed(volume, answer.map, { isWon, isForced: false });
      });
    });
  }

  /** `kill -9`: the process ends, and the page cache keeps what it wrote. */
  kill(id: NodeId): void {
    this.world.killByName(id, DAEMON, "all");
    if (this.world.node(id).paused) this.world.resumeNode(id);
  }

  private start({ id: self, birth }: Member): VolumeDaemon {
    const { world, members, limits } = this;
    const node = world.node(self);
    const paxos = {
      cluster: idOf(`${this.options.seed}/cluster`),
      self,
      birth,
      members,
      timing: { ...PAXOS_TIMING, ...this.options.timing },
      keepCount: KEEP_COUNT,
      lagCount: LAG_COUNT,
    };
    const daemon = new VolumeDaemon({
      self,
      members: () => this.nodeIds,
      inner: assembleReplica(paxos, []) as DaemonOptions["inner"],
      files: world.filesOf(self),
      limits,
      dice: world.dice,
      isTracing: () => world.trace.recording,
      upMs: () => world.nowMs * node.clockRate,
      isDiskPaused: () => node.faults.paused,
      screen: (from, message) =>
        this.gate.screen(from, self, message, (fate) => world.trace.causes.remark(fate)),
      forget: (id) => void world.running(self, DAEMON)?.requests.delete(id),
    });
    this.daemons.set(self, daemon);
    return daemon;
  }
}
