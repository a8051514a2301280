/**
 * The interface of a world for code that controls it without knowing its message types: scenario
 * verbs, seed runs and the crash grid. `World` is the only implementation.
 */

import type { NodeId } from "../../base/ids.ts";
import type { NodeClock } from "./clocks.ts";
import type { CrashPoints } from "./crash-points.ts";
import type { DiskImage } from "./disk.ts";
import type { FrameLosses } from "./losses.ts";
import type { Frame, Network } from "./network.ts";
import type { CrashPoint, DiskFaults, KeptOnCrash, Process, RequestOrigin } from "./process.ts";
import type { Trace } from "./trace.ts";

export type Violation = { readonly invariant: string; readonly at: number };

/** What can be read of a process without knowing its message types. */
export type AnyProcess = Pick<
  Process<never, never, unknown, unknown>,
  "id" | "node" | "name" | "timers" | "writes" | "stepCount"
> & {
  readonly core: object;
  readonly requests: ReadonlyMap<number, RequestOrigin<unknown>>;
};

export interface AnyWorld {
  readonly trace: Trace;
  readonly network: Network;
  readonly violations: readonly Violation[];
  readonly nowMs: number;
  readonly eventCount: number;
  readonly boundaryCount: number;
  /** Whether no message is in flight, and no write is waiting to be flushed. */
  readonly settled: boolean;
  /** Whether the world is settled, and only periodic timers are armed. */
  readonly idle: boolean;
  /** Called after every event. Returns the violated invariant, or null. */
  check: (() => string | null) | null;
  /** Called before every event. It may throw, which leaves the world between two events. */
  beforeEvent: (() => void) | null;
  /** Called after every event. It may inject a fault, and even let time pass. */
  betweenEvents: (() => void) | null;
  /** Called after each effect and flush, which is given as `KIND:WHAT`. */
  afterEffect: ((node: NodeId, effect: string) => void) | null;
  nodeIds(): readonly NodeId[];
  /** Names of the live processes of a node. Throws UNKNOWN_NODE. */
  runningOn(id: NodeId): readonly string[];
  /** The live processes of all nodes, oldest first. */
  live(): Iterable<AnyProcess>;
  node(id: NodeId): NodeClock & { readonly paused: boolean };
  diskOf(id: NodeId): DiskImage;
  /** Damages or repairs a disk without the node's knowledge. */
  changeDisk(id: NodeId, change: (disk: DiskImage) => DiskImage): void;
  /** The mutable fault settings of a node's disk. Use `resumeDisk` to end a pause. */
  diskFaults(id: NodeId): DiskFaults;
  setCpuShare(id: NodeId, percent: number): void;
  /** Shifts a node's wall clock and returns its total skew. */
  skewClock(id: NodeId, byMs: number): number;
  step(): boolean;
  nextMs(): number | null;
  /** The message whose arrival is the next event, or null. */
  nextFrame(): Frame | null;
  /** Adds an event that belongs to no node. The trace shows it as `line`. */
  after(ms: number, line: string, work: () => void): void;
  advanceTo(atMs: number): void;
  startNode(id: NodeId): void;
  crashNode(id: NodeId, keep?: KeptOnCrash): void;
  /** Ends one process of a node; throws NOT_FOUND where it does not run. */
  killByName(id: NodeId, name: string, keep?: KeptOnCrash): void;
  pauseNode(id: NodeId, isSuspend?: boolean): void;
  resumeNode(id: NodeId): void;
  forgetConnections(nodes: readonly NodeId[]): void;
  setStuckProcess(id: NodeId, name: string | null): void;
  crashAt(point: CrashPoint): void;
  /** Points requested with `crashAt` that have not been reached. */
  readonly crashPoints: Pick<CrashPoints, "list" | "clear">;
  pauseDisk(id: NodeId): void;
  resumeDisk(id: NodeId): void;
  saveFolder(id: NodeId, name: string): void;
  /** A saved copy of a node's directory. Throws NOT_FOUND if none has this name. */
  savedFolder(id: NodeId, name: string | null): DiskImage;
  restoreFolder(id: NodeId, name: string | null): void;
  /** The transport that carries the frames in flight. */
  readonly courier: {
    /** The node that serves the log's register (signed head) to all. If null, each node uses its own. */
    readonly registerNode: NodeId | null;
    readonly losses: FrameLosses;
    /** Frames in flight, oldest first, then the held ones (without a time). */
    frames(): { frame: Frame; atMs: number | null }[];
    /** Removes a frame that is in flight or held. */
    pluck(frame: Frame): void;
    /** Puts a frame in flight, bypassing all rules and faults. */
    launch(frame: Frame, afterMs: number): void;
    copyOf(frame: Frame): Frame;
    bodyOf(frame: Frame): unknown;
    lineOf(frame: Frame): string;
  };
  /** Armed timers by process label, with the time they fire. */
  timers(): readonly { owner: string; timer: string; atMs: number }[];
}
