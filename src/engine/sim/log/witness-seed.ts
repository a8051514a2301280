/**
 * One seed run of outside witnesses: a run of promotion in which witnesses also crash, hang, lose
 * their state and answer wrongly or late, and in which some members have no policy. Nothing may be
 * published without the quorum (I10), and everything must be once the faults stop.
 */
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { endOneFault, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { promotionPart, randomRoles } from "./promotion-seed.ts";
import { MergeRun } from "./run.ts";
import { WITNESS_BEHAVIOURS, type Witnesses } from "./witnesses.ts";

const SEED_EVENTS = 3_000;
const DRIFT_MS_MAX = 5_000;

export function runWitnessSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x317e55);
  const count = 1 + nextBelow(rng, 3);
  const shape = { ...randomRoles(rng), witnesses: { count, needed: 1 + nextBelow(rng, count) } };
  const run = new MergeRun({ seed, shape, recording: false, flushMs: [0, 4], keep: "random" });
  const { world } = run.cluster;
  const loss = nextChance(rng, 0.3) ? 0.02 : 0;
  const delayMs = [1, nextChance(rng, 0.3) ? 200 : 10] as const;
  world.network.faults = { delayMs, loss, repeat: 2 * loss, corrupt: 0 };
  const plan = { seed, rng, events: SEED_EVENTS, driftMax: 40, driftMs: DRIFT_MS_MAX };
  return runSeed(world, how, { ...plan, begin: () => witnessPart(run, rng) });
}

function witnessPart(run: MergeRun, rng: Prng): SeedPart {
  const { world, nodeIds } = run.cluster;
  const witnesses = run.cluster.witnesses as Witnesses;
  const promotion = promotionPart(run, rng);
  const revive = (id = pickRandom(rng, witnesses.ids)): void => {
    witnesses.conducts.delete(id);
    if (world.runningOn(id).length === 0) world.startNode(id);
    else endOneFault(world, id);
  };
  const fault = (id = pickRandom(rng, witnesses.ids), member = pickRandom(rng, nodeIds)): unknown =>
    pickRandom(rng, [
      () => world.crashNode(id),
      () => world.pauseNode(id),
      () => world.network.cut(id, member),
      () => witnesses.conducts.set(id, pickRandom(rng, WITNESS_BEHAVIOURS)),
      () => witnesses.policies.set(member, "unset"),
      () => {
        world.crashNode(id);
        world.restoreFolder(id, null);
      },
    ])();
  return {
    act() {
      const roll = nextBelow(rng, 100);
      if (roll < 4) fault();
      else if (roll < 12) revive();
      else if (roll < 14) witnesses.policies.clear();
      else promotion.act();
    },
    recover() {
      witnesses.conducts.clear();
      witnesses.policies.clear();
      for (const id of witnesses.ids) {
        healNode(world, id);
        world.crashNode(id, "none");
      }
      return promotion.recover();
    },
  };
}
