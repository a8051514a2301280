/**
 * Sends a request that any node may answer, trying the nodes round-robin until one succeeds or the
 * timeout passes. The next node is tried only if the last one certainly did nothing. A write
 * interrupted midway is PAXOS_OUTCOME_UNKNOWN, never a silent retry. A request is therefore sent
 * only to a node that is responding: a hung one would leave its outcome unknown. A node without a
 * quorum is asked only if no other has one.
 */

import {
  type AdminRouteName,
  type AnswerTo,
  type JsonRoute,
  ROUTES,
  type RouteSpec,
} from "../admin/table.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { sleep } from "../host/host.ts";
import { Future, spawn, spawnQueued, type Task } from "../host/task.ts";
import {
  type AdminNode,
  describeAdminNode,
  isWrite,
  OldReleaseError,
  type OptionalRouteArgs,
} from "./admin-calls.ts";
import type { AdminCluster, AdminDeps, CommandDeps } from "./deps.ts";
import { REPLICA_STEPS } from "./missing.ts";
import { attempt, deadline } from "./tasks.ts";

/** Pause between rounds over all nodes. Electing a new leader takes about a second. */
const AGAIN_MS = 200;
/** The timeout of a liveness probe. A running node replies within milliseconds, even on a busy machine. */
const LIVENESS_MS = 1_000;
/** The least time left for which the nodes are tried again. With less, the request would only time out. */
const ROUND_MS_MIN = 500;
/** The shares of the time left that are kept for a node without a quorum, while the others are probed. */
const KEPT_SHARES = 4;
/** How often a node that has not answered a request yet is asked whether it still has a quorum. */
const WATCH_MS = 500;

/** The errors which guarantee that a request had no effect, so that it may be sent to another node. */
export const NO_EFFECT_CODES: readonly ErrorCode[] = [
  "PAXOS_NO_QUORUM",
  "NOT_READY",
  "UNAVAILABLE",
  "LOG_BUSY",
];
/** The errors after which an idempotent request may be retried on another node. */
export const IDEMPOTENT_RETRY_CODES: readonly ErrorCode[] = [
  ...NO_EFFECT_CODES,
  "PAXOS_OUTCOME_UNKNOWN",
  "TIMEOUT",
];

export type RoundRobinOptions<Node, T> = {
  readonly timeoutMs: number;
  /** Codes which mean that the node did nothing, so another may be tried. */
  readonly tryNext: readonly ErrorCode[];
  /** If set, a node whose release lacks the request is skipped, and counts as failing with this code. */
  readonly ifOlder?: ErrorCode;
  /**
   * If set, a request is abandoned once its node lacks a quorum that another has, and counts as failing
   * with this code. It may still arrive after its repetition.
   */
  readonly ifCutOff?: ErrorCode;
  ask(node: Node, leftMs: number): Task<T> | Future<T>;
};

/** Says when a request to this route may move on to another node. */
export function retryRulesFor(
  route: AdminRouteName,
): Pick<RoundRobinOptions<never, never>, "tryNext" | "ifCutOff"> {
  const { isRepeatable }: RouteSpec = ROUTES[route];
  if (isWrite(route) && !isRepeatable) return { tryNext: NO_EFFECT_CODES };
  const ifCutOff = isWrite(route) ? "PAXOS_OUTCOME_UNKNOWN" : "PAXOS_NO_QUORUM";
  return { tryNext: IDEMPOTENT_RETRY_CODES, ifCutOff };
}

/** The node that last answered, for each list of nodes. The next request begins with it. */
const lastServing = new WeakMap<readonly AdminNode[], AdminNode>();

/** Asks each node in turn until one answers. */
export const callAnyNode = <R extends JsonRoute>(
  deps: Omit<CommandDeps, "terminal">,
  route: R,
  ...conditions: OptionalRouteArgs<R>
): Task<AnswerTo<R>> =>
  tryRoundRobin(deps, deps.cluster, {
    timeoutMs: deps.timeoutMs,
    ...retryRulesFor(route),
    ask: (node, leftMs) => deps.admin(node, route, leftMs, ...conditions) as Task<AnswerTo<R>>,
  });

