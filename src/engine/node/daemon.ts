/**
 * A node's process. It locks the directory, opens the disk, hosts the daemon core, serves links and
 * HTTP and, on the primary, runs the merge loop as a child. The admin port answers from the start,
 * so that an operator can see what the node is waiting for. Shutdown closes everything in reverse
 * order. If the core halts, the process exits with that error code.
 */

import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { assembleDaemon, type DaemonAnswer, type DaemonRequest } from "../assembly/assemble.ts";
import { toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { CLIENT, type NodeId } from "../base/ids.ts";
import { type AdminReplica, answerAdmin, type Health, type Missing } from "../gateway/admin.ts";
import type { HttpRequest } from "../gateway/http-types.ts";
import { type LogStatus, logStatus } from "../gateway/log-status.ts";
import type { MemberKeys, NewMember } from "../gateway/operate.ts";
import type { MergeConfig } from "../merge/config.ts";
import type { Answer } from "../wire/messages.ts";
import type { NodeConfig } from "./config/config.ts";
import { LiveConfig } from "./config/live-config.ts";
import { removeRunning, writeRunning } from "./config/running.ts";
import { type Disk, openDisk } from "./disk/disk.ts";
import { pollBetweenFlushes } from "./disk/flush.ts";
import { markForRecheck, mustBeClearable, recheck, scrub } from "./disk/recheck.ts";
import { type Driver, describeFailure, openDriver } from "./driver.ts";
import { HTTP_LIMITS, type HttpServer, listenHttp } from "./http/server.ts";
import { type Listener, listenLinks } from "./link/listener.ts";
import { identityOf, MemberLinks } from "./link/member-links.ts";
import { type MergeChild, startMergeChild } from "./merge/child.ts";
import { latchAfterSyncFailure } from "./merge/latch.ts";
import { answerLog } from "./merge/log-routes.ts";
import { endpointText } from "./os/endpoint.ts";
import { lockFile } from "./os/lock.ts";
import { type DecidedMembers, watchDecidedMembers } from "./replica/decided-members.ts";
import { missingOf, step } from "./replica/health.ts";
import { openReplica, type Replica } from "./replica/replica.ts";
import { mustBeOnlyOne } from "./replica/twin.ts";
import { metricsOf, type NodeView, statusOf } from "./report.ts";
import { S3Host } from "./s3/host.ts";
import { Volumes } from "./volume/volumes.ts";

/** How often free disk space is checked. */
const SPACE_EVERY_MS = 1_000;
/** How often store snapshots held by dead processes are released. */
const READERS_EVERY_MS = 60_000;
/**
 * How often a slow start reports progress: well within the time that `cairn up` waits for output.
 */
const PROGRESS_EVERY_MS = 10_000;
/** A killed member also aborts a handshake, but not this many times in a row. */
const REFUSALS_TOLD = 3;
/** Requests that are open when the node is told to stop get this long to finish. */
const GRACE_MS = 2_000;

export type DaemonOptions = {
  /** Whether the primary runs the merge loop. */
  readonly merge: boolean;
  /**
   * Mirror the replicated store in memory while it has at most this many bytes, and check every
   * read against the mirror.
   */
  readonly paranoidBytesMax?: number | undefined;
  /** Shown by `/status`. */
  readonly version: string;
  /** Prints one log line. */
  readonly note: (text: string) => void;
};

export type ReadyLine = {
  readonly event: "ready";
  readonly id: NodeId;
  readonly pid: number;
  readonly dir: string;
  readonly admin: string;
  readonly peer: string;
  readonly log: string;
  /** `nbd://host:port`; null without `listen.nbd`. */
  readonly nbd: string | null;
  readonly s3: string | null;
};

export type Daemon = {
  readonly ready: ReadyLine;
  /** Rejects with the code that the node halted with; resolves after `close`. */
  readonly ended: Promise<void>;
  close(): Promise<void>;
};

/** Throws NODE_RUNNING or the error of any component, and then leaves nothing open. */
export async function startDaemon(node: NodeConfig, options: DaemonOptions): Promise<Daemon> {
  const daemon = new NodeDaemon(node, options);
  try {
    await daemon.open();
    return daemon;
  } catch (error) {
    await daemon.close();
    throw error;
  }
}

class NodeDaemon implements Daemon {
  readonly ended: Promise<void>;
  private readonly config: LiveConfig;
  private readonly node: NodeConfig;
  private readonly options: DaemonOptions;
  private readonly settle: { resolve(): void; reject(error: unknown): void };
  /** Everything that was opened, to be closed in reverse order. */
  private readonly closers: (() => Promise<unknown> | unknown)[] = [];
  /** The links of the log's core. The replica has its own. */
  private links: MemberLinks | null = null;
  private closing: Promise<void> | null = null;
  private missing: Missing[] = [
    step("store", "open", 0, "the store is being opened"),
    step("cluster", "listen", 50, "the peer port is not open yet"),
  ];
  private replica: Replica | null = null;
  private readonly s3: S3Host;
  private readonly startedMs = performance.now();
  private readonly boot = toHex(crypto.getRandomValues(new Uint8Array(16)));
  /** Consecutive failed handshakes with each member. */
  private readonly refusals = new Map<NodeId, number>();
  private readonly marks = new Map<string, number>();
  private ports = { peer: 0, admin: 0, log: 0 };
  private disk: Disk | null = null;
  private listener: Listener | null = null;
  private volumes: Volumes | null = null;
  private merge: MergeChild | null = null;
  private decided: DecidedMembers | null = null;
  private isSpaceLow: boolean | null = null;
  private isCrowded = false;

  constructor(node: NodeConfig, options: DaemonOptions) {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.ended = promise;
    this.ended.catch(() => {}); // not unhandled: no one may be awaiting it yet
    this.settle = { resolve, reject };
    this.config = new LiveConfig(node);
    this.node = this.config.node;
    this.options = options;
    this.s3 = new S3Host(this.node, {
      health: () => this.health(),
      mark: (name, text) => this.mark(name, text),
      note: options.note,
      halt: (error) => this.halt(error),
    });
  }

  get ready(): ReadyLine {
    const { self, dir } = this.node;
    // The advertised addresses, with the ports that were actually bound.
    const at = (port: "admin" | "peer" | "log"): string =>
      endpointText({ host: self[port].host, port: this.ports[port] });
    return {
      event: "ready",
      id: self.name,
      pid: process.pid,
      dir,
      admin: `http://${at("admin")}`,
      peer: at("peer"),
      log: `http://${at("log")}/log`,
      nbd: this.volumes?.uri ?? null,
      s3: this.s3.url,
    };
  }

  async open(): Promise<void> {
    const { node, options } = this;
    const lock = await lockFile(join(node.dir, "lock.node"), { busy: "NODE_RUNNING" });
    this.closers.push(() => lock.release());
    await removeRunning(node.dir); // left by a run that was killed
    await mustBeOnlyOne(node);
    const admin = await this.listenAdmin();
    this.closers.push(() => this.s3.close());
    await this.s3.listen();
    await mkdir(join(node.dir, node.merge.folder), { recursive: true });
    const disk = await openDisk(node.dir, {
      create: false,
      paranoidBytesMax: options.paranoidBytesMax,
    });
    this.disk = disk;
    this.closers.push(() => disk.close());
    await this.recheck(disk);
    this.missing = this.missing.filter(({ task }) => task !== "store");
    const core = this.openCore(disk);
    pollBetweenFlushes(node.pollUs);
    const replica = this.openReplica(disk);
    this.s3.open(disk, replica);
    const listener = await this.listenPeers(core, replica);
    this.openVolumes(disk, replica);
    const log = await this.listenLog(disk, core);
    this.ports = { peer: listener.port, admin: admin.port, log: log.port };
    this.closers.push(() => this.s3.close()); // its requests end while the replica still runs
    this.watchDisk(disk, core);
    this.scrub(disk);
    const isWhole = (): boolean => !replica.sync().synchronizing;
    const decided = watchDecidedMembers(disk, node, {
      isWhole,
      take: (edit) => this.relink(this.config.take(edit)),
      note: options.note,
    });
    this.decided = decided;
    this.closers.push(() => decided.close());
    const merges = options.merge && node.self.roles.includes("primary");
    await this.sayRunning(() => merges && this.closing === null && this.startMerge());
    if (this.closing !== null) return this.endEarly(this.closing);
    this.missing = [];
  }

  /**
   * A core halted during startup. Closes whatever was opened since, and fails the start with the
   * core's error.
   */
  private async endEarly(closing: Promise<void>): Promise<void> {
    await closing;
    await this.closeAll();
    return this.ended;
  }

  close(): Promise<void> {
    this.closing ??= this.closeAll().then(this.settle.resolve, this.settle.reject);
    return this.closing;
  }

  private async closeAll(): Promise<void> {
    this.missing = [step("store", "stop", 0, "the node is stopping")];
    const failures: unknown[] = [];
    // one failure (say, a disk that became read-only) must not leave the rest open, or the process
    // would live on without answering
    for (let closer = this.closers.pop(); closer !== undefined; closer = this.closers.pop()) {
      try {
        await closer();
      } catch (error) {
        failures.push(error);
      }
    }
    if (failures.length > 0) throw failures[0];
  }

  /** This is slow for a large store, so it reports progress to whoever is waiting for the node. */
  private async recheck(disk: Disk): Promise<void> {
    let rows = 0;
    const timer = setInterval(
      () =>
        this.options.note(
          `checking every row after a failed write or a damaged row: ${rows} so far`,
        ),
      PROGRESS_EVERY_MS,
    );
    try {
      const checked = await recheck(this.node.dir, disk, (count) => {
        rows = count;
      });
      if (checked !== null)
        this.options.note(
          `checked ${checked} rows after a failed write or a damaged row: every checksum is right`,
        );
    } finally {
      clearInterval(timer);
    }
  }

  private scrub(disk: Disk): void {
    const stop = new AbortController();
    this.closers.push(() => stop.abort());
    scrub(this.node.dir, disk, stop.signal, (rows) =>
      this.mark("store.read-whole", `${rows} rows`),
    ).catch((error: unknown) => {
      const { code, detail } = describeFailure(error);
      this.halt(new EngineError(code, detail));
    });
  }

  private openCore(disk: Disk): Driver<DaemonRequest, DaemonAnswer> {
    const { node } = this;
    const config: MergeConfig = {
      ...node.merge,
      boot: this.boot,
      get storages() {
        return node.merge.storages; // the current ones: a removed node stores nothing for others
      },
      get storagequorum() {
        return node.merge.storagequorum;
      },
    };
    const links = new MemberLinks(node, this.linkLost);
    this.links = links;
    const core = openDriver({
      core: assembleDaemon(config),
      disk,
      connect: links.connect,
      mark: (name) => this.mark(name),
    });
    this.closers.push(async () => {
      links.close();
      await core.close();
    });
    void core.ended.then(
      (end) => end.kind === "halt" && this.halt(new EngineError(end.code, end.detail)),
    );
    core.start();
    return core;
  }

  /** After the peer port, so that they can still hear acks while they stop. */
  private openVolumes(disk: Disk, replica: Replica): void {
    const volumes = new Volumes({
      config: this.node,
      disk,
      replica,
      mark: (name, text) => this.mark(name, text),
      note: this.options.note,
      halt: (error) => this.halt(error),
    });
    this.volumes = volumes;
    this.closers.push(() => volumes.close());
    volumes.listen();
  }

  private openReplica(disk: Disk): Replica {
    const hooks = {
      mark: (name: string, text?: string) => this.mark(name, text),
      linkLost: this.linkLost,
      isCrowded: () => this.isCrowded,
    };
    const replica = openReplica(this.node, disk, hooks);
    this.replica = replica;
    this.closers.push(() => replica.close());
    void replica.ended.then(
      (end) => end.kind === "halt" && this.halt(new EngineError(end.code, end.detail)),
    );
    return replica;
  }

  /** A halted core or disk ends the node: it stops answering, and the process reports why. */
  private halt(error: EngineError): void {
    this.settle.reject(error);
    if (error.code === "STORE_SYNC_FAILED") {
      markForRecheck(this.node.dir, error.message);
      void latchAfterSyncFailure(this.node, error.message); // the process exits afterwards
    }
    void this.close();
  }

  private async listenAdmin(): Promise<HttpServer> {
    const { listen, adminToken } = this.node;
    let asked: AdminReplica | null = null;
    const view = {
      token: adminToken,
      hosts: [listen.admin.host.includes(":") ? `[${listen.admin.host}]` : listen.admin.host],
      health: () => this.health(),
      status: () => statusOf(this.view()),
      metrics: () => [
        ...metricsOf(this.view()),
        ...(this.volumes?.metrics() ?? []),
        ...this.s3.metrics(),
      ],
      volumes: () => (this.closing === null ? (this.volumes?.node ?? null) : null),
      s3: (request: HttpRequest) => this.s3.answerAdmin(request),
      replica: () => {
        const { replica, disk } = this;
        if (replica === null || disk === null || this.closing !== null) return null;
        const { ask, store, trees, trace } = replica;
        asked ??= {
          ask,
          force: () =>
            mustBeClearable(disk, () => this.closing !== null).then(() => replica.force()),
          takeKeys: async (told: MemberKeys | null, isDecided: boolean) => {
            const changed = await this.relink(this.config.takeKeys(told));
            if (told !== null) this.decided?.told(told.id, isDecided);
            return changed;
          },
          checkAdded: (member: NewMember) => this.config.checkAdded(member),
          checkRemoved: (id: string, voters: readonly string[]) =>
            this.config.checkRemoved(id, voters),
          store,
          trees,
          trace,
        };
        return asked;
      },
    };
    return this.serve(await listenHttp(listen.admin, (request) => answerAdmin(request, view)));
  }

  private async listenLog(
    disk: Disk,
    core: Driver<DaemonRequest, DaemonAnswer>,
  ): Promise<HttpServer> {
    const { node } = this;
    const ask = async (body: DaemonRequest): Promise<DaemonAnswer> => {
      // no one would fetch the entries for which it issues receipts
      if (body.kind === "add" && this.replica?.isMember() === false)
        throw new EngineError("NOT_READY", `${node.self.name} is not a member of the cluster`);
      return core.request(CLIENT, body);
    };
    return this.serve(
      await listenHttp(node.listen.log, answerLog({ node, disk, ask }), HTTP_LIMITS),
    );
  }

  private serve(server: HttpServer): HttpServer {
    this.closers.push(() => server.close(GRACE_MS));
    return server;
  }

  private async listenPeers(
    core: Driver<DaemonRequest, DaemonAnswer>,
    replica: Replica,
  ): Promise<Listener> {
    const { node } = this;
    const listener = await listenLinks({
      ...node.listen.peer,
      identity: identityOf(node),
      allow: () => this.config.allowed(),
      onRequest: (from, body) => {
        if (replica.handles(body)) return replica.request(from, body);
        if (this.s3.handles(body)) return this.s3.request(body);
        if (body.kind === "storage.ready") this.merge?.ready(from);
        return core.request(from, body).then(wireAnswer);
      },
      onStream: (from, body, channel) => this.volumes?.accept(from, body, channel) ?? null,
      onRefused: (reason) => this.mark(`link.refused.${reason.code}`, reason.message),
    });
    this.listener = listener;
    this.closers.push(() => listener.close());
    this.missing = this.missing.filter(({ task }) => task !== "cluster");
    return listener;
  }

  /**
   * Tells the storage role when the disk becomes too full to accept entries, and when it has room
   * again.
   */
  private watchDisk(disk: Disk, core: Driver<DaemonRequest, DaemonAnswer>): void {
    const look = (): void => {
      this.isCrowded = disk.isCrowded();
      const low = disk.isNearlyFull();
      if (low === this.isSpaceLow) return;
      this.isSpaceLow = low;
      if (low)
        this.options.note(
          `only ${disk.freeBytes()} bytes are free on the disk of ${this.node.dir}: new entries are rejected; accepted ones are still merged`,
        );
      // Fails only if the node is stopping.
      core.request(CLIENT, { kind: "space", low }).catch(() => {});
    };
    look();
    const timers = [
      setInterval(look, SPACE_EVERY_MS),
      setInterval(() => disk.clearDeadReaders(), READERS_EVERY_MS),
    ];
    this.closers.push(() => {
      for (const timer of timers) clearInterval(timer);
    });
  }

  /**
   * Applies a change of members or keys in `config.toml`. The merge loop reads the config at
   * startup, so it is restarted.
   */
  private async relink(taking: Promise<readonly NodeId[]>): Promise<readonly NodeId[]> {
    const changed = await taking;
    this.links?.cut(changed);
    this.replica?.cutLinks(changed);
    this.volumes?.cutLinks(changed);
    this.s3.cutLinks(changed);
    const { merge } = this;
    if (changed.length > 0 && merge !== null) {
      // A concurrent change starts no second loop: the restarted one reads those keys too.
      this.merge = null;
      void merge.close().then(() => this.closing === null && this.startMerge());
    }
    return changed;
  }

  /**
   * Writes `running.json`, through which other processes find this one, then calls `begin` to start
   * those that need it. On a full disk the node still serves, and the file is written once there is
   * room.
   */
  private async sayRunning(begin: () => void): Promise<void> {
    const { dir } = this.node;
    const write = async (): Promise<EngineError | null> => {
      try {
        await writeRunning(dir, { pid: process.pid, boot: this.boot, ports: this.ports });
        return null;
      } catch (error) {
        if (!(error instanceof EngineError) || error.code !== "STORE_FULL") throw error;
        return error;
      }
    };
    const full = await write();
    this.closers.push(() => removeRunning(dir));
    if (full === null) return begin();
    this.options.note(`${full.message}; it will be written once there is space`);
    let timer: Timer | undefined;
    const later = (): void => {
      if (this.closing === null) timer = setTimeout(() => void again(), SPACE_EVERY_MS);
    };
    const again = async (): Promise<void> => {
      try {
        if ((await write()) === null) begin();
        else later();
      } catch (error) {
        const { code, detail } = describeFailure(error);
        this.halt(new EngineError(code, detail));
      }
    };
    later();
    this.closers.push(() => clearTimeout(timer));
  }

  private startMerge(): void {
    const child = startMergeChild(this.node.dir, this.options.note);
    this.merge = child;
    this.closers.push(() => child.close());
  }

  private readonly linkLost = (peer: NodeId, reason: EngineError): void => {
    this.mark(`link.lost.${reason.code}`, `${peer}: ${reason.message}`);
    const refusals = reason.code === "HANDSHAKE_FAILED" ? (this.refusals.get(peer) ?? 0) + 1 : 0;
    this.refusals.set(peer, refusals);
    if (refusals === REFUSALS_TOLD)
      this.options.note(`${reason.message} (compare [cluster] and [[member]] of both config.toml)`);
  };

  private mark(name: string, text?: string): void {
    this.marks.set(name, (this.marks.get(name) ?? 0) + 1);
    if (process.env["CAIRN_TRACE"] !== undefined)
      this.options.note(`${this.node.self.name}: ${text ?? ""} [${name}]`);
  }

  private health(): Health {
    const { replica } = this;
    const steps = replica === null ? this.missing : [...this.missing, ...missingOf(replica)];
    const missing = steps.length > 0 ? steps : this.s3.missing();
    return { ready: missing.length === 0, missing };
  }

  private view(): NodeView {
    const { node, options, replica, listener, marks, isSpaceLow } = this;
    const { admin, peer, log, nbd } = this.ready;
    return {
      node,
      version: options.version,
      uptimeMs: Math.round(performance.now() - this.startedMs),
      addresses: { admin, peer, log, nbd },
      health: this.health(),
      log: this.logStatus(),
      replica,
      listener,
      marks,
      isSpaceLow: isSpaceLow === true,
    };
  }

  private logStatus(): LogStatus | null {
    if (this.disk === null || this.closing !== null) return null;
    using snap = this.disk.snapshot();
    return logStatus(snap, { ...this.node.merge, boot: this.boot });
  }
}

/** Peers can only be sent answers that exist on the wire. */
function wireAnswer(answer: DaemonAnswer): Answer {
  if (answer.kind === "added")
    throw new EngineError("NOT_ALLOWED", "entries are added over HTTP, not by a peer");
  return answer;
}
