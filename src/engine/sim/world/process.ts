/**
 * The data types of a simulated world: nodes with one disk each, the processes that share it, and
 * the points where a crash can be requested. Plain data and queries; only `world.ts` changes them.
 */
import type { Core, Effect, EventBody } from "../../base/effects.ts";
import type { ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { unreachable } from "../../base/invariant.ts";
import type { DiskImage, Flush } from "./disk.ts";
import type { Frame } from "./network.ts";

/** Name of the process that a message to a node reaches. */
export const DAEMON = "daemon";
/** The name of the process that runs the log's part of a whole node. It restarts alone under a new primary. */
export const LOG_PROCESS = "log";

/**
 * What can be on the agenda. A frame finds its process when it arrives. `cause` is the event that
 * put an item there (`causes.ts`); frames and writes carry their own.
 */
export type AgendaItem<In, Ans> =
  | {
      readonly kind: "event";
      readonly process: number;
      readonly event: EventBody<In, Ans>;
      readonly cause: number;
    }
  | { readonly kind: "frame"; readonly frame: Frame }
  | {
      readonly kind: "timer";
      readonly process: number;
      readonly timer: string;
      readonly armed: number;
      readonly cause: number;
    }
  | {
      /** A step of a task that runs beside the cores. Without a process, it runs outside the cluster. */
      readonly kind: "task";
      readonly process: number | null;
      readonly line: string;
      readonly work: () => void;
      readonly cause: number;
    }
  | { readonly kind: "flush"; readonly process: number; readonly queue: WriteQueue }
  | {
      readonly kind: "lost";
      readonly process: number;
      readonly peer: NodeId;
      readonly cause: number;
    };

/** A process's two write queues: the Paxos vote journal, and all else. Each keeps its writes in order (duty 3). */
export type WriteQueue = "accepts" | "store";
export const WRITE_QUEUES: readonly WriteQueue[] = ["accepts", "store"];

/** A write on its way to disk, and the effects of its step that wait for it (duty 2). */
export type PendingWrite<Send, Reply> = {
  readonly ticket: number;
  /** The number of the step that requested the write, within its process. */
  readonly step: number;
  readonly cause: number;
  readonly queue: WriteQueue;
  readonly flushes: readonly Flush[];
  /** Flushes `[0, next)` are on disk. */
  next: number;
  /** Whether the slow flush of an earlier vote has covered this write too, as in a group commit. */
  isInGroup?: boolean;
  /** Votes that arrive before this time share this write's flush. */
  groupOpenUntilMs?: number;
  waiting: Effect<Send, Reply>[];
};

/** The sender of a request, to which its one answer goes. */
export type RequestOrigin<Reply> =
  | { readonly kind: "client"; readonly call: ClientCall<Reply> }
  | {
      readonly kind: "process";
      readonly client: number;
      readonly server: NodeId;
      readonly requestId: number;
    };

/**
 * A local client's request. It is updated in place when it is answered, or lost with the process
 * that was asked.
 */
export type ClientCall<Reply> = {
  readonly node: NodeId;
  readonly service: string;
  state: "waiting" | "answered" | "lost";
  body: Reply | null;
  onAnswer?(body: Reply): void;
};

export type ProcessEnd<Reply> =
  | { readonly kind: "done"; readonly body: Reply }
  | {
      readonly kind: "halted";
      readonly code: ErrorCode | "BROKEN_INVARIANT";
      readonly detail: string;
    }
  | { readonly kind: "crashed" };

export type Process<In, Ans, Send, Reply> = {
  /** Number of this instance, unique in the world. */
  readonly id: number;
  readonly node: NodeId;
  /** The process's name: a service such as `daemon` or `register`, or a merge step such as `fetch.a`. */
  readonly name: string;
  readonly core: Core<In, Ans, Send, Reply>;
  /** When the process started, in virtual time. */
  readonly startedMs: number;
  /** Armed timers by name. `armed` distinguishes a timer from the one that it replaced. */
  readonly timers: Map<string, { readonly armed: number; readonly atMs: number }>;
  /** The pending writes in request order. The first of each queue is in progress. */
  readonly writes: PendingWrite<Send, Reply>[];
  /** Queues that have a flush on the agenda. */
  readonly flushing: Set<WriteQueue>;
  /** Requests that were not answered yet, by id. */
  readonly requests: Map<number, RequestOrigin<Reply>>;
  lastRequestId: number;
  /** Peers that this process has sent to and has not lost since. */
  readonly links: Set<NodeId>;
  stepCount: number;
  end: ProcessEnd<Reply> | null;
};

export type DiskFaults = {
  /** Nothing becomes durable while this is set. */
  paused: boolean;
  /**
   * While set, every write is refused for lack of space. With `store`, writes to `accepts` succeed,
   * since that journal is preallocated.
   */
  full: boolean | "store";
  /** The number of upcoming writes that will be refused for lack of space. */
  fullNext: number;
  /** The number of upcoming flushes that will fail, which halts their process. */
  failNext: number;
  /** Each flush takes this much longer. */
  flushMs: number;
};

export type SimNode<In, Ans, Send, Reply> = {
  readonly id: NodeId;
  disk: DiskImage;
  /** The disk's faults, which scenarios and seeds set. */
  readonly faults: DiskFaults;
  /** Saved copies of the node's directory, by name. */
  readonly saved: Map<string, DiskImage>;
  /** Long-running processes by name, started with the node. */
  readonly services: Map<string, () => Core<In, Ans, Send, Reply>>;
  /** The IDs of the node's running processes, by name. */
  readonly running: Map<string, number>;
  /** The offset of the node's wall clock from virtual time. */
  clockSkewMs: number;
  /**
   * The speed of this node's clock and timers relative to virtual time. Real clocks are off by far
   * less than 10 %.
   */
  clockRate: number;
  /** The share of a core that the node gets (`cpu-share.ts`). */
  cpuPercent: number;
  /** Whether the node is frozen, as by SIGSTOP. Its events wait until it resumes. */
  paused: boolean;
  /** When the node's last pause ended. */
  resumedAtMs: number;
  /** Since when the paused node is suspended, or null. Its timers stand still meanwhile. */
  suspendedAtMs: number | null;
  /** The total time of the node's earlier suspends. */
  sleptMs: number;
  /** The name of a process that is frozen, even after a restart, while the rest of the node runs. */
  stuckProcess: string | null;
  /** Nothing starts on a node whose directory was deleted. */
  hasDirectory: boolean;
  /** How often the node's power was cut, also while it was down. */
  crashCount: number;
};

export type BoundaryKind =
  | "send"
  | "answer"
  | "arm"
  | "disarm"
  | "done"
  | "halt"
  | "mark"
  | "commit"
  | "append"
  | "replace"
  | "rename";

/**
 * A point at which something crashes: the nth boundary that matches all given fields. Every
 * performed effect is a boundary, and so is each flush of a write.
 */
export type CrashPoint = {
  readonly node?: NodeId;
  readonly process?: string;
  readonly kind?: BoundaryKind;
  /** A prefix of the message kind, file, database, timer or mark at which to crash. */
  readonly what?: string;
  readonly when?: "before" | "after";
  /** Which matching boundary crashes, counted from 1. */
  readonly nth?: number;
  /** What crashes: the whole node (the default), only the process, or every node. */
  readonly scope?: "node" | "process" | "cluster";
  readonly keep?: KeptOnCrash;
};

/**
 * How much of the flush in progress survives a crash: nothing, a random part, all of it, or one of
 * these at random.
 */
export type KeptOnCrash = "none" | "torn" | "all" | "random";

export type CrashBoundary = {
  readonly node: NodeId;
  readonly process: string;
  readonly kind: BoundaryKind;
  readonly what: string;
  readonly when: "before" | "after";
};

/** A process's name in traces: `p` for a daemon, and `p queue` for another process of the node. */
export const labelOf = (process: { readonly node: NodeId; readonly name: string }): string =>
  process.name === DAEMON ? process.node : `${process.node} ${process.name}`;

/** The kind of a message body. */
export const kindOf = (body: unknown): string =>
  typeof body === "object" && body !== null && "kind" in body ? String(body.kind) : typeof body;

/** What an effect is about, for crash points: message kind, timer, mark or code. */
export function effectSubject(
  effect: Exclude<Effect<unknown, unknown>, { kind: "write" }>,
): string {
  switch (effect.kind) {
    case "send":
    case "answer":
      return kindOf(effect.body);
    case "arm":
    case "disarm":
      return effect.timer;
    case "mark":
      return effect.name;
    case "halt":
      return effect.code;
    case "done":
      return "";
    default:
      return unreachable(effect);
  }
}
