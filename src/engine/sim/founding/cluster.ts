/**
 * A simulated cluster that does not exist yet. Each node runs the process `join`, which opens the
 * replica once the directory may have one. The invariants F1 to F5 of docs/design/founding.md are
 * checked after every event, beside those of Paxos and store sync.
 */

import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { type ClusterMap, findVoter } from "../../paxos/cluster/cluster-map.ts";
import type { PaxosConfig } from "../../paxos/config.ts";
import { canVote } from "../../paxos/core/voters.ts";
import { storedVote } from "../../paxos/records.ts";
import { viewAt } from "../../paxos/services/view.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { versionsIn } from "../../store/versions.ts";
import type { SyncConfig } from "../../sync/state.ts";
import { SimFiles } from "../host/files.ts";
import type { PaxosWorldOptions, SyncProfile } from "../paxos/world.ts";
import { ScriptedPaxos } from "../sync/scripted.ts";
import { DAEMON } from "../world/process.ts";
import {
  type DataDisk,
  JOIN_PROCESS,
  type JoinDirectory,
  type JoinMachine,
  JoinProcess,
  joinConfigOf,
} from "./join.ts";
import { describeJoin, JOIN_KINDS, type JoinConfig, joinWire, shortenIds } from "./messages.ts";

/** The address of a second node with a member's name. */
export const TWIN_ADDRESS = "x" as NodeId;

export type FoundingOptions = Omit<PaxosWorldOptions, "recording"> & {
  /** Every disk begins as a copy of the output of `node init`. */
  readonly isPrepared: boolean;
  /** How long a founder listens for the members of an existing cluster. */
  readonly listenMs: number;
};

export class FoundingCluster extends ScriptedPaxos {
  readonly founders: readonly NodeId[] = this.members.map(({ id }) => id);
  /** The config that `node init` wrote, or null if the nodes start empty. */
  readonly prepared: JoinConfig | null;
  /** The IDs of lost disks that had voted, in hex. */
  readonly spent = new Set<string>();
  /** Whether the founders start with their first `--peers`, which lack the later members. */
  hasStalePeers = false;
  private readonly listenMs: number;
  /** The ID of the cluster in which a lost disk had voted. */
  private pastCluster: string | null = null;
  private readonly dataDisks = new Map<NodeId, DataDisk>();
  private readonly dirs = new Map<NodeId, JoinDirectory>();
  /** The node directories whose disk ID has appeared in a chosen cluster map. */
  private readonly named = new Set<JoinDirectory>();
  private checkedMap: ClusterMap | null = null;

  constructor({ isPrepared, listenMs, ...options }: FoundingOptions) {
    super({ ...options, wire: joinWire, describe: describeJoin });
    const { world } = this;
    this.listenMs = listenMs;
    const disks = this.members.map(({ id, birth }) => ({ name: id, birth: birth.toHex() }));
    this.prepared = isPrepared ? joinConfigOf(disks) : null;
    for (const id of this.nodeIds) {
      this.putDirectory(id, super.birthOf(id));
      world.node(id).services.delete(DAEMON);
      this.setJoin(id, () => this.machineOf(id, id, this.peersOf(id)));
    }
    world.courier.serviceOf = ({ kind, server }) =>
      JOIN_KINDS.includes(kind) || this.joinOf(server)?.isListening === true
        ? JOIN_PROCESS
        : DAEMON;
    world.addCheck(() => this.checkDirectories() ?? this.checkMap());
  }

  dirOf(id: NodeId): JoinDirectory {
    return this.dirs.get(this.world.node(id).id) as JoinDirectory;
  }

  override birthOf(id: NodeId): Uint8Array {
    return this.dirs?.get(id)?.birth ?? super.birthOf(id); // The base constructor calls this before `dirs` is set.
  }

  /** The node's `join` process, or null while the node is down. */
  joinOf(id: NodeId): JoinProcess | null {
    return (this.world.running(id, JOIN_PROCESS)?.core as JoinProcess | undefined) ?? null;
  }

  /** Whether the disk has promised a ballot or has a version. */
  isUsed(id: NodeId): boolean {
    const snap = this.snapOf(id);
    return storedVote(snap).promised.round > 0 || versionsIn(snap).last > 0 || this.isCopying(id);
  }

  /** Whether the node votes, with a disk that the newest map names. */
  votes(id: NodeId): boolean {
    const state = this.stateOf(id);
    return state !== null && state.last > 0 && canVote(state) && this.isNamed(id);
  }

