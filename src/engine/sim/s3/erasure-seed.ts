/**
 * One random run of an S3 cluster that codes its chunks. It has the clients and faults of `seed.ts`, on three
 * to seven nodes and often in zones. The operator also changes classes, so that chunks convert in every direction.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { codingTotalsIn } from "../../s3/metadata/chunk-table.ts";
import { isReviewDue } from "../../s3/metadata/review.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { assignZonesRequest } from "../seeds/zones.ts";
import { runFor } from "../world/steer.ts";
import { randomS3Sim, S3_SEED_KEYS, s3SeedPart } from "./seed.ts";
import type { S3Sim } from "./simulation.ts";

const EVENTS_MAX = 5_000;
const ZONES_MS = 5_000;
/** Every conversion has ended this long after the faults. */
const CONVERTED_MS = 120_000;
/** The zones of the nodes in turn. Between them they allow every code, none, and a choice of nodes. */
const ZONINGS = ["xyzxyzx", "xxxyyzz", "xxyzwvy", "xyxyxyx"];

export function runErasureSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x4543_4543);
  const nodeCount = how.nodeCount ?? pickRandom(rng, [3, 3, 4, 5, 6, 6, 7]);
  const sim = randomS3Sim(seed, rng, nodeCount, { isStandardCoded: nextChance(rng, 0.7) });
  const begin = (): SeedPart => {
    const part = s3SeedPart(sim, rng, new Swarm(seed), () => awaitConversions(sim));
    if (nextChance(rng, 0.4)) assignZones(sim, pickRandom(rng, ZONINGS));
    return withClassChanges(part, sim, rng);
  };
  return runSeed(sim.world, how, { seed, rng, events: EVENTS_MAX, driftMax: 50, begin });
}

/** Gives the bucket a class, and adds changes of classes and large objects to the actions of S3. */
export function withClassChanges(part: SeedPart, sim: S3Sim, rng: Prng): SeedPart {
  sim.wait([sim.clients.setClass(sim.cluster.newest(), nextChance(rng, 0.7))]);
  return { ...part, act: () => (nextChance(rng, 0.25) ? act(sim, rng) : part.act()) };
}

function assignZones({ cluster, checkers, world }: S3Sim, zones: string): void {
  cluster.run(cluster.newest(), function* ({ deps }) {
    yield* deps.ask(assignZonesRequest(cluster.ids, zones));
  });
  const placesAt = (id: NodeId) => cluster.nodeAt(id)?.places() ?? [];
  const areKnown = (): boolean => cluster.ids.every((id) => placesAt(id).length > 0);
  if (runFor(world, ZONES_MS, areKnown) === "met") checkers.places = placesAt(cluster.newest());
}

function act(sim: S3Sim, rng: Prng): void {
  const { clients, cluster } = sim;
  const id = pickRandom(rng, cluster.ids);
  const { blockBytes } = cluster.settings;
  const choice = nextBelow(rng, 8);
  if (choice === 0) clients.setClass(id, nextChance(rng, 0.5));
  else if (choice === 1) sim.setCoding(id, nextChance(rng, 0.6));
  else if (choice <= 3) for (const each of cluster.ids) sim.convert(each);
  else
    clients.put(
      id,
      pickRandom(rng, S3_SEED_KEYS),
      2 * blockBytes + nextBelow(rng, 8 * blockBytes),
      {
        isReduced: nextChance(rng, 0.5),
        isLengthKnown: nextChance(rng, 0.8),
      },
    );
}

export function awaitConversions({ cluster, world }: S3Sim): string | null {
  const isDone = (): boolean => {
    const rows = cluster.rowsAt(cluster.newest());
    return rows !== null && codingTotalsIn(rows).unconverted.count === 0 && !isReviewDue(rows);
  };
  for (let waitedMs = 0; waitedMs < CONVERTED_MS && !isDone(); waitedMs += 1_000)
    runFor(world, 1_000);
  return isDone() ? null : "S-live some chunk is not converted after the faults have ended";
}
