/**
 * The operator in a seed of whole nodes. It drains and restarts nodes, interrupts and cancels drains,
 * changes zones and asks for the status, while the other parts go on with their faults.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { LOG_PRIMARY } from "../../health/quorums.ts";
import type { Task } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { cancelDrain, drain } from "../../operations/drain.ts";
import { attempt } from "../../operations/tasks.ts";
import { setZone } from "../../operations/zones.ts";
import type { S3Checkers } from "../s3/checkers.ts";
import { healLinks, healNode, type SeedPart } from "../seeds/seed-run.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { adminNodeOf } from "./admin-transport.ts";
import { assessWorld } from "./assessment.ts";
import { checkHealthy, DrainChecker } from "./checkers.ts";
import type { Operations, RunningCommand } from "./operations.ts";
import type { RunningNode } from "./running-node.ts";

const ZONES = ["", "x", "y", "z"];
/** Each round of a waiting drain asks every node, so a seed's drains give up early. */
const DRAIN_MS_MAX = 800;
const DRAINS_MAX = 2;
/** After this long, a node no longer counts as just started. */
const CALM_MS = 2_500;
/** Without faults, a drain passes and a node is ready within this time. */
const HEALED_MS = 60_000;

type Drain = { readonly watch: DrainChecker; readonly command: RunningCommand<unknown> };

export class OperatorPart implements SeedPart {
  private readonly operations: Operations;
  private readonly s3Checkers: S3Checkers;
  private readonly rng: Prng;
  private readonly world: Operations["operator"]["world"];
  private readonly nodeIds: readonly NodeId[];
  /** The drains that run, by node. */
  private readonly drains = new Map<NodeId, Drain>();
  /** The daemon whose drain passed last, unless that was cancelled. */
  private drained: RunningNode | null = null;
  /** The nodes with a cancelled drain. A cancellation may take effect long after its command has timed out. */
  private readonly cancelled = new Set<NodeId>();

  constructor(operations: Operations, s3Checkers: S3Checkers, rng: Prng) {
    this.operations = operations;
    this.s3Checkers = s3Checkers;
    this.rng = rng;
    this.world = operations.operator.world;
    this.nodeIds = operations.services.paxos.nodeIds;
    this.world.afterEvent.push(() => {
      for (const { watch } of this.drains.values()) watch.look();
    });
  }

  act(): void {
    const { rng, world, drained } = this;
    const roll = nextBelow(rng, 100);
    const id = pickRandom(rng, this.nodeIds);
    if (roll < 25) this.startDrain(id, nextBelow(rng, DRAIN_MS_MAX));
    else if (roll < 35) this.drainInCalm(id);
    else if (roll < 50)
      for (const { command } of this.drains.values()) command.isInterrupted = true;
    else if (roll < 55) this.cancel(drained?.self ?? id);
    else if (roll < 65) this.start((deps) => setZone(deps, id, pickRandom(rng, ZONES)));
    else if (roll < 80 && drained?.isAlive === true) this.restart(drained.self);
    else this.report(checkHealthy(this.operations, this.s3Checkers));
    runFor(world, 0);
  }

  /** Checks that one step of a rolling restart succeeds. The seed's other parts must have recovered first. */
  recover(): string | null {
    const { operations, world } = this;
    const runUntil = (isMet: () => boolean): boolean => runFor(world, HEALED_MS, isMet) === "met";
    if (!runUntil(() => this.drains.size === 0)) return "O-live a drain does not end";
    const { overview, quorums } = assessWorld(operations);
    // A seed may have set a quorum that needs all of its members. Such a cluster can spare none.
    if (
      quorums.some(({ name, members, needed }) => name !== LOG_PRIMARY && needed >= members.length)
    )
      return checkHealthy(operations, this.s3Checkers);
    // Prefer the node that an earlier drain still reserves, since its own drain need not wait for the
    // reservation.
    const id = (overview.reserved as NodeId | null) ?? pickRandom(this.rng, this.nodeIds);
    const command = this.startDrain(id, HEALED_MS);
    const end = command && operations.finish(command, HEALED_MS);
    if (end instanceof EngineError) return `O-live ${end.message}`;
    this.restart(id);
    for (const untilMs = world.nowMs + HEALED_MS; !this.isBack(id); runFor(world, 500))
      if (world.nowMs > untilMs) return `O-live ${id} is not ready and free after its restart`;
    return checkHealthy(operations, this.s3Checkers);
  }

  private isBack(id: NodeId): boolean {
    const { operations } = this;
    const request = this.start(function* (deps) {
      return yield* deps.admin(adminNodeOf(id), "GET /readyz", HEALED_MS);
    });
    const answer = operations.finish(request);
    const isReady = "ready" in answer && answer.ready === true;
    return isReady && operations.nodeAt(id)?.reservations.status() === null;
  }

  private start<T>(
    task: (deps: CommandDeps) => Task<T>,
    timeoutMs = DRAIN_MS_MAX,
  ): RunningCommand<T | EngineError> {
    const command = this.operations.start("command", (deps) => attempt(task(deps)), timeoutMs);
    command.ended.onDone(() => command.ended.result());
    return command;
  }

  private startDrain(id: NodeId, timeoutMs: number): RunningCommand<unknown> | null {
    const { drains, operations, world } = this;
    if (drains.has(id) || drains.size >= DRAINS_MAX) return null;
    const daemon = operations.nodeAt(id);
    const watch = new DrainChecker(operations, id);
    const before = this.drained;
    const command = this.start((deps) => drain(deps, adminNodeOf(id)), timeoutMs);
    drains.set(id, { watch, command });
    command.ended.onDone(() => {
      drains.delete(id);
      const hasPassed = !(command.ended.result() instanceof EngineError);
      world.trace.mark(hasPassed ? "operator.drained" : "operator.refused");
      if (!hasPassed) return;
      this.report(watch.verdict());
      const other = this.drained ?? before;
      if (other?.isAlive === true && other.self !== id && !this.cancelled.has(other.self))
        this.report(`O-single the drain of ${id} passed while ${other.self} is drained`);
      this.drained = daemon;
    });
    return command;
  }

  /** Ends all faults but one and runs a drain alone, since few drains pass among the other parts' faults. */
  private drainInCalm(id: NodeId): void {
    const { rng, world, nodeIds } = this;
    const isBroken = (): boolean => world.violations.length > 0;
    const down = nextChance(rng, 0.5) ? pickRandom(rng, nodeIds) : null;
    healLinks(world);
    for (const each of nodeIds) {
      healNode(world, each);
      if (each === down) world.crashNode(each);
      else world.startNode(each);
    }
    runFor(world, CALM_MS, isBroken);
    for (const each of [id, pickRandom(rng, nodeIds)]) this.startDrain(each, DRAIN_MS_MAX);
    runFor(world, CALM_MS, () => this.drains.size === 0 || isBroken());
  }

  private cancel(id: NodeId): void {
    this.cancelled.add(id);
    this.start((deps) => cancelDrain(deps, adminNodeOf(id)));
  }

  private restart(id: NodeId): void {
    const { world } = this;
    if (world.running(id, DAEMON) !== null) world.killByName(id, DAEMON, "all");
    world.startNode(id);
  }

  private report(wrong: string | null): void {
    const { violations, eventCount } = this.world;
    if (wrong !== null) violations.push({ invariant: wrong, at: eventCount });
  }
}
