/**
 * A node's replica at run time: Paxos and store sync as one core, next to the daemon
 * (docs/design/paxos.md, docs/design/store-sync.md). It shares the daemon's disk but has its own
 * driver and links, so a vote never waits for a merge chunk. Only the replica uses the store.
 */

import { setTimeout as sleep } from "node:timers/promises";
import type { PinnedSnapshot, SnapshotProvider } from "../../admin/store-rows.ts";
import { StoreTrees } from "../../admin/store-trees.ts";
import type { Tracer } from "../../admin/trace.ts";
import {
  assembleMember,
  isBatchable,
  MEMBER_RENEW_TIMER,
  type MemberCore,
  type MemberRequest,
} from "../../assembly/member.ts";
import { utf8 } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { initialVoters, type MemberConfig, type NodeConfig } from "../../config/config.ts";
import type { CallReplica } from "../../kv/api/routes.ts";
import type { AppliedStore } from "../../kv/api/watch.ts";
import { type ReplicaView, replicaView, requireNotSyncing } from "../../operations/replica-view.ts";
import { monotonicMs } from "../../os/clock.ts";
import { random } from "../../os/random.ts";
import { FINALIZE_OPS } from "../../paxos/cluster/finalized.ts";
import { PAXOS_TIMING, type PaxosConfig } from "../../paxos/config.ts";
import { APPLY_LAG_MAX, APPLY_PAUSE_FACTOR } from "../../paxos/history.ts";
import {
  type RowSpan,
  type UnappliedChanges,
  unappliedIn,
} from "../../paxos/services/large-read.ts";
import { overlaysAt } from "../../paxos/services/view.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { KEEP_COUNT } from "../../paxos/trim.ts";
import { acceptsKeys } from "../../store/keys.ts";
import type { PauseCall } from "../../sync/pause.ts";
import { DEFAULT_LIMITS, SYNC_TIMING, type SyncConfig } from "../../sync/state.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { BIRTH_BYTES } from "../../wire/paxos-messages.ts";
import { CORE_TICK_BUDGET_MS, type Driver, openDriver } from "../driver.ts";
import { MemberLinks } from "../link/member-links.ts";
import { isBackup } from "../store/backup-mark.ts";
import { birthOf } from "../store/birth.ts";
import type { Disk } from "../store/disk.ts";
import {
  CLIENT_READ_LIMITS,
  COMPARISON_LIMITS,
  dumpLimits,
  holdSnapshot,
  type SnapshotLimits,
} from "./held-snapshot.ts";
import { withRowCache } from "./recent-rows.ts";
import { ReplicaTrace } from "./trace.ts";

/** The first bytes of the cluster's id that every message carries. */
const CLUSTER_BYTES = 8;
const NONCE_BYTES = 8;
/** The most KV watchers woken in one batch. Batches are spaced out, so that Paxos gets half of the time. */
const WOKEN_MAX = 16;
/** The limit on snapshots open for store comparisons and dumps. Each pins the pages that later commits free. */
const PINNED_MAX = 4;
/** A store that receives no decided versions for this long counts as stuck. This outlasts an election. */
const STUCK_MS = 4_000;
/** A stopping node waits this long for chosen versions to reach its store. */
const LAST_COMMIT_MS = 2_000;

export type Replica = ReplicaView &
  Pick<Driver<WireRequest, Answer>, "request" | "waits" | "ended" | "close"> & {
    /** Sends a request on behalf of this node's own clients. */
    readonly ask: CallReplica;
    readonly birth: Uint8Array;
    /** Whether a peer's request should be routed to the replica. */
    handles(body: WireRequest): boolean;
    /** Returns the chosen changes in these ranges that are not yet applied to the store. Throws like `chosen`. */
    unapplied(spans: readonly RowSpan[]): UnappliedChanges;
    /** Pins a store snapshot for a client's long read. The caller must limit how many are open. */
    hold(): PinnedSnapshot;
    /** Pins a store snapshot for a full dump, which may take any time while it makes progress. */
    pinDump(): PinnedSnapshot;
    /** Adds a listener that is called, within the core's step, when a version is chosen. */
    onChosen(listener: () => void): void;
    /** Drops the links to members whose keys or addresses have changed. The next send reconnects. */
    cutLinks(members: readonly NodeId[]): void;
    /** Requests a forced sync of this store. The sync rules decide whether it happens. */
    force(): Promise<Answer>;
    /** Pauses this store's sync, or lets it go on. */
    changePause(call: PauseCall): Promise<Answer>;
    /** The applied state, for watchers. */
    readonly store: AppliedStore & SnapshotProvider;
    /** Digests of the store, for remote comparisons. */
    readonly trees: StoreTrees;
    readonly trace: Tracer;
  };

export type ReplicaHooks = {
  readonly mark: (name: string, text?: string) => void;
  readonly linkLost: (peer: NodeId, reason: EngineError) => void;
  /** Whether the disk is low on space. The value is cached, since the core reads it at every step. */
  readonly isLowOnSpace: () => boolean;
};

