/**
 * `cairn node drain`: waits until the cluster can do without a node, reserves it, and has it hand over
 * its duties (docs/operations.md). It never stops the node. Both sides are here.
 */
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { escapeLine } from "../base/text.ts";
import type { Assessment } from "../health/assess.ts";
import { drainedNodeText } from "../health/overview.ts";
import { sleep, waitAtMost } from "../host/host.ts";
import { spawn, type Task } from "../host/task.ts";
import type { VolumeNode } from "../volume/node.ts";
import type { AdminNode } from "./admin-calls.ts";
import type { AdminDeps, CommandDeps, NodeParts } from "./deps.ts";
import {
  countChunksHoldingUp,
  drainObstacles,
  gatewayObstacles,
  isReachedPeer,
  narrowLinkObstacles,
  noSpareHint,
} from "./drain-obstacles.ts";
import { fetchAssessment, REPORT_TIMEOUT_MS, reportSourceOf } from "./gather.ts";
import { countChunksOn, objectsText } from "./members/move-data.ts";
import { DrainReserver } from "./reserver.ts";
import { IDEMPOTENT_RETRY_CODES } from "./round-robin.ts";
import { attempt, joinTasks } from "./tasks.ts";
import { filterNodes } from "./waiting.ts";

const POLL_MS = 250;
/** The timeout for a handover. It exceeds the sum of the node's deadlines for volumes, log and leadership. */
const HAND_OVER_MS = 15_000;
/** The timeout for `/doctor`, which takes four seconds if the node probes a silent member. */
const DOCTOR_MS = 6_000;
/** The most obstacles to a drain that a message lists. The rest are only counted. */
const REASONS_MAX = 5;
/** How long a refusal waits for the names of the objects that need the node. Finding them reads every row. */
const NAMING_MS = 10_000;
/** A drained node avoids the leadership for this long, or until it restarts. */
const ASIDE_MS = 600_000;
/** The timeout for resigning as leader, which is reached only behind a write to a hung or full disk. */
const STEP_ASIDE_MS = 2_500;
/** The timeout for handing over volumes, so that a stalled disk does not block the rest of the handover. */
const VOLUMES_MS = 8_000;
const VOLUMES_POLL_MS = 10;

export type DrainResult = {
  readonly id: string;
  readonly leader: string | null;
  readonly isPrimary: boolean;
  readonly isReserved: boolean;
};
export type DrainCancelled = { readonly id: string; readonly wasReserved: boolean };

/** What a drain takes into account. */
export type DrainScope = {
  /** Whether the node's present settings must let it start again. */
  readonly checksStart: boolean;
  /** Whether a refusal names the objects that need the node, which costs too much to repeat every second. */
  readonly namesObjects: boolean;
  /** Returns the assessment by which the drain judges. */
  narrow(health: Assessment): Assessment;
  /** Whether a node is asked about its links and chunk stores. */
  asks(node: Assessment["nodes"][number]): boolean;
};
const EVERYTHING: DrainScope = {
  checksStart: true,
  namesObjects: true,
  narrow: (health) => health,
  asks: () => true,
};

export const drainedText = ({ id }: DrainResult): string => `${id} can be stopped`;
export const cancelledText = ({ id, wasReserved }: DrainCancelled): string =>
  wasReserved ? `the drain of ${id} is cancelled` : `${id} is not drained`;

export const assessed = (deps: CommandDeps): Task<Assessment> =>
  fetchAssessment(
    deps,
    deps.cluster.nodes.map((node) => reportSourceOf(deps, node, REPORT_TIMEOUT_MS)),
  );

