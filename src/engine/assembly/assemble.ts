/**
 * Assembly: binds each core to its state for a node's daemon, a merge step process and a
 * replica. Both drivers build their nodes here, so the simulator runs the code that ships. Uses no
 * clock, socket or file.
 */

import type { Clocks, Core, Effect, Event, Snapshot } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { OpenWait, Wait } from "../base/waits.ts";
import { revisionedKvService } from "../kv/service.ts";
import type {
  AddAnswer,
  AddRequest,
  DiskSpaceNotice,
  MergeConfig,
  StepResult,
} from "../log/merge/config.ts";
import { initialBackup, stepBackup } from "../log/merge/copy/backup.ts";
import { isReceiverRequest, stepReceiver } from "../log/merge/copy/receiver.ts";
import { initialReceiver } from "../log/merge/copy/state.ts";
import { findEntries } from "../log/merge/find.ts";
import { currentFence } from "../log/merge/promotion/follow.ts";
import { initialPromote, stepPromote } from "../log/merge/promotion/promote.ts";
import { stepDist } from "../log/merge/publish/dist.ts";
import { initialDist } from "../log/merge/publish/state.ts";
import {
  initialFetch,
  type QueueEnd,
  stepFetch,
  verifiedQueueEnd,
} from "../log/merge/queue/fetch.ts";
import { initialQueue, stepQueue } from "../log/merge/queue/queue.ts";
import { initialStorage, isStorageRequest, stepStorage } from "../log/merge/storage/storage.ts";
import {
  addWaits,
  backupWait,
  distWait,
  fetchWait,
  promoteWait,
  queueWait,
} from "../log/merge/waits.ts";
import type { PaxosConfig } from "../paxos/config.ts";
import {
  beginSync,
  endSync,
  isPaxosRequest,
  type ReplicaFacts,
  replicaFacts,
  setTrimHold,
  stepPaxos,
} from "../paxos/paxos.ts";
import { clusterService } from "../paxos/services/cluster.ts";
import { logService, type RegisterOwner } from "../paxos/services/log.ts";
import { serviceOf } from "../paxos/services/services.ts";
import { initialPaxos, type PaxosState } from "../paxos/state.ts";
import { hasAudits } from "../s3/audit/backlog.ts";
import { s3Service } from "../s3/metadata/service.ts";
import type { SyncCall, SyncDeps, SyncState } from "../sync/state.ts";
import { stepSync } from "../sync/sync.ts";
import { volumeService } from "../volume/service.ts";
import { type Answer, refused, type WireRequest } from "../wire/messages.ts";
import { EVERY_PART, partForEvent, stripPartNumber, tagWithPart } from "./parts.ts";
import { paxosWaits } from "./paxos-waits.ts";

/** Requests to a daemon, from peers and from its own node's HTTP server. */
export type DaemonRequest = WireRequest | AddRequest | DiskSpaceNotice;
export type DaemonAnswer = Answer | AddAnswer;
export type DaemonCore = Core<DaemonRequest, Answer, WireRequest, DaemonAnswer>;
export type StepCore = Core<never, Answer, WireRequest, StepResult>;
export type SyncCore = Core<WireRequest | SyncCall, Answer, WireRequest, Answer>;

/** A step of the merge: one process, run once. */
export type StepName =
  | { readonly step: "fetch"; readonly storage: NodeId }
  | { readonly step: "queue"; readonly givenUp?: ReadonlySet<string> }
  | { readonly step: "backup"; readonly secondary: NodeId }
  | { readonly step: "dist" }
  | { readonly step: "init" }
  /** Promotion is the only merge step that runs on a secondary. */
  | { readonly step: "promote"; readonly node: NodeId; readonly backupquorum: number };

type Part = {
  readonly handles: (body: DaemonRequest) => boolean;
  readonly step: (
    event: Event<DaemonRequest, Answer>,
    snap: Snapshot,
  ) => readonly Effect<WireRequest, DaemonAnswer>[];
};

/** A node's daemon: the storage role, its copy of the log, and `log.find`. */
export function assembleDaemon(config: MergeConfig): DaemonCore {
  const storage = initialStorage(config);
  const receiver = initialReceiver(config);
  const parts: Part[] = [
    {
      handles: isStorageRequest,
      step: (event, snap) =>
        stepStorage(
          storage,
          event as Event<WireRequest | AddRequest | DiskSpaceNotice, Answer>,
          snap,
        ),
    },
    {
      handles: isReceiverRequest,
      step: (event, snap) => stepReceiver(receiver, event as Event<WireRequest, Answer>, snap),
    },
    { handles: () => true, step: (event, snap) => stepFind(config, event, snap) },
  ];
  return {
    name: "daemon",
    memory: [storage, receiver],
    waits: (monotonicMs) => addWaits(storage, monotonicMs),
    step: (event, snap) => stepParts(parts, event, snap),
  };
}

function stepParts(
  parts: readonly Part[],
  event: Event<DaemonRequest, Answer>,
  snap: Snapshot,
): readonly Effect<WireRequest, DaemonAnswer>[] {
  const to = partForEvent(event, parts.length, (body) =>
    parts.findIndex((part) => part.handles(body)),
  );
  const own = stripPartNumber(event, parts.length);
  return parts.flatMap(({ step }, part) =>
    to === part || to === EVERY_PART
      ? step(own, snap).map((effect) => tagWithPart(effect, part, parts.length))
      : [],
  );
}