export function openReplica(node: NodeConfig, disk: Disk, hooks: ReplicaHooks): Replica {
  readAccepts(disk);
  const paxos = paxosConfig(node, birthOf(disk, node.dir));
  const registers = [{ log: node.merge.log, epoch: node.merge.epoch, primary: node.merge.primary }];
  const isWatched = (): boolean => applied.isWatched;
  const core = assembleMember({
    paxos,
    registers,
    sync: syncConfig(paxos, node),
    views: disk.views(),
    isLowOnSpace: hooks.isLowOnSpace,
    roomBytes: () => disk.storeRoomBytes(),
    isWatched,
  });
  const links = new MemberLinks(node, hooks.linkLost);
  const stepDisk = withRowCache(disk, utf8("table/"));
  const applied = new AppliedReplica(core, { ...stepDisk, views: () => disk.views() });
  const trace = new ReplicaTrace();
  /**
   * An unanswered write may have reached other nodes, so it must not be reported as definitely not
   * done.
   */
  const unanswered = (body: MemberRequest, cause: EngineError): EngineError =>
    core.mayWrite(body)
      ? new EngineError("PAXOS_OUTCOME_UNKNOWN", cause.message, { cause })
      : cause;
  const driver = openDriver({
    core: trace.watch(applied.watched),
    disk: stepDisk,
    connect: links.connect,
    mark: hooks.mark,
    joins: isBatchable,
    turnMs: CORE_TICK_BUDGET_MS,
    upkeepTimer: MEMBER_RENEW_TIMER, // only a node without peers rests, and its lease goes to nobody
    unanswered,
  });
  driver.start();
  let isRunning = true;
  void driver.ended.then(() => {
    isRunning = false;
  });
  const request: Replica["request"] = (from, body, timeoutMs) =>
    driver.request(from, body, timeoutMs);
  const view = replicaView({
    core,
    monotonicMs,
    read(work) {
      using snap = stepDisk.snapshot();
      return work(snap);
    },
    refusalOf: (member) => links.refusalOf(member),
  });
  return {
    ...view,
    request,
    ask: (body, timeoutMs) => request(CLIENT, body, timeoutMs),
    birth: paxos.birth,
    ended: driver.ended,
    waits: () => driver.waits(),
    handles: core.handles,
    chosen: (work) => {
      applied.mustBeOpen();
      return view.chosen(work);
    },
    unapplied: (spans) =>
      applied.read((snap) => {
        const { state } = core;
        return unappliedIn(overlaysAt({ state, snap }, state.last), spans, state.last);
      }),
    hold: () => applied.hold(CLIENT_READ_LIMITS),
    pinDump: () => applied.pin(dumpLimits(() => disk.storeRoomBytes())),
    onChosen: (listener) => void applied.onChosen.push(listener),
    // The disk is closed once the driver has ended.
    voteless: () => (isRunning ? view.voteless() : null),
    cutLinks: (members) => links.cut(members),
    force: () => driver.request(CLIENT, { kind: "sync.force" }),
    changePause: (call) => driver.request(CLIENT, call),
    store: applied,
    trees: new StoreTrees(applied),
    trace,
    close: async () => {
      // Wait until chosen versions are applied: a non-voter has no other durable copy of them.
      if (isRunning)
        await applied.moved(core.state.last - 1, LAST_COMMIT_MS, new AbortController().signal);
      trace.close();
      applied.close();
      links.close();
      await driver.close();
    },
  };
}

/**
 * Wakes watchers when a step of the core has applied something. They read the disk, never the core.
 */
class AppliedReplica implements AppliedStore, SnapshotProvider {
  /** The core, wrapped so that every step is observed. */
  readonly watched: MemberCore;
  readonly onChosen: (() => void)[] = [];
  private readonly core: MemberCore;
  private readonly disk: Pick<Disk, "snapshot" | "views">;
  private readonly waiting = new Set<{ behind: number; resolve(): void }>();
  /** One group of watchers was woken, and the next is waiting for its turn. */
  private isWaking = false;
  /** When this replica last had a leader and free space, and so could apply new versions. */
  private followedMs = monotonicMs();
  private pinned = 0;
  private isClosed = false;

  constructor(core: MemberCore, disk: Pick<Disk, "snapshot" | "views">) {
    this.core = core;
    this.disk = disk;
    this.watched = { ...core, step: (event, snap) => this.step(event, snap) };
  }

  get isWatched(): boolean {
    return this.waiting.size > 0;
  }

  read<T>(work: (snap: Snapshot) => T): T {
    this.mustBeWhole();
    using snap = this.disk.snapshot();
    return work(snap);
  }

  stuck(): string | null {
    return monotonicMs() - this.followedMs > STUCK_MS ? hindranceOf(this.core.state) : null;
  }

  pin(limits = COMPARISON_LIMITS): PinnedSnapshot {
    if (this.pinned >= PINNED_MAX)
      throw new EngineError(
        "LOG_BUSY",
        `too many store comparisons are running on this node (limit ${PINNED_MAX})`,
      );
    const held = this.hold(limits);
    this.pinned++;
    const close = (): void => {
      this.pinned--;
      held.close();
    };
    return { ...held, close };
  }

