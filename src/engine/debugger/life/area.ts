/**
 * The area `life`. A seed draws a founding, a few kinds of data, and some dozens of steps of clients, of
 * the operator and of accidents. `promises.ts` says what must hold.
 */

import { BrokenInvariant } from "../../base/invariant.ts";
import { nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import type { SeedOptions, SeedReport } from "../../sim/seeds/seed-options.ts";
import { Swarm } from "../../sim/seeds/swarm.ts";
import { runFaultPhase } from "../../sim/world/tape.ts";
import { nodeArea } from "../node/area.ts";
import type { Area } from "../verbs/area.ts";
import { checkAccess } from "./access.ts";
import { CLIENT_STEPS } from "./clients.ts";
import { Life } from "./life.ts";
import { heal, readBack } from "./promises.ts";
import { ACCIDENTS, limitSpace, OPERATOR_STEPS, REPAIRS, ZONES } from "./steps.ts";

const STEP_COUNT = 60;
/** A life whose requests often wait for their timeouts ends after this many events instead. */
const EVENTS_MAX = 25_000;
const NODE_COUNTS = [1, 2, 3, 3, 3, 4, 5, 5, 6, 7];
const PAUSES = ["1ms", "20ms", "300ms", "1s", "4s"];

function worldLineOf(seed: number, rng: Prng, nodeCount: number): string {
  const zones = Array.from({ length: nodeCount }, (_, at) => ZONES[at % ZONES.length]);
  return [
    `world node nodes=${nodeCount} seed=${seed} gone-after=5s`,
    `keep=${pickRandom(rng, [10, 500])} inline=${pickRandom(rng, [0, 300])}`,
    `failover=${pickRandom(rng, ["auto", "auto", "off"])}`,
    ...(nextChance(rng, 0.3) ? [`zones=${zones.join()}`] : []),
  ].join(" ");
}

function found(life: Life, seed: number): void {
  life.type("auto on");
  life.type(`schedule ${seed}`);
  if (nextChance(life.rng, 0.7)) life.type("node finalize");
  if (nextChance(life.rng, 0.5)) life.type("coding on via=a");
  if (nextChance(life.rng, 0.2)) for (const id of life.members) limitSpace(life, id, "room=64K");
}

function runLife(seed: number, how: SeedOptions = {}): SeedReport {
  const [rng, swarm] = [prng(seed ^ 0x11fe), new Swarm(seed)];
  const nodeCount = how.nodeCount ?? swarm.deal("nodes", NODE_COUNTS);
  const life = new Life(rng, worldLineOf(seed, rng, nodeCount));
  const { world } = life.sim;
  const clients = swarm.mix("data", Object.values(CLIENT_STEPS)).flat();
  const operator = swarm.mix("operator", Object.values(OPERATOR_STEPS));
  const accidents = swarm.mix("accidents", Object.values(ACCIDENTS));
  const kinds = [clients, clients, clients, clients, operator, operator, accidents, REPAIRS];
  let stepCount = 0;
  let wrong: string | null = null;
  const attempt = (work: () => void): void => {
    try {
      if (wrong === null) work();
    } catch (error) {
      if (!(error instanceof BrokenInvariant)) throw error;
      wrong = error.message;
    }
  };
  const step = (): void => {
    stepCount++;
    const kind = life.pick(...kinds, null);
    if (kind !== null) life.pick(...kind)(life);
    else if (life.notes.size > 0) readBack(life, ...life.pick(...life.notes));
    if (kind === clients) return;
    life.type(`sleep ${life.pick(...PAUSES)}`);
    if (life.pick(true, false)) checkAccess(life, [life.via()]);
  };
  how.onWorld?.(world);
  attempt(() => found(life, seed));
  runFaultPhase(
    {
      rng,
      isOpen: () => stepCount < STEP_COUNT && world.eventCount < (how.eventsMax ?? EVENTS_MAX),
      isBroken: () => wrong !== null,
      act: () => attempt(step),
      drift: () => {},
    },
    how.tape,
  );
  attempt(() => heal(life));
  attempt(() => checkAccess(life, life.running));
  const { eventCount: events, trace } = world;
  const violation = wrong === null ? null : { invariant: wrong, at: events };
  return { seed, events, traceHash: trace.hash, violation, marks: trace.marks, lines: life.lines };
}

export const lifeArea: Area = {
  ...nodeArea,
  name: "life",
  summary: "the same nodes; a seed is a whole life of clients, operators' commands and accidents",
  example: "world life nodes=5",
  runSeed: runLife,
  nodeCounts: { min: 1, max: 7 },
};