function stepFind(
  config: MergeConfig,
  event: Event<DaemonRequest, Answer>,
  snap: Snapshot,
): readonly Effect<WireRequest, DaemonAnswer>[] {
  if (event.kind !== "request") return [];
  const { body, id } = event;
  if (body.kind === "log.find")
    return [{ kind: "answer", id, body: found(config, body.hashes, snap) }];
  if (body.kind === "storage.ready")
    return [{ kind: "answer", id, body: { kind: "storage.noted" } }];
  return [
    {
      kind: "answer",
      id,
      body: refused("NOT_ALLOWED", `${config.self} does not answer ${body.kind} here`),
    },
  ];
}

/** For each storage node, where the fetcher's last run ended in its queue file, so that it need not reread it. */
export type CachedQueueEnds = Map<NodeId, QueueEnd | null>;

/** Answers `log.find`. A corrupt row fails the request, not the node: another node's copy may be intact. */
function found(config: MergeConfig, hashes: Uint8Array, snap: Snapshot): Answer {
  try {
    return findEntries(snap, config, hashes);
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    return refused(cause.code, `${config.self}: ${cause.message}`);
  }
}

/** Builds the core of a merge step. It must not touch a log whose epoch differs from that of its config. */
export function assembleStep(
  config: MergeConfig,
  name: StepName,
  ends: CachedQueueEnds = new Map(),
): StepCore {
  const core = bindStep(config, name, ends);
  const step: StepCore["step"] = (event, snap) => {
    const { epoch, primary } = event.kind === "start" ? currentFence(snap, config) : config;
    if (epoch === config.epoch) return core.step(event, snap);
    throw new EngineError(
      "MERGE_FENCED",
      `the log of ${config.self} follows ${primary} in epoch ${epoch}; this step is of epoch ${config.epoch}`,
    );
  };
  return { name: core.name, memory: core, step };
}

const stepWaits = (name: string, wait: Wait): OpenWait[] => [
  { id: null, request: `merge ${name}`, wait },
];

function bindStep(config: MergeConfig, name: StepName, ends: CachedQueueEnds): StepCore {
  switch (name.step) {
    case "fetch": {
      const { storage } = name;
      const state = initialFetch(config, storage, ends.get(storage) ?? null);
      const step: StepCore["step"] = (event, snap) => {
        const effects = stepFetch(state, event, snap);
        ends.set(storage, verifiedQueueEnd(state));
        return effects;
      };
      const waits = (): OpenWait[] => stepWaits(`fetch ${storage}`, fetchWait(state));
      return { name: `fetch.${storage}`, memory: state, waits, step };
    }
    case "queue": {
      const state = initialQueue(config, name.givenUp);
      return {
        name: "queue",
        memory: state,
        waits: () => stepWaits("queue", queueWait(state)),
        step: (event, snap) => stepQueue(state, event, snap),
      };
    }
    case "backup": {
      const state = initialBackup(config, name.secondary);
      return {
        name: `backup.${name.secondary}`,
        memory: state,
        waits: () => stepWaits(`backup ${name.secondary}`, backupWait(state)),
        step: (event, snap) => stepBackup(state, event, snap),
      };
    }
    case "promote": {
      const state = initialPromote(config, name.backupquorum);
      return {
        name: name.step,
        memory: state,
        waits: () => stepWaits(name.step, promoteWait(state)),
        step: (event, snap) => stepPromote(state, event, snap),
      };
    }
    case "dist":
    case "init": {
      const state = initialDist(config, name.step === "init");
      return {
        name: name.step,
        memory: state,
        waits: () => stepWaits(name.step, distWait(state)),
        step: (event, snap) => stepDist(state, event, snap),
      };
    }
  }
}

/**
 * A replica and its interface to store sync: `facts` out, and `hold`, `beginSync` and `endSync` in.
 */
export type ReplicaCore = Core<WireRequest, Answer, WireRequest, Answer> & {
  /** The Paxos state, which status reports and checkers may only read. */
  readonly state: PaxosState;
  /** Whether the replica handles this request. */
  handles(body: WireRequest): boolean;
  /** Whether a client's request may write. */
  mayWrite(body: WireRequest): boolean;
  facts(monotonicMs: number): ReplicaFacts;
  /** Sets the lowest version that a sync needs to be kept from trimming, or null for none. */
  hold(lowest: number | null): void;
  /** Makes the replica abstain from voting, because a store sync is starting or was left unfinished. */
  beginSync(clocks: Clocks, snap: Snapshot): readonly Effect<WireRequest, Answer>[];
  /** Lets the replica vote again, now that the store sync has finished and the store is complete. */
  endSync(clocks: Clocks, snap: Snapshot): readonly Effect<WireRequest, Answer>[];
};

/** Builds a Paxos replica with the services `cluster`, `kv`, `log`, `volume` and `s3`. */
export function assembleReplica(
  config: PaxosConfig,
  registers: readonly RegisterOwner[],
): ReplicaCore {
  const state = initialPaxos(config);
  const services = [
    clusterService,
    revisionedKvService,
    logService(registers, hasAudits),
    volumeService,
    s3Service,
  ];
  return {
    name: "replica",
    state,
    waits: (monotonicMs) => paxosWaits(state, monotonicMs),
    step: (event, snap) => stepPaxos(state, services, event, snap),
    handles: (body) => isPaxosRequest(services, body),
    mayWrite: (body) => (serviceOf(services, body)?.keysOf(body).length ?? 0) > 0,
    facts: (monotonicMs) => replicaFacts(state, monotonicMs),
    hold: (lowest) => setTrimHold(state, lowest),
    beginSync: (clocks, snap) => beginSync(state, services, clocks, snap),
    endSync: (clocks, snap) => endSync(state, services, clocks, snap),
  };
}

/** The store sync core. It reads Paxos through its dependencies, and Paxos reads it through its state. */
export function assembleSync(state: SyncState, deps: SyncDeps): SyncCore {
  return {
    name: "sync",
    memory: state,
    step: (event, snap) => stepSync(state, event, snap, deps),
  };
}
