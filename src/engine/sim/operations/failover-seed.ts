/**
 * The log's part of a seed run of whole nodes, which merge, follow and fail over by themselves. Once
 * the faults have ended, no step is run by hand, and these invariants must hold:
 * - I9: every receipt is signed and published.
 * - I11: a primary that answers keeps its role, and a secondary takes over from one that does not.
 */
import { utf8 } from "../../base/bytes.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import {
  DEPOSED_COOLDOWN_MS,
  PRIMARY_DOWN_MS,
  PROMOTE_STAGGER_MS,
} from "../../log/merge/promotion/failover.ts";
import {
  addRandomEntries,
  healOneFault,
  injectFault,
  promoteAtRandom,
  randomFaultKinds,
} from "../log/promotion-seed.ts";
import type { MergeRun } from "../log/run.ts";
import type { SeedPart } from "../seeds/seed-run.ts";
import { runFor } from "../world/steer.ts";
import type { LogAutomation } from "./log-automation.ts";

/** An outage may last long enough for the second of two secondaries to take over. */
const OUTAGE_MS_MAX = 2_000 + PRIMARY_DOWN_MS + PROMOTE_STAGGER_MS;
/** The time allowed for recovery, which covers a step's timeout for a lost message and its retries. */
const HEALED_MS = 120_000;
/** A failover that began before the faults ended is over after this time. */
const LATE_MS = 2_000;

export function failoverPart(run: MergeRun, auto: LogAutomation, rng: Prng): SeedPart {
  const { cluster } = run;
  const allowed = randomFaultKinds(rng);
  auto.turn(true);
  const act = (): void => {
    const roll = nextBelow(rng, 100);
    if (roll < 25) addRandomEntries(run, rng);
    else if (roll < 26) promoteAtRandom(cluster, rng, 1);
    else if (roll < 27) silencePrimary(run, rng);
    else if (roll < 40) healOneFault(cluster, rng);
    else if (roll < 44 && allowed.length > 0) injectFault(cluster, rng, pickRandom(rng, allowed));
  };
  const recover = (): string | null => {
    run.endFaults();
    cluster.startNodes();
    return finishes(run) ?? keepsPrimary(run) ?? failsOver(run);
  };
  return { act, recover };
}

function silencePrimary({ cluster }: MergeRun, rng: Prng): void {
  const { world, shape } = cluster;
  if (nextChance(rng, 0.5)) world.crashNode(shape.primary);
  else world.pauseNode(shape.primary);
  runFor(world, nextBelow(rng, OUTAGE_MS_MAX), () => world.violations.length > 0);
}

/** Lets time pass until the condition holds, and looks at it ten times a second. */
function waitFor({ cluster: { world } }: MergeRun, limitMs: number, holds: () => boolean): boolean {
  const endMs = world.nowMs + limitMs;
  while (!holds() && world.nowMs < endMs && world.violations.length === 0) runFor(world, 100);
  return holds();
}

function finishes(run: MergeRun): string | null {
  runFor(run.cluster.world, LATE_MS);
  return waitFor(run, HEALED_MS, () => run.unfinished() === null) ? null : `I9 ${run.unfinished()}`;
}

function keepsPrimary(run: MergeRun): string | null {
  const { cluster } = run;
  const before = cluster.register();
  const hasChanged = (): boolean => cluster.register()?.epoch !== before?.epoch;
  if (!waitFor(run, PRIMARY_DOWN_MS + 500, hasChanged)) return null;
  return `I11 ${cluster.register()?.primary} took over from ${before?.primary}, which answers`;
}

function failsOver(run: MergeRun): string | null {
  const { cluster } = run;
  const { world, shape } = cluster;
  const { primary, secondaries, backupquorum } = shape;
  const [next] = secondaries;
  // A promotion may have raised the quorum so far that no successor could sign.
  if (next === undefined || backupquorum >= secondaries.length) return null;
  const size = cluster.register()?.head?.size ?? 0;
  run.add(next, [utf8("the last entry of this primary")]);
  world.crashNode(primary);
  const hasSigned = (): boolean => (cluster.register()?.head?.size ?? 0) > size;
  if (!waitFor(run, DEPOSED_COOLDOWN_MS + HEALED_MS, hasSigned))
    return `I11 nothing is signed while ${primary} is down`;
  world.startNode(primary);
  return finishes(run);
}
