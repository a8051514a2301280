/**
 * The operator who changes the members in a seed of whole nodes. It replaces a lost disk or removes a node,
 * often after adding one. It interrupts and repeats these commands while the other parts go on with their faults.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { sleep, waitAtMost } from "../../host/host.ts";
import { type Future, spawn, type Task, TaskScope } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { cancelRemoval } from "../../operations/members/remove.ts";
import { callVolumeRoute } from "../../operations/mirrors.ts";
import { attempt } from "../../operations/tasks.ts";
import { keptOn, lossesSurvived } from "../../s3/metadata/layout.ts";
import type { S3Checkers } from "../s3/checkers.ts";
import type { SeedPart } from "../seeds/seed-run.ts";
import { runFor } from "../world/steer.ts";
import { volumeMapsOf } from "./checkers.ts";
import type { SimMembership } from "./members.ts";
import type { Operations } from "./operations.ts";

/** The pause without faults is long enough for an election and a takeover. */
const CALM_MS = 1_500;
const HEALED_MS = 120_000;
const REFUSAL = /NOT_FOUND|NODE_HAS_DATA|VOLUME_CONFLICT|MERGE_/;

type Parts = { operations: Operations; members: SimMembership; s3Checkers: S3Checkers; rng: Prng };

/** The membership part of a seed run. It must recover first, since other parts expect every node to be a member. */
export function memberSeedPart(parts: Parts, endFaults: () => void): SeedPart {
  const { operations, rng } = parts;
  const { paxos, volumes } = operations.services;
  const id = pickRandom(rng, paxos.nodeIds.slice(1));
  endFaults();
  if (nextChance(rng, 0.4)) volumes.create({ name: "lone", sizeBytes: 4_096, on: [id] });
  let ended: Future<string | null> | null = null;
  const calm = (ms: number): void => {
    endFaults();
    runFor(paxos.world, ms, () => ended?.isDone === true || paxos.world.violations.length > 0);
  };
  return {
    act() {
      if (ended?.isDone !== true) calm(CALM_MS);
      ended ??= operations.start("members", (deps) => change(parts, deps, id)).ended;
    },
    recover() {
      if (ended === null) return null;
      calm(HEALED_MS);
      return ended.isDone ? ended.result() : `O-live the change of ${id} does not end`;
    },
  };
}

/** Makes one membership change. Returns a violation, or null. */
function* change(parts: Parts, deps: CommandDeps, id: NodeId): Task<string | null> {
  const { operations, members, rng } = parts;
  const repeat = (command: () => Task<unknown>) => repeated(deps, rng, command);
  if (nextChance(rng, 0.6) && mayLose(parts, id)) {
    members.deleteDirectory(id);
    yield* repeat(() => members.replace(deps, id));
    return null;
  }
  if (nextChance(rng, 0.5) && !(yield* repeat(() => members.add(deps, "new" as NodeId, true))))
    return "O-live no node is added";
  if (nextChance(rng, 0.5)) operations.operator.world.crashNode(id);
  const request = { id, acceptsLoss: false, lowerQuorums: false };
  if (!(yield* repeat(() => members.remove(deps, request))))
    return (yield* repeat(() => cancelRemoval(deps, id))) ? null : `O-live ${id} is not kept`;
  for (const { name, mirrors } of volumeMapsOf(operations)) {
    if (!mirrors.some(({ node, isClean }) => isClean && node !== id))
      return `O-removed ${id} had the last clean mirror of ${name}`;
    // Drop a mirror that the removal could not move to another node, or it would stay stale.
    const mirror = { name, body: { node: id } };
    if (mirrors.some(({ node }) => node === id))
      yield* repeat(() => callVolumeRoute(deps, "POST /volumes/:name/remove-mirror", mirror));
  }
  return null;
}

/** Interrupts and repeats a command, with no cleanup in between. Returns false if the command is refused. */
function* repeated(deps: CommandDeps, rng: Prng, command: () => Task<unknown>): Task<boolean> {
  for (let limitMs = 100; ; limitMs *= 2) {
    const scope = new TaskScope();
    const run = spawn(attempt(command()), scope);
    const isOver = yield* waitAtMost(deps, 1 + nextBelow(rng, Math.min(limitMs, HEALED_MS)), run);
    scope.stop();
    const end = isOver ? run.result() : null;
    if (isOver && !(end instanceof EngineError)) return true;
    if (end instanceof EngineError && REFUSAL.test(end.code)) return false;
    yield* sleep(deps, nextBelow(rng, 300), "again");
  }
}

/** Whether the node's disk can be lost without losing data, even if one more file of a chunk is damaged. */
function mayLose({ operations, s3Checkers }: Parts, id: NodeId): boolean {
  const { paxos, volumes, log } = operations.services;
  const areVolumesSafe = volumeMapsOf(operations).every(
    (map) => volumes.isWhole(map.id) && map.writeQuorum > 1 && map.writeQuorum < map.mirrors.length,
  );
  return (
    areVolumesSafe &&
    log.register()?.primary !== id &&
    paxos.nodeIds.every((each) => paxos.isWhole(each)) &&
    s3Checkers.chunks.every((chunk) => lossesSurvived(keptOn(chunk, (each) => each !== id)) > 0)
  );
}