/** Drains a node. On a timeout or an interruption, it releases its reservation and throws TIMEOUT. */
export function* drain(deps: CommandDeps, node: AdminNode, scope = EVERYTHING): Task<DrainResult> {
  const { id } = node;
  const { terminal } = deps;
  const wait = new SpareWait(deps, id, scope);
  const { reserver } = wait;
  let after: Assessment;
  try {
    const before = yield* wait.untilSpare();
    const isDown = before.overview.nodes.some((each) => each.id === id && each.state === "down");
    if (!isDown) yield* requestHandover(deps, node);
    // Check the cluster again, since the handover may have changed the log's roles.
    after = yield* wait.untilSpare();
  } catch (error) {
    if ((yield* attempt(reserver.undo())) instanceof EngineError)
      terminal.logLine(drainedNodeText(id));
    throw error;
  }
  const { leader, log } = after.overview;
  invariant(leader !== null, "a drain passes only in a cluster that has a leader");
  const isPrimary = log?.primary === id;
  if (isPrimary)
    terminal.logLine(
      `${id} is the log's primary: while it is down, entries get receipts but are not signed`,
    );
  return { id, leader, isPrimary, isReserved: reserver.isHeld };
}

export function* cancelDrain(deps: CommandDeps, { id }: AdminNode): Task<DrainCancelled> {
  const { nodes } = yield* assessed(deps);
  return { id, wasReserved: yield* new DrainReserver(deps, id).cancel(nodes, deps.timeoutMs) };
}

/** Waits until the cluster can spare a node. All waits of one drain share a deadline. */
class SpareWait {
  readonly reserver: DrainReserver;
  private readonly deps: CommandDeps;
  private readonly id: string;
  private readonly scope: DrainScope;
  private readonly untilMs: number;
  private noted = "";
  private isStartChecked: boolean;
  private areLinksChecked = false;

  constructor(deps: CommandDeps, id: string, scope: DrainScope) {
    this.deps = deps;
    this.id = id;
    this.scope = scope;
    this.isStartChecked = !scope.checksStart;
    this.reserver = new DrainReserver(deps, id);
    this.untilMs = deps.monotonicMs() + deps.timeoutMs;
  }

  /** Polls until the node is reserved and can safely stop. Returns the last health assessment. */
  *untilSpare(): Task<Assessment> {
    const { deps, reserver, id } = this;
    for (; ; yield* sleep(deps, POLL_MS, "drain")) {
      const wasHeld = reserver.isHeld;
      const health = this.scope.narrow(yield* assessed(deps));
      const reasons = yield* this.obstaclesIn(health);
      // Reports from before the reservation may still count the previously drained node as available.
      if (reasons.length === 0 && reserver.isHeld && !wasHeld) continue;
      if (reasons.length === 0) return health;
      const more = reasons.length > REASONS_MAX ? [`${reasons.length - REASONS_MAX} more`] : [];
      const text = [...reasons.slice(0, REASONS_MAX), ...more].join("; ");
      if (deps.monotonicMs() >= this.untilMs || deps.terminal.isCancelled()) {
        const objects = yield* this.objectsNeedingNode(health);
        const named = objects === null ? "" : `; stopping it would make ${objects} unreadable`;
        throw new EngineError("TIMEOUT", `${id} cannot be stopped yet: ${text}${named}`, {
          hint: noSpareHint(health, id),
        });
      }
      if (text !== this.noted) deps.terminal.logLine(escapeLine(`waiting: ${text}`));
      this.noted = text;
    }
  }

  /** Names the first objects that could not be read without the node. Returns null if none is found in time. */
  private *objectsNeedingNode(health: Assessment): Task<string | null> {
    const { deps, id } = this;
    const isWanted = this.scope.namesObjects && !deps.terminal.isCancelled();
    if (!isWanted || countChunksHoldingUp(health, id) === 0) return null;
    const others = filterNodes(deps, (each) => isReachedPeer(health, id, each.id));
    const counting = spawn(attempt(countChunksOn(others, id)));
    if (!(yield* waitAtMost(deps, NAMING_MS, counting))) return null;
    const census = counting.result();
    return census instanceof EngineError ? null : objectsText(census);
  }