  /** Whether this is the cluster's last disk. Without it a new cluster would be founded, which the checkers reject. */
  isLastDisk(id: NodeId): boolean {
    const hasPast = this.spent.size > 0 || this.nodeIds.some((each) => this.isUsed(each));
    if (this.prepared === null)
      return hasPast && !this.founders.some((each) => each !== id && this.dirOf(each).config);
    const first = this.founders.slice(0, majorityAmong(this.founders.length));
    return hasPast && first.includes(id) && !first.some((each) => each !== id && this.isUsed(each));
  }

  /** Replaces all disks of the machine. */
  override loseDisk(id: NodeId): Uint8Array {
    this.dataDisks.delete(id);
    return this.loseDirectory(id);
  }

  /** Replaces the disk that holds the node's directory, and keeps its data disk. Returns the lost disk's ID. */
  loseDirectory(id: NodeId): Uint8Array {
    if (this.joinOf(id) !== null) this.world.crashNode(id, "none");
    if (this.isUsed(id)) {
      this.spent.add(this.birthOf(id).toHex());
      this.pastCluster = this.dirOf(id).config?.cluster ?? null;
    }
    const was = super.loseDisk(id);
    this.putDirectory(id, this.freshBirth(id));
    return was;
  }

  /** Starts an empty node called `name` at another address. Its own `--peers` may list that address. */
  startTwin(name: NodeId, listsItself: boolean): void {
    const { world } = this;
    if (!world.nodes.has(TWIN_ADDRESS)) world.addNode(TWIN_ADDRESS, {});
    if (this.joinOf(TWIN_ADDRESS) !== null) world.crashNode(TWIN_ADDRESS);
    this.putDirectory(TWIN_ADDRESS, this.freshBirth(TWIN_ADDRESS));
    const peers = this.peersOf(name).set(name, listsItself ? TWIN_ADDRESS : name);
    this.setJoin(TWIN_ADDRESS, () => this.machineOf(TWIN_ADDRESS, name, peers));
    world.startNode(TWIN_ADDRESS);
  }

  /** Whether the cluster has an address for this name, so that it must refuse a second node of that name. */
  hasAddress(id: NodeId): boolean {
    return this.founders.includes(id) || this.dirOf(id).config !== null;
  }

  /** Summarises the cluster, as in `a b vote, leader a; c is empty`. */
  override statusLine(): string {
    const leader = this.leader();
    const groups = Map.groupBy(this.nodeIds, (id) => this.standingOf(id));
    const parts = [...groups].map(([standing, ids]) => `${ids.join(" ")} ${standing}`);
    return [...parts, ...(leader === null ? [] : [`leader ${leader}`])].join("; ");
  }

  diskLine(id: NodeId): string {
    const { birth, config } = this.dirOf(id);
    const member = this.clients.checkers.map && findVoter(this.clients.checkers.map, id);
    const proposal = config === null && this.joinOf(id)?.newcomer?.founder.report().proposal;
    const parts = [
      `disk ${birth.toHex()}`,
      this.standingOf(id),
      config && `cluster ${config.cluster}`,
      proposal && `proposes ${proposal}`,
      member && !this.isNamed(id) && `the map has disk ${member.birth.toHex()}`,
    ];
    return shortenIds(`${id}: ${parts.filter(Boolean).join(", ")}`);
  }

  protected override configOf(self: NodeId): PaxosConfig {
    const { cluster, voters } = this.dirOf(self).config as JoinConfig;
    const members = voters.map(({ id, number, birth }) => ({
      id,
      number,
      rank: number,
      birth: Uint8Array.fromHex(birth),
    }));
    return { ...super.configOf(self), cluster: Uint8Array.fromHex(cluster), members };
  }

  protected override syncConfigOf(paxos: PaxosConfig, profile: SyncProfile): SyncConfig {
    return { ...super.syncConfigOf(paxos, profile), members: this.nodeIds };
  }

  private standingOf(id: NodeId): string {
    const { config, life } = this.dirOf(id);
    const kind = config === null ? "empty" : life === "started" ? null : life;
    if (this.joinOf(id) === null) return kind === null ? "down" : `${kind} and down`;
    if (kind !== null) return `${kind} and waiting`;
    return this.votes(id) ? "voting" : "not voting yet";
  }

  private isNamed(id: NodeId): boolean {
    const { map } = this.clients.checkers;
    const member = map && findVoter(map, id);
    return member !== null && equalBytes(member.birth, this.birthOf(id));
  }

