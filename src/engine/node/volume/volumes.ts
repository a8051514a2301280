/**
 * The volumes of a running node, as its main thread sees them. They run in worker threads (`lane.ts`).
 * The main thread opens the NBD port, hands each client, link and request to its worker, carries
 * messages between the workers, and notifies them when a volume's map has changed.
 */

import { closeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { VolumeAnswer } from "../../admin/answers.ts";
import type { AnswerTo } from "../../admin/table.ts";
import { type VolumeCall, volumeTimeoutMs } from "../../admin/volumes.ts";
import type { OwedWork } from "../../base/backlog.ts";
import { readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { ListedWait } from "../../base/waits.ts";
import { fingerprintOf } from "../../calls/fingerprint.ts";
import type { NodeConfig } from "../../config/config.ts";
import type { Pipe } from "../../host/pipe.ts";
import { type Future, toPromise } from "../../host/task.ts";
import { gauge, type Metric } from "../../http/metrics.ts";
import { repeatEvery } from "../../os/beat.ts";
import { endpointText, isWildcard } from "../../os/endpoint.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { MemberLayout } from "../../volume/host.ts";
import { laneOfName, newSharedCounters } from "../../volume/lanes.ts";
import type { RegionComparison } from "../../volume/owner/verify.ts";
import type { LinkUse } from "../../wire/link-messages.ts";
import type { AcceptPolicy } from "../http/server.ts";
import type { Lane, Lanes } from "../lane/lanes.ts";
import { LaneClients, LanePort } from "../lane/port.ts";
import type { MovedChannel } from "../link/channel.ts";
import type { Disk } from "../store/disk.ts";
import type { VolumeLaneCalls, VolumeMainCalls } from "./lane.ts";
import type { NbdClient } from "./nbd-server.ts";

const CONNECTIONS_MAX = 256;
const MAPS_MS = 250;
const METRICS_MS = 1_000;
/** The timeout for a worker to stop, which exceeds its own timeouts for a stop and a handover. */
const STOP_MS = 9_000;
/** The extra time that a worker thread gets to reply, beyond the request's own timeout. */
const LATE_MS = 5_000;
const NO_BODY = { body: {}, data: new Uint8Array(0), timeoutMs: undefined };

type Opened = { readonly lane: Lane; readonly pipe: Pipe<VolumeLaneCalls> };

export class Volumes {
  private readonly lanes: Lanes;
  private readonly laneCount: number;
  private readonly tallies: Float64Array;
  private readonly opened = new Map<number, Opened>();
  private readonly first: Opened;
  private readonly config: NodeConfig;
  private readonly disk: Disk;
  private readonly endMapWatch: () => void;
  private mapCounter: number;
  private layout: MemberLayout | null = null;
  private port: LanePort | null = null;
  private adminClients: LaneClients | null = null;
  private judgeToken: VolumeMainCalls["judgeToken"] = async () => "not-ready";
  private isLeft: VolumeMainCalls["isLeft"] = () => false;
  private isClosing = false;

  constructor(config: NodeConfig, disk: Disk, lanes: Lanes) {
    this.config = config;
    this.disk = disk;
    this.lanes = lanes;
    // With TLS, one worker hosts all volumes: a client names its volume inside TLS, whose session
    // cannot move.
    this.laneCount = config.tls === null ? config.lanes : 1;
    this.tallies = newSharedCounters(this.laneCount);
    this.mapCounter = this.readMapCounter();
    this.first = this.open(lanes.first);
    this.endMapWatch = repeatEvery(MAPS_MS, () => this.watchMaps(), "upkeep");
  }

  /** `nbd://host:port`, `nbds://` with TLS, or null without `listen.nbd`. */
  get uri(): string | null {
    const { listen, tls, self } = this.config;
    if (listen.nbd === null || this.port === null) return null;
    const host = isWildcard(listen.nbd.host) ? self.peer.host : listen.nbd.host;
    return `${tls === null ? "nbd" : "nbds"}://${endpointText({ host, port: this.port.port })}`;
  }

  /** Opens the NBD port. Throws CANNOT_LISTEN. */
  listen(entrance: AcceptPolicy): void {
    const { nbd } = this.config.listen;
    if (nbd === null) return;
    const fingerprint = fingerprintOf(this.config);
    this.port = new LanePort({
      at: bindAddressOf(nbd),
      entrance,
      connectionsMax: CONNECTIONS_MAX,
      refusesStrangers: true,
      serve: (client, refusal) => this.serveNbd({ ...client, fingerprint, refusal }),
    });
  }

  /** Prepares for the NBD clients that come through the admin port, whose certificate `entrance` has. */
  admitTokens(entrance: AcceptPolicy, judgeToken: VolumeMainCalls["judgeToken"]): void {
    const fingerprint = fingerprintOf(this.config);
    this.judgeToken = judgeToken;
    this.adminClients = new LaneClients({
      entrance,
      connectionsMax: CONNECTIONS_MAX,
      serve: (client) => this.serveNbd({ ...client, fingerprint, token: "" }),
    });
  }

  /** Takes a connection of the admin port that has asked for NBD. */
  takeFromAdmin(socket: Bun.Socket<unknown>): void {
    if (this.adminClients === null || this.isClosing) socket.terminate();
    else this.adminClients.accept(socket);
  }

  /** Returns a function that moves a peer's connection to a worker, if it is for volumes, or null. */
  moverOf({ purpose, lane }: LinkUse): ((link: MovedChannel) => Promise<void>) | null {
    if (purpose !== "volumes") return null;
    const { first } = this;
    return (link) => (this.at(lane % this.laneCount) ?? first).lane.takeLink(link);
  }

  async answer(call: VolumeCall): Promise<object> {
    const waitMs = volumeTimeoutMs(call) + LATE_MS;
    const opened = this.of(call.name);
    if (opened === null) throw new EngineError("NOT_READY", "this node is stopping");
    const result = await orLate(opened.pipe.call("answer", call), waitMs);
    if (result !== null) return result;
    throw new EngineError("TIMEOUT", `this node's volumes gave no answer in ${waitMs} ms`);
  }

  /** The volumes as their owners see them. */
  async list(): Promise<readonly VolumeAnswer[]> {
    const call = { route: "GET /volumes", target: "/volumes", name: "", snapshot: "" } as const;
    const { volumes } = (await this.answer({ ...NO_BODY, ...call })) as AnswerTo<"GET /volumes">;
    return volumes;
  }

  /** Verifies one region for `volume verify --repair`. */
  verify(name: string, first: number): Promise<RegionComparison> {
    const call = { route: "POST /volumes/:name/verify", target: "", name, snapshot: "" } as const;
    const body = { first, deep: true, repair: true };
    return this.answer({ ...NO_BODY, ...call, body }) as Promise<RegionComparison>;
  }

  /** Collects the volume metrics, and omits those of any worker that does not reply. */
  async metrics(): Promise<Metric[]> {
    const count = (this.port?.connectionCount ?? 0) + (this.adminClients?.connectionCount ?? 0);
    const ofLanes = await this.callAll((pipe) =>
      orLate(pipe.call("metrics"), METRICS_MS).catch(() => null),
    );
    const byName = new Map<string, Metric>();
    for (const each of ofLanes.flatMap((metrics) => metrics ?? [])) {
      const samples = [...(byName.get(each.name)?.samples ?? []), ...each.samples];
      byName.set(each.name, { ...each, samples });
    }
    return [gauge("cairn_nbd_connections", "Open NBD connections.", count), ...byName.values()];
  }

  /** Asks each worker what its requests wait for. */
  waits(): Future<ListedWait[]>[] {
    return Array.from(this.opened.values(), ({ pipe }) => pipe.call("waits"));
  }

  /** Asks each worker which background work its volumes owe. */
  backlog(): Future<OwedWork[]>[] {
    return Array.from(this.opened.values(), ({ pipe }) => pipe.call("backlog"));
  }

  /** Deletes the volume snapshots of the backups that `isLeft` reports as ended. `only` selects one backup's ID. */
  async deleteLeftSnapshots(only: string | null, isLeft: VolumeMainCalls["isLeft"]): Promise<void> {
    this.isLeft = isLeft;
    await toPromise(this.first.pipe.call("deleteLeftSnapshots", only));
  }

  setLayout(layout: MemberLayout): void {
    this.layout = layout;
    for (const { pipe } of this.opened.values()) pipe.notify("setLayout", layout);
  }

  async handOver(): Promise<void> {
    await this.callAll((pipe) => orLate(pipe.call("handOver"), STOP_MS));
  }

  async close(): Promise<void> {
    this.isClosing = true;
    // Errors are ignored, since a worker that has failed has nothing to stop.
    await this.callAll((pipe) => orLate(pipe.call("stop"), STOP_MS).catch(() => {}));
    for (const { pipe } of this.opened.values()) pipe.notify("end");
    this.port?.stop();
    this.endMapWatch();
  }

  private of(name: string): Opened | null {
    return this.at(laneOfName(name, this.laneCount));
  }

  /** Returns a worker, opening it if needed. Returns null if it is not open and the node is stopping. */
  private at(number: number): Opened | null {
    const opened = this.opened.get(number);
    if (opened !== undefined || this.isClosing) return opened ?? null;
    const lane = this.lanes.laneAt(number);
    return lane && this.open(lane);
  }

  private open(lane: Lane): Opened {
    const opened: Opened = { lane, pipe: lane.channel.pipe("volumes") };
    const others = (): Opened[] => [...this.opened.values()].filter((each) => each !== opened);
    opened.pipe.serve<VolumeMainCalls>({
      isLeft: (hold, taker) => this.isLeft(hold, taker),
      judgeToken: (...words) => this.judgeToken(...words),
      pass: (number, from, message) => {
        for (const each of number === null ? others() : [this.at(number)])
          each?.pipe.notify("takePassed", from, message);
      },
      lost(peer) {
        for (const { pipe } of others()) pipe.notify("lost", peer);
      },
    });
    opened.pipe.notify("open", this.mapCounter, lane.number, this.tallies);
    if (this.layout !== null) opened.pipe.notify("setLayout", this.layout);
    this.opened.set(lane.number, opened);
    return opened;
  }

  private callAll<T>(ask: (pipe: Pipe<VolumeLaneCalls>) => Promise<T>): Promise<T[]> {
    return Promise.all(this.opened.values().map(({ pipe }) => ask(pipe)));
  }

  /** Serves an NBD client. Its handshake starts on the first worker, and moves to the one that hosts its volume. */
  private async serveNbd(client: NbdClient): Promise<void> {
    let moving = await toPromise(this.first.pipe.call("serveNbd", client));
    while (moving !== null) {
      const opened = this.of(moving.volume);
      if (opened === null) return closeSync(moving.client.fd);
      moving = await toPromise(opened.pipe.call("serveNbd", moving.client));
    }
  }

  private watchMaps(): void {
    const counter = this.readMapCounter();
    if (counter !== this.mapCounter)
      for (const { pipe } of this.opened.values()) pipe.notify("setMapCounter", counter);
    this.mapCounter = counter;
  }

  private readMapCounter(): number {
    try {
      using snap = this.disk.snapshot();
      const row = snap.get("replicated", replicatedKeys.serviceLast("volume"));
      return row === undefined ? 0 : (readU64be(row) ?? 0);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return 0; // the replica and the store's own checks report damage
    }
  }
}

/** Awaits a call to a worker, and returns null on timeout. */
async function orLate<T>(call: Future<T>, ms: number): Promise<T | null> {
  const answered = new AbortController();
  const late = sleep(ms, null, { ref: false, signal: answered.signal }).catch(() => null);
  try {
    return await Promise.race([toPromise(call), late]);
  } finally {
    answered.abort();
  }
}
