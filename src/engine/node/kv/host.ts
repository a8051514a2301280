/**
 * A node's part in the etcd API: the port of `listen.etcd`, and the leader's work of expiring leases
 * and erasing history, which it does with or without that port. The code for the protocol is loaded
 * when the first client comes.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { dataViewOf } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { withFingerprint } from "../../calls/fingerprint.ts";
import type { NodeConfig } from "../../config/config.ts";
import { accessRulesOf, advertisedUrl } from "../../config/security-config.ts";
import type { Metric } from "../../http/metrics.ts";
import { type HttpAnswer, type HttpRequest, splitTarget } from "../../http/types.ts";
import type { EtcdApi } from "../../kv/etcd/api.ts";
import type { ApiDeps } from "../../kv/etcd/deps.ts";
import { serverStopped, toEtcdError } from "../../kv/etcd/errors.ts";
import { RevisionStore } from "../../kv/etcd/store.ts";
import { BEAT_MS, type JobKind, nextBeat, repeatEvery } from "../../os/beat.ts";
import { endpointText } from "../../os/endpoint.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { random } from "../../os/random.ts";
import { atTickEnd } from "../../os/tick.ts";
import { allMembers, isNonVoter } from "../../paxos/cluster/cluster-map.ts";
import type { LargeReads } from "../../paxos/services/large-read.ts";
import type { RequestSink } from "../../requests/line.ts";
import type { ClientPorts } from "../http/client-ports.ts";
import { HTTP_LIMITS, type HttpServer, listenHttp } from "../http/server.ts";
import type { Replica } from "../replica/replica.ts";
import type { Disk } from "../store/disk.ts";
import { kvMetrics, leaderMetric, metricsAsEtcd } from "./metrics.ts";

/** The interval of the leader's maintenance, and so the longest delay in expiring a lease. */
const MAINTAIN_MS = BEAT_MS;
const CHECK_MS = 1_000;
/** Once the store has revisions, every running member announces its URL within this time. */
const ANNOUNCED_MS = 5 * MAINTAIN_MS;
const GRACE_MS = 2_000;
const LIMITS = {
  ...HTTP_LIMITS,
  // The limit is high: every etcd client keeps a connection open, and so does every watch in the JSON
  // API.
  connectionsMax: 4_096,
  connectionsPerClientMax: 2_048,
};

export type EtcdParts = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly replica: Replica;
  readonly reads: LargeReads;
  readonly clients: ClientPorts;
  readonly requests: RequestSink;
  readonly keepsLeases: boolean;
  isReady(): boolean;
  readonly defragment: ApiDeps["defragment"];
};

/** Returns the URL of this node's etcd port, or null without `listen.etcd`. */
export function etcdUrlOf(node: NodeConfig): string | null {
  const at = node.listen.etcd;
  if (at === null) return null;
  if (node.etcdUrl !== null) return node.etcdUrl;
  return advertisedUrl(node, at);
}

export class EtcdHost {
  readonly store: RevisionStore;
  private readonly parts: EtcdParts;
  private readonly closed = new AbortController();
  private readonly ends: (() => void)[] = [];
  private server: HttpServer | null = null;
  private stopProgress = (): void => {};
  private api: EtcdApi | null = null;
  private readonly leaders = { last: "", count: 0 };

  constructor(parts: EtcdParts) {
    const { replica } = parts;
    this.parts = parts;
    this.store = new RevisionStore({
      ask: replica.ask,
      chosen: replica.chosen,
      large: parts.reads,
      members: () => allMembers(parts.replica.map()).map(({ id }) => id),
      leader: () => replica.facts().leader,
      turn: () => new Promise(atTickEnd),
      randomId: () => dataViewOf(random(8)).getBigUint64(0) >> 1n || 1n,
      watchesFailed: (error) => this.api?.failStreams(toEtcdError(error)),
    });
    replica.onChosen(() => this.store.wake());
  }

  async open(): Promise<void> {
    const { node, clients } = this.parts;
    void this.maintain();
    if (node.listen.etcd === null) return;
    this.server = await listenHttp(
      bindAddressOf(node.listen.etcd),
      withFingerprint(node, async (request) => {
        const { handleEtcdHttp } = await import("../../kv/etcd/json.ts");
        return handleEtcdHttp(request, await this.loaded(), this.parts.replica.store.pause);
      }),
      LIMITS,
      {
        ...clients.entrance("etcd"),
        http2: async (socket) => {
          const { serveGrpc } = await import("./grpc.ts");
          serveGrpc(socket, await this.loaded());
        },
      },
    );
  }

  /** Serves etcd's JSON API on the admin port, for Cairn's own commands. */
  async answerAdmin(request: HttpRequest): Promise<HttpAnswer> {
    const { runEtcdJsonCall } = await import("../../kv/etcd/json.ts");
    const { path } = splitTarget(request.target);
    return runEtcdJsonCall(
      request,
      path,
      await this.loaded(),
      this.parts.replica.store.pause,
      true,
    );
  }

  /** Runs work for the admin port, and converts etcd errors into that port's errors. */
  async forAdmin<T>(work: (host: EtcdHost) => Promise<T>): Promise<T> {
    try {
      return await work(this);
    } catch (cause) {
      if (cause instanceof EngineError) throw cause;
      const { code, detail } = toEtcdError(cause);
      throw new EngineError(code, detail, { cause });
    }
  }

  metrics(): Metric[] {
    return [leaderMetric(this.leaders.count), ...kvMetrics(this.store)];
  }