  private putDirectory(id: NodeId, birth: Uint8Array): void {
    const voter = this.prepared?.voters.find((each) => each.id === id);
    this.dirs.set(
      id,
      voter === undefined
        ? { birth, life: "started", config: null, knowsDataDisk: false }
        : {
            birth: Uint8Array.fromHex(voter.birth),
            life: "prepared",
            config: this.prepared,
            knowsDataDisk: false,
          },
    );
  }

  /** A node's `--peers`. A spare lists the nodes before it, and every starting node lists it once it is a member. */
  private peersOf(id: NodeId): Map<NodeId, NodeId> {
    const map = this.hasStalePeers ? null : this.clients.checkers.map;
    const members = map?.members.map((each) => each.id) ?? this.founders;
    const listed = this.nodeIds.filter((each) => each <= id || members.includes(each));
    return new Map(listed.map((each) => [each, each]));
  }

  private setJoin(address: NodeId, machine: () => JoinMachine): void {
    const { world } = this;
    const start = (): JoinProcess =>
      new JoinProcess(machine(), {
        self: address,
        files: new SimFiles(),
        rng: world.rng,
        members: () => this.nodeIds,
        monotonicMs: () => this.monotonicMs(address),
        isDiskPaused: () => false,
      });
    world.setService(address, JOIN_PROCESS, start as never);
  }

  private machineOf(address: NodeId, name: NodeId, peers: JoinMachine["peers"]): JoinMachine {
    const dataDisk = this.dataDisks.getOrInsertComputed(address, () => ({ markedBy: null }));
    return {
      name,
      peers,
      dir: this.dirOf(address),
      dataDisk,
      listenMs: this.listenMs,
      newBirth: () => this.freshBirth(address),
      openReplica: () => {
        if (address !== TWIN_ADDRESS && !this.isUp(name))
          this.world.startProcess(name, DAEMON, this.start(name));
      },
      store: (config) => this.storeOf(name, config),
    };
  }

  /** A node's view of its store. The config never learns of new nodes, which models the worst possible lag. */
  private storeOf(name: NodeId, config: JoinConfig): ReturnType<JoinMachine["store"]> {
    const open = (): PaxosState => {
      const state = this.stateOf(name);
      if (state !== null && this.world.running(name, DAEMON)?.stepCount && !this.isCopying(name))
        return state;
      throw new EngineError("NOT_READY", "its store is not open");
    };
    return {
      map: () => open().map,
      row: (key) => {
        const state = open();
        return viewAt({ state, snap: this.snapOf(name) }, state.last).get(key)?.value ?? null;
      },
      listed: (id) => (config.listed.includes(id as NodeId) ? { peer: id, admin: id } : null),
      isFounder: hasBirth(config, this.birthOf(name)),
    };
  }

  private checkDirectories(): string | null {
    let first: NodeId | null = null;
    for (const [id, { config, birth }] of this.dirs) {
      if (config === null) continue;
      first ??= id;
      if (config.cluster !== this.dirOf(first).config?.cluster)
        return `F1 ${first} and ${id} have the configs of different clusters`;
      if (this.pastCluster !== null && config.cluster !== this.pastCluster)
        return `F5 ${id} has founded a second cluster, after the disks of the first were lost`;
      if (id === TWIN_ADDRESS) return "F3 a second node with a member's name was admitted";
      if (!this.isUp(id) || this.world.running(id, DAEMON)?.stepCount !== 0) continue;
      if (this.spent.has(birth.toHex())) return `F2 ${id} runs with the birth of a lost disk`;
      const founded = joinConfigOf(config.voters.map((each) => ({ ...each, name: each.id })));
      if (hasBirth(config, birth) && founded.cluster !== config.cluster)
        return `F4 ${id} may vote without a store, among other voters than the founders`;
    }
    return null;
  }

  private checkMap(): string | null {
    const { map } = this.clients.checkers;
    if (map === this.checkedMap) return null;
    this.checkedMap = map;
    for (const id of this.nodeIds) {
      const dir = this.dirOf(id);
      if (!this.isNamed(id) && this.named.has(dir))
        return `F3 version ${map?.version} deposes the disk of ${id}, which is not lost`;
      if (this.isNamed(id) && dir.life !== "prepared") this.named.add(dir);
    }
    return null;
  }
}

const hasBirth = ({ voters }: JoinConfig, birth: Uint8Array): boolean =>
  voters.some((voter) => voter.birth === birth.toHex());