  /** Lists why the node could not restart. One that cannot report, being stalled, is drained anyway. */
  private *startObstacles({ nodes }: Assessment): Task<string[]> {
    const { deps, id } = this;
    const node = deps.cluster.nodes.find((each) => each.id === id);
    const answers = nodes.some((each) => each.id === id && each.status !== null);
    if (this.isStartChecked || node === undefined || !answers) return [];
    const facts = yield* attempt(deps.admin(node, "GET /doctor", DOCTOR_MS));
    const refusal = facts instanceof EngineError ? null : facts.start?.refusal;
    this.isStartChecked = refusal == null;
    return refusal == null ? [] : [`${id} could not start again: ${refusal.text}`];
  }

  /** Has the remaining nodes probe their links with large packets. That can take seconds, so one pass is enough. */
  private *linkObstacles(others: readonly AdminNode[]): Task<string[]> {
    const { deps, id } = this;
    if (this.areLinksChecked) return [];
    const found = yield* joinTasks(
      others.map(function* (each) {
        const facts = yield* attempt(deps.admin(each, "GET /doctor", DOCTOR_MS));
        return narrowLinkObstacles(id, each.id, facts);
      }),
    );
    const reasons = found.flat();
    this.areLinksChecked = reasons.length === 0;
    return reasons;
  }

  /** Lists the obstacles to the drain, and tries to reserve the node if there are none. */
  private *obstaclesIn(health: Assessment): Task<string[]> {
    const { deps, reserver, id } = this;
    const asked = health.nodes.filter(this.scope.asks).map((each) => each.id);
    const others = deps.cluster.nodes.filter(
      (each) => asked.includes(each.id) && isReachedPeer(health, id, each.id),
    );
    const stores = yield* joinTasks(
      others.map(function* (each) {
        return {
          node: each.id,
          answer: yield* attempt(deps.admin(each, "GET /s3/status", REPORT_TIMEOUT_MS)),
        };
      }),
    );
    const reasons = [...drainObstacles(health, id), ...gatewayObstacles(health, id, stores)];
    if (reasons.length === 0) reasons.push(...(yield* this.startObstacles(health)));
    if (reasons.length === 0) reasons.push(...(yield* this.linkObstacles(others)));
    const { nodes } = health;
    const held =
      reasons.length === 0 ? yield* attempt(reserver.reserve(nodes)) : reserver.obstacle(nodes);
    if (!(held instanceof EngineError)) return held === null ? reasons : [held, ...reasons];
    if (!IDEMPOTENT_RETRY_CODES.includes(held.code)) throw held;
    return [`the reservation cannot be changed: ${held.message}`, ...reasons];
  }
}

/** Asks a node to hand over its duties. */
export function* requestHandover(deps: AdminDeps, node: AdminNode): Task {
  const answer = yield* attempt(deps.admin(node, "POST /drain", HAND_OVER_MS));
  // A node that is starting or stopping has no duties to hand over.
  if (answer instanceof EngineError && answer.code !== "NOT_READY") throw answer;
}

/** Hands over the node's services, then the leadership, which those handovers need. Serves `POST /drain`. */
export function* handOverDuties(
  node: Pick<NodeParts, "ask" | "timer">,
  ofServices: readonly Task[],
): Task {
  yield* joinTasks(ofServices);
  yield* stepAside(node);
}

/** Hands the leadership over if the node has it, lets its clients' requests finish, and ranks it last. */
export function* stepAside(node: Pick<NodeParts, "ask" | "timer">): Task {
  // The request fails only if the core has halted, and then there is nothing to hand over.
  const answer = spawn(node.ask({ kind: "paxos.step-aside", forMs: ASIDE_MS }));
  yield* waitAtMost(node, STEP_ASIDE_MS, answer);
}

/** Transfers the ownership of each of a worker's volumes to another clean mirror, if there is one. */
export function* handOverVolumes(
  lane: VolumeNode,
  clock: Pick<NodeParts, "timer" | "monotonicMs">,
): Task {
  for (const id of [...lane.owners.keys()]) lane.handOver(id);
  const untilMs = clock.monotonicMs() + VOLUMES_MS;
  while (lane.isHandingOver && clock.monotonicMs() < untilMs)
    yield* sleep(clock, VOLUMES_POLL_MS, "handover");
}