  async close(): Promise<void> {
    this.closed.abort();
    for (const end of this.ends) end();
    this.api?.failStreams(serverStopped());
    await this.server?.close(GRACE_MS);
  }

  /** Sends the watches' progress notices at the interval of the settings, once the API is in use. */
  takeSettings(): void {
    if (this.api === null) return;
    this.stopProgress();
    this.stopProgress = repeatEvery(this.parts.node.etcdLimits.progressMs, () => {
      this.store.watches.notifyProgress();
      this.store.wake();
    });
  }

  private async loaded(): Promise<EtcdApi> {
    if (this.api !== null) return this.api;
    const { EtcdApi } = await import("../../kv/etcd/api.ts");
    if (this.api !== null) return this.api;
    const api = new EtcdApi(this.apiDeps());
    const check = repeatEvery(CHECK_MS, () => {
      try {
        this.store.wake();
        api.checkStreams();
      } catch (error) {
        api.failStreams(toEtcdError(error));
      }
    });
    this.ends.push(check, () => this.stopProgress());
    this.api = api;
    this.takeSettings();
    return api;
  }

  private apiDeps(): ApiDeps {
    const { node, replica, disk, isReady } = this.parts;
    const trustsCertificates = node.tls?.clientCertAuth === true;
    const access = accessRulesOf(node, node.listen.etcd);
    const advertised = node.etcdUrl === null ? [] : [new URL(node.etcdUrl).hostname];
    return {
      store: this.store,
      access: Object.assign(access, {
        trustsCertificates,
        hosts: [...access.hosts, ...advertised],
      }),
      limits: node.etcdLimits,
      clusterId: node.clusterId,
      self: node.self.name,
      requests: this.parts.requests,
      facts: () => {
        const { leader, round, last } = replica.facts();
        return {
          leader,
          term: round,
          version: last,
          isLearner: isNonVoter(replica.map(), node.self.name),
        };
      },
      members: () => this.members(),
      storeBytes: () => {
        const { fileBytes = 0, liveBytes = 0 } = disk.environmentStat().store ?? {};
        return { fileBytes, liveBytes, roomBytes: disk.storeRoomBytes() };
      },
      isFull: () => replica.facts().isFull,
      defragment: this.parts.defragment,
      metrics: () => metricsAsEtcd(this.store, replica, this.leaders.count),
      isReady,
      isCutOff: () => replica.store.stuck() !== null,
      canServe: () => this.canServe(),
      mayRecover: async (signal) => {
        if (this.closed.signal.aborted || this.isOutOfService()) return false;
        await replica.store.pause(MAINTAIN_MS, signal);
        return true;
      },
    };
  }

  /** Whether this node should accept etcd clients. It does so even without a leader, for local reads. */
  private canServe(): boolean {
    const facts = this.parts.replica.facts();
    return facts.phase !== "syncing" && facts.mustSync === null && !this.isOutOfService(facts);
  }

  /** Whether clients should use other nodes. A node with a full disk steps back only if another node leads. */
  private isOutOfService({ isFull, leader } = this.parts.replica.facts()): boolean {
    const { node, replica } = this.parts;
    return (isFull && leader !== null && leader !== node.self.name) || !replica.isMember();
  }

  /** Lists the members for etcd clients. Waits briefly for missing URLs, since clients adopt them as endpoints. */
  private async members(): ReturnType<ApiDeps["members"]> {
    const { node, replica } = this.parts;
    const urls = (): (string | null)[] =>
      allMembers(replica.map()).map(({ id }) => this.store.urlOf(id));
    for (const untilMs = performance.now() + ANNOUNCED_MS; performance.now() < untilMs;) {
      if (!urls().includes(null)) break;
      await sleep(MAINTAIN_MS / 4);
    }
    const map = replica.map();
    return allMembers(map).map(({ id }) => {
      const peer = node.members.find(({ name }) => name === id)?.peer;
      return {
        name: id,
        peer: peer === undefined ? id : endpointText(peer),
        url: this.store.urlOf(id) ?? "",
        votes: !isNonVoter(map, id),
      };
    });
  }

  private async maintain(): Promise<void> {
    const { node, replica, keepsLeases } = this.parts;
    const { store, closed } = this;
    const self = node.self.name;
    let kind: JobKind = "watch";
    for (let hasMore = false; !closed.signal.aborted;) {
      if (!hasMore) await nextBeat(MAINTAIN_MS, closed.signal, kind);
      kind = "watch";
      hasMore = false;
      const { leader, round } = replica.facts();
      const term = `${leader} ${round}`;
      if (leader !== null && term !== this.leaders.last) {
        this.leaders.last = term;
        this.leaders.count++;
      }
      try {
        if (closed.signal.aborted || !replica.hasQuorum()) continue;
        const state = store.state();
        const url = etcdUrlOf(node) ?? ""; // the member may have got a new address
        // Leases expire and restores are abandoned without a write, and watches read without one.
        if (!state?.leaseCount && !state?.restore && store.watches.count === 0) kind = "upkeep";
        if (state === null) continue;
        await store.keepWatched();
        if (replica.facts().isSettledLeader)
          hasMore = await store.maintain(node.historyBytes, keepsLeases);
        if (store.urlOf(self) !== url) await store.command({ kind: "announce", node: self, url });
      } catch (error) {
        if (!(error instanceof EngineError)) throw error; // an EngineError is retried in the next round
      }
    }
  }
}