  hold(limits: SnapshotLimits): PinnedSnapshot {
    this.mustBeWhole();
    const held = holdSnapshot(this.disk.views(), limits, monotonicMs);
    const stepped = (): void => {
      this.mustBeOpen();
      held.stepped();
    };
    return { ...held, stepped };
  }

  mustBeOpen(): void {
    if (this.isClosed) throw new EngineError("NOT_READY", "this node is stopping");
  }

  private mustBeWhole(): void {
    this.mustBeOpen();
    requireNotSyncing(this.core);
  }

  async pause(ms: number, signal: AbortSignal): Promise<void> {
    // An abort just ends the pause.
    await sleep(ms, undefined, { signal, ref: false }).catch(() => {});
  }

  async moved(behind: number, withinMs: number, signal: AbortSignal): Promise<void> {
    if (
      this.isClosed ||
      signal.aborted ||
      (this.core.state.applying.applied > behind && !this.isWaking)
    )
      return;
    const { promise, resolve: end } = Promise.withResolvers<void>();
    const resolve = (): void => end();
    const timer = setTimeout(resolve, withinMs);
    const waiter = { behind, resolve };
    this.waiting.add(waiter);
    signal.addEventListener("abort", resolve, { once: true });
    await promise;
    signal.removeEventListener("abort", resolve);
    clearTimeout(timer);
    this.waiting.delete(waiter);
  }

  close(): void {
    this.isClosed = true;
    this.wake(true);
  }

  private step(...[event, snap]: Parameters<MemberCore["step"]>): ReturnType<MemberCore["step"]> {
    const { phase, last } = this.core.state;
    const { applied } = this.core.state.applying;
    const effects = this.core.step(event, snap);
    const { state } = this.core;
    if (hindranceOf(state) === null) this.followedMs = event.monotonicMs;
    if (this.waiting.size > 0 && (state.applying.applied !== applied || state.phase !== phase))
      this.wake(state.phase !== phase);
    if (state.last !== last) for (const listener of this.onChosen) listener();
    return effects;
  }

  private wake(all: boolean): void {
    if (all) for (const each of this.waiting) each.behind = -1;
    if (this.isClosed || !this.isWaking) this.wakeSome();
  }

  /** Wakes the longest-waiting watchers first. */
  private wakeSome(): void {
    const beganMs = monotonicMs();
    this.isWaking = false;
    let count = 0;
    for (const waiter of this.waiting) {
      if (waiter.behind >= this.core.state.applying.applied) continue;
      if (++count > WOKEN_MAX && !this.isClosed) {
        this.isWaking = true;
        setImmediate(() => setTimeout(() => this.wakeSome(), monotonicMs() - beganMs)); // the woken waiters finish their reads first
        return;
      }
      this.waiting.delete(waiter);
      waiter.resolve();
    }
  }
}

function hindranceOf({ phase, applying }: PaxosState): string | null {
  if (applying.refusedUpTo !== null) return "its store is full";
  return phase === "following" || phase === "leading" ? null : "it knows no leader";
}

/** Reads the journal, so that damage is reported before the node reports ready. */
function readAccepts(disk: Disk): void {
  using snap = disk.snapshot();
  snap.get("accepts", acceptsKeys.vote());
}

/** Builds a Paxos probe, which any member answers in any state. */
export const probeRequestOf = ({ clusterId }: NodeConfig): RequestOf<"paxos.probe"> => ({
  kind: "paxos.probe",
  cluster: clusterId.slice(0, CLUSTER_BYTES),
  epoch: 0,
  birth: new Uint8Array(BIRTH_BYTES),
});

function paxosConfig(node: NodeConfig, birth: Uint8Array): PaxosConfig {
  return {
    cluster: node.clusterId.slice(0, CLUSTER_BYTES),
    self: node.self.name,
    birth,
    isBackup: isBackup(node.dir),
    members: initialVoters(node),
    foundingOps: FINALIZE_OPS,
    timing: PAXOS_TIMING,
    keepCount: KEEP_COUNT,
    lagCount: APPLY_LAG_MAX,
    restFactor: APPLY_PAUSE_FACTOR,
  };
}

/**
 * Builds the store sync config. Its member list follows `config.toml`, so that a newly added node can
 * serve as a source even if the local store does not list it yet.
 */
function syncConfig({ cluster, self, birth }: PaxosConfig, node: NodeConfig): SyncConfig {
  const nonce = random(NONCE_BYTES);
  const fixed = {
    cluster,
    self,
    birth,
    nonce,
    limits: DEFAULT_LIMITS,
    timing: SYNC_TIMING,
    isResuming: true,
    holdsAll: false,
    mode: node.syncMode,
  };
  return {
    ...fixed,
    get members() {
      const rankOf = ({ voter }: MemberConfig): number => voter?.number ?? Number.MAX_SAFE_INTEGER;
      return node.members.toSorted((a, b) => rankOf(a) - rankOf(b)).map(({ name }) => name);
    },
  };
}