/** Returns the first answer from any node. When time runs out, throws the last round's error. */
export function* tryRoundRobin<Node extends AdminNode, T>(
  deps: AdminDeps,
  { nodes, name }: AdminCluster<Node>,
  { timeoutMs, tryNext, ifOlder, ifCutOff, ask }: RoundRobinOptions<Node, T>,
): Task<T> {
  const leftMs = deadline(deps, timeoutMs);
  const rank = (node: Node): number => (node === lastServing.get(nodes) ? 0 : 1);
  function* request(node: Node): Task<{ readonly answer: T } | EngineError> {
    try {
      const answer = yield* ask(node, leftMs());
      return { answer };
    } catch (error) {
      if (error instanceof OldReleaseError && ifOlder !== undefined)
        return new OldReleaseError(ifOlder, error.message, { hint: error.ownHint });
      if (error instanceof EngineError && tryNext.includes(error.code)) return error;
      throw error;
    }
  }
  // A later refusal must not hide that an earlier try of a write may have had its effect.
  let unsettled: EngineError | undefined;
  for (;;) {
    const failed: EngineError[] = [];
    const withoutQuorum: Node[] = [];
    let isQuorumSeen = false;
    function* tryNode(node: Node): Task<{ readonly answer: T } | null> {
      const outcome = yield* ifCutOff === undefined
        ? request(node)
        : unlessCutOff(deps, { node, nodes, ifCutOff }, request(node));
      if (!(outcome instanceof EngineError)) {
        lastServing.set(nodes, node);
        return outcome;
      }
      if (outcome.code === ifCutOff && outcome.code === "PAXOS_OUTCOME_UNKNOWN")
        unsettled = outcome;
      failed.push(outcome);
      return null;
    }
    for (const [at, node] of nodes.toSorted((a, b) => rank(a) - rank(b)).entries()) {
      const shareCount = nodes.length - at + (withoutQuorum.length > 0 ? KEPT_SHARES : 0);
      const withinMs = Math.min(LIVENESS_MS, Math.ceil(leftMs() / shareCount));
      const standing = yield* probeStanding(deps, node, withinMs);
      if (standing instanceof EngineError) failed.push(standing);
      else if (standing === "no-quorum") withoutQuorum.push(node);
      else {
        isQuorumSeen = true;
        const served = yield* tryNode(node);
        if (served !== null) return served.answer;
      }
    }
    // Some requests need no quorum, and for the others the node's own refusal says the most.
    for (const node of isQuorumSeen ? [] : withoutQuorum) {
      const served = yield* tryNode(node);
      if (served !== null) return served.answer;
    }
    const isAdmitted = isQuorumSeen || withoutQuorum.length > 0;
    const isHopeless =
      failed.every(({ code }) => code === "TLS_UNTRUSTED" || code === "OLD_RELEASE") ||
      (!isAdmitted && failed.some(({ code }) => code === "NOT_ALLOWED"));
    if (isHopeless || leftMs() < AGAIN_MS + ROUND_MS_MIN)
      throw unsettled ?? mostUsefulError(failed, name);
    yield* sleep(deps, AGAIN_MS, "again");
  }
}

/**
 * Waits for a request for as long as its node is merely slow. Returns an error instead once that node
 * lacks a quorum and another has one, since a node notices a cut only after its lease has run out.
 */
function* unlessCutOff<T>(
  deps: AdminDeps,
  { node, nodes, ifCutOff }: { node: AdminNode; nodes: readonly AdminNode[]; ifCutOff: ErrorCode },
  request: Task<T>,
): Task<T | EngineError> {
  const others = nodes.filter((each) => each !== node);
  const [running, ended] = [spawn(request), new Future<void>()];
  function* watch(): Task {
    if ((yield* probeStanding(deps, node)) === "no-quorum")
      for (const other of others)
        if (!ended.isDone && (yield* probeStanding(deps, other)) === "quorum") ended.resolve();
    if (!ended.isDone) cancel = arm();
  }
  const arm = (): (() => void) => deps.timer(WATCH_MS, "watch", () => spawnQueued(watch()));
  let cancel = arm();
  running.onDone(() => ended.resolve());
  yield* ended;
  cancel();
  if (running.isDone) return running.result();
  return new EngineError(ifCutOff, `${describeAdminNode(node)} has lost its quorum`);
}

/** Probes a node. Returns an error unless it responds and knows the token, even if it is not ready. */
function* probeStanding(
  deps: AdminDeps,
  node: AdminNode,
  withinMs = LIVENESS_MS,
): Task<"quorum" | "no-quorum" | EngineError> {
  const reply = yield* attempt(deps.admin(node, "GET /health", withinMs));
  const silent = ["UNAVAILABLE", "TIMEOUT", "TLS_UNTRUSTED", "NOT_ALLOWED", "OLD_RELEASE"];
  if (reply instanceof EngineError) return silent.includes(reply.code) ? reply : "quorum";
  return reply.missing?.some(({ step }) => REPLICA_STEPS.includes(step)) ? "no-quorum" : "quorum";
}

/**
 * Prefers the error of a node that responded, which says more than a failed connection. Otherwise
 * lists all the errors.
 */
export function mostUsefulError(failed: readonly EngineError[], name: string): EngineError {
  const knows =
    failed.find(({ code }) => code === "OLD_RELEASE") ??
    failed.findLast(({ code }) => code !== "UNAVAILABLE" && code !== "TIMEOUT");
  const last = failed.at(-1);
  if (knows !== undefined || last === undefined)
    return knows ?? new EngineError("UNAVAILABLE", `${name}: the cluster has no nodes`);
  const Kind = failed.some((each) => each instanceof OldReleaseError)
    ? OldReleaseError
    : EngineError;
  return new Kind(last.code, failed.map(({ message }) => message).join("; "), {
    cause: last,
  });
}
