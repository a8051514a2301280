/**
 * What the tasks of this folder need from a driver (docs/design/operations.md). `calls/task-deps.ts`
 * has the real implementations, and `sim/operations` the simulated ones.
 */
import type { NodeId } from "../base/ids.ts";
import type { Host } from "../host/host.ts";
import type { Task } from "../host/task.ts";
import type { Reachability } from "../paxos/cluster/reach.ts";
import type { S3Node } from "../s3/service/node.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import type { AdminAnswer, AdminNode, AdminRoute, OptionalRouteArgs } from "./admin-calls.ts";
import type { ReplicaView } from "./replica-view.ts";

export type Clock = Pick<Host, "timer" | "monotonicMs" | "timeMs">;

export type AdminDeps = Clock & {
  /**
   * Sends one request to a node's admin port. Throws the node's error, UNAVAILABLE, TIMEOUT, or for a
   * write that may have arrived PAXOS_OUTCOME_UNKNOWN.
   */
  admin<R extends AdminRoute>(
    node: AdminNode,
    route: R,
    timeoutMs: number,
    ...conditions: OptionalRouteArgs<R>
  ): Task<AdminAnswer<R>>;
};

/** The nodes that a command knows. `name` says how they were specified, for messages. */
export type AdminCluster<Node extends AdminNode = AdminNode> = {
  readonly name: string;
  readonly nodes: readonly Node[];
};

export type Terminal = {
  /** Prints anything other than the result. */
  logLine(text: string): void;
  /** Shows the plan, and returns whether the operator agrees. Throws NEEDS_ANSWER. */
  confirm(plan: string): Task<boolean>;
  /**
   * Whether the operator has interrupted the command. A task checks before each wait, and throws, so
   * that its `catch` and `finally` run. A real command that has never checked is ended at once.
   */
  isCancelled(): boolean;
};

/** The dependencies of a command, which runs on the operator's machine. */
export type CommandDeps = AdminDeps & {
  readonly terminal: Terminal;
  readonly cluster: AdminCluster;
  /** The command's `--timeout`. */
  readonly timeoutMs: number;
};

export type EventFields = Readonly<Record<string, string | number | boolean | null | undefined>>;
export type Events = Readonly<
  Record<"info" | "warn" | "error", (message: string, fields?: EventFields) => void>
>;

/** The dependencies that a running node with an open store provides. Each task picks those that it needs. */
export type NodeParts = Clock & {
  readonly self: NodeId;
  /** The random ID of this process, in hex. */
  readonly run: string;
  readonly replica: ReplicaView;
  readonly events: Events;
  /**
   * Sends a request to this node's replica. A failure or an unknown outcome is a `refused` answer, or
   * an EngineError.
   */
  ask(request: WireRequest, timeoutMs?: number): Task<Answer>;
  /** Runs a task of this node's S3 service. Throws NOT_READY while that is not open. */
  inS3<T>(work: (table: S3Node) => Task<T>): Task<T>;
  /** Probes a member on a new connection, and distinguishes a refused connection (`absent`) from a timeout. */
  probe(member: NodeId): Task<Reachability>;
};
