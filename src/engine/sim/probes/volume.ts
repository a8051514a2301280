/**
 * One volume in a rehearsal. Each write fills another block at the volume's end, and is flushed.
 */
import { joinBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { cleanNodes, wasActivated } from "../../volume/map.ts";
import { BLOCK_BYTES, DATA, DATA_BLOCKS_MAX, type VolumeMap } from "../../wire/volume-messages.ts";
import { SECTOR_BYTES } from "../host/files.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { AttachedClient, clientIdFor } from "../volume/attached.ts";
import { ClientHistory } from "../volume/client-history.ts";
import { BLOCK_SECTORS, type Io, type IoRequest, sectorsOf } from "../volume/connection.ts";
import { type Sectors, sectorValuesIn } from "../volume/history.ts";
import { type ScenarioVolume, type ScriptedVolumes, SETTLE_MS } from "../volume/scripted.ts";
import { runFor } from "../world/steer.ts";
import type { PollWrite, ProbeFindings, ServiceProbe } from "./client.ts";

/** The data pattern of the first write. It differs from any pattern that a user's `write` can produce. */
const FIRST_VALUE = 0x5200_0001;

export class VolumeProbe implements ServiceProbe {
  readonly service: string;
  private readonly volume: ScenarioVolume;
  private readonly scenario: ScriptedVolumes;
  private readonly paxos: PaxosCluster;
  /** A client history that ignores violations, since `check` compares the reads with `acknowledged`. */
  private readonly history = new ClientHistory(() => {});
  private connection: AttachedClient | null = null;
  /** The newest volume map seen so far. The nodes that are left at the end may know only an older one. */
  private map: VolumeMap;
  /** The number of clean mirrors that a recovery abandoned at once. */
  private abandonedCount = 0;
  private writeCount = 0;
  /** The number of blocks, from the volume's end, that were written or passed over. */
  private passedCount = 0;
  /** The number of the newest acknowledged write to each block. */
  private readonly acknowledged = new Map<number, number>();

  constructor(scenario: ScriptedVolumes, paxos: PaxosCluster, volume: ScenarioVolume) {
    this.service = `volume ${volume.map.name}`;
    this.scenario = scenario;
    this.paxos = paxos;
    this.volume = volume;
    this.map = volume.map;
  }

  nodes(): readonly NodeId[] {
    return this.paxos.nodesWithPort("nbd");
  }

  write(via: NodeId): PollWrite {
    if (!this.scenario.cluster.isUp(via)) return () => "failed";
    const number = this.writeCount++;
    // Nobody can write to a claimed volume without an assignment, so the probe only flushes it.
    const block = this.map.claim?.assignment === null ? null : this.nextBlock();
    const sectors = sectorsOf({ first: block ?? 0, count: 1 });
    const value = FIRST_VALUE + number;
    const write = { kind: "write", content: DATA, sectors, value, isFua: true } as const;
    const io = this.submit(via, block === null ? { kind: "flush" } : write);
    const connection = this.connection;
    return () => {
      if (io.outcome === null) return connection?.isAlive === true ? "waiting" : "failed";
      if (io.outcome.error !== null) return "failed";
      if (block !== null) this.acknowledged.set(block, number);
      return "acknowledged";
    };
  }

  check(): ProbeFindings {
    const { service, abandonedCount } = this;
    if (abandonedCount > 0) {
      const why = "the volume went on from a stale one";
      return {
        losses: [{ service, noun: "clean mirror", count: abandonedCount, why }],
        unchecked: [],
      };
    }
    const lostCount = this.isServed ? this.lostWriteCount() : null;
    if (lostCount !== null) {
      const why = "their blocks read as older data";
      return { losses: [{ service, noun: "flushed write", count: lostCount, why }], unchecked: [] };
    }
    this.followMap();
    const { map } = this;
    if (!wasActivated(map) || this.hasCleanCopy(map))
      return { losses: [], unchecked: [`${service}, which cannot be read`] };
    const count = cleanNodes(map).length;
    const why = "no other has all its data";
    return { losses: [{ service, noun: "clean mirror", count, why }], unchecked: [] };
  }

  get isServed(): boolean {
    return this.scenario.cluster.activeOwner(this.map.id)?.state.isServing() === true;
  }

  close(): void {
    this.connection?.giveUp("closed");
    this.connection = null;
  }

  /** Updates the map and detects a recovery, which alone starts an epoch on mirrors that were all stale. */
  followMap(): void {
    const [old, map] = [this.map, this.scenario.mapOf(this.volume)];
    if (map.version <= old.version) return;
    this.map = map;
    // The old map's own epoch may have been claimed, and not yet begun.
    const begun = old.history.at(-1)?.epoch ?? 0;
    const isForced = map.history.some(({ epoch, from }) => epoch > begun && from.epoch === 0);
    const wereClean = cleanNodes(old);
    if (isForced && wasActivated(old) && !cleanNodes(map).some((id) => wereClean.includes(id)))
      this.abandonedCount += wereClean.length;
  }

  /** Reads sectors through the owner's node. Returns null if the volume does not answer. */
  readSectors({ from, to }: Sectors): Uint8Array | null {
    const pieces: Uint8Array[] = [];
    const end = Math.ceil(to / BLOCK_SECTORS);
    for (let first = Math.floor(from / BLOCK_SECTORS); first < end; first += DATA_BLOCKS_MAX) {
      const data = this.isServed ? this.read(first, Math.min(DATA_BLOCKS_MAX, end - first)) : null;
      if (data === null) return null;
      pieces.push(data);
    }
    const skipped = from % BLOCK_SECTORS;
    return joinBytes(pieces).slice(skipped * SECTOR_BYTES, (skipped + to - from) * SECTOR_BYTES);
  }

  /** The next block that no verb has written, or null if there is none, and a flush must do. */
  private nextBlock(): number | null {
    const blockCount = this.volume.map.sizeBytes / BLOCK_BYTES;
    for (let tries = 0; tries < blockCount; tries++) {
      const block = blockCount - 1 - (this.passedCount++ % blockCount);
      if (!this.isUsers(block)) return block;
    }
    return null;
  }

  private isUsers(first: number): boolean {
    return this.volume.history.hasWritten(sectorsOf({ first, count: 1 }));
  }

  /** Counts the acknowledged writes that are lost. Returns null if the volume does not answer. */
  private lostWriteCount(): number | null {
    const blocks = [...this.acknowledged.keys()];
    const [from, to] = [Math.min(...blocks), Math.max(...blocks) + 1];
    let count = 0;
    for (let first = from; first < to; first += DATA_BLOCKS_MAX) {
      const data = this.read(first, Math.min(DATA_BLOCKS_MAX, to - first));
      if (data === null) return null;
      for (let at = 0; at < data.length; at += BLOCK_BYTES)
        if (!this.isKept(first + at / BLOCK_BYTES, data.subarray(at, at + BLOCK_BYTES))) count++;
    }
    return count;
  }

  /** Whether a clean mirror still exists. A recreated mirror has files, but another incarnation. */
  private hasCleanCopy({ name, mirrors }: VolumeMap): boolean {
    const { cluster } = this.scenario;
    return mirrors.some(({ node, isClean, incarnation }) => {
      const id = cluster.nodeIds.find((each) => each === node);
      if (!isClean || id === undefined) return false;
      if (this.paxos.hasUnseenDisk(id)) return true;
      const position = cluster.nodeOf(id, name)?.localMirror(name)?.open?.store.position;
      if (position !== undefined) return position.incarnation === incarnation;
      return cluster.world.allFilesOf(id).some((files) => files.list(name).length > 0);
    });
  }

  /** Whether a block holds its acknowledged write, or a later one that was never acknowledged. */
  private isKept(block: number, data: Uint8Array): boolean {
    const number = this.acknowledged.get(block);
    if (number === undefined) return true;
    if (this.isUsers(block)) return true;
    const [least, end] = [FIRST_VALUE + number, FIRST_VALUE + this.writeCount];
    return sectorValuesIn(data).every((value) => value !== null && value >= least && value < end);
  }

  /** Reads blocks through the owner's node. Returns null if the volume does not answer. */
  private read(first: number, count: number): Uint8Array | null {
    const { cluster } = this.scenario;
    const via = cluster.activeOwner(this.volume.map.id)?.state.host.self;
    if (via === undefined) return null;
    const io = this.submit(via, { kind: "read", range: { first, count } });
    runFor(cluster.world, SETTLE_MS, () => io.outcome !== null);
    return io.outcome?.data ?? null;
  }

  private submit(via: NodeId, request: IoRequest): Io {
    const { connection, scenario, history } = this;
    if (connection?.isAlive === true && connection.node === via && !connection.hasFailed)
      return connection.submit(request);
    this.close();
    const map = scenario.mapOf(this.volume);
    this.connection = new AttachedClient({
      id: clientIdFor(map, map.claim?.assignment?.attachment ?? "workload"),
      // An exclusive volume takes writes only from the host that holds it.
      host: map.exclusive?.holder || undefined,
      cluster: scenario.cluster,
      history,
      map,
      node: via,
      keepsAnswered: () => false,
    });
    return this.connection.submit(request);
  }
}
