/**
 * One seed run of an audited bucket. The parts of the areas `table` and `promotion` take turns on one
 * cluster, with lifecycle expiry and imitated leaves. The audit begins at a random moment. The
 * invariant A-audit: after the faults end, a deep audit passes: each change is in the log exactly once
 */
import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { auditHash, signLeaf } from "../../s3/metadata/audit/record.ts";
import type { LifecycleRule } from "../../s3/metadata/lifecycle.ts";
import { promotionPart } from "../log/promotion-seed.ts";
import { MergeRun } from "../log/run.ts";
import { PaxosCluster } from "../paxos/world.ts";
import { SimulatedAudit } from "../s3/audit.ts";
import { bucketRef, NO_ATTRIBUTES } from "../s3/command-parts.ts";
import { failureCodeOf, outcomeText } from "../s3/replies.ts";
import { randomS3Settings, s3SeedPart } from "../s3/seed.ts";
import { S3Sim } from "../s3/simulation.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { randomPaxosOptions, SyncPart } from "../sync/seed.ts";
import { FAST_PAXOS } from "../volume/seed.ts";
import { runFor } from "../world/steer.ts";
import { defaultLogRoles, WHOLE_NODE_WIRE } from "./cluster.ts";
import { inBursts } from "./seed.ts";

const SEED_EVENTS = 8_000;
const HEALED_ROUNDS_MAX = 30;
const ROUND_MS = 1_500;
const EXPIRED: LifecycleRule = {
  ...{ id: "old", isEnabled: true, prefix: "old/", isLegacy: false, tags: [], dateMs: 0 },
  ...{ sizeAbove: null, sizeBelow: null, days: null, expiresMarkers: null },
  ...{ noncurrentDays: null, noncurrentKept: null, abortDays: null },
};

export function runAuditSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0xa0d1);
  const drawnCount = pickRandom(rng, [3, 3, 4]);
  const members = randomPaxosOptions(seed, rng, false);
  const timing = { ...members.timing, ...FAST_PAXOS };
  const paxos = new PaxosCluster({
    ...members,
    ...WHOLE_NODE_WIRE,
    nodeCount: how.nodeCount ?? drawnCount,
    timing,
  });
  const begin = (): SeedPart => auditParts(seed, rng, paxos);
  return runSeed(paxos.world, how, { seed, rng, events: SEED_EVENTS, driftMax: 60, begin });
}

function auditParts(seed: number, rng: Prng, paxos: PaxosCluster): SeedPart {
  const { world, nodeIds } = paxos;
  const { checkers } = new SyncPart({ seed, rng, cluster: paxos, isAlone: false });
  const s3 = new S3Sim({ paxos, settings: randomS3Settings(rng) });
  const table = s3SeedPart(s3, rng, new Swarm(seed));
  const log = new MergeRun({
    seed,
    shape: defaultLogRoles(nodeIds),
    recording: false,
    replicas: { paxos, checkers },
  });
  const promotion = inBursts(promotionPart(log, rng), paxos, rng);
  const audit = new SimulatedAudit(s3, log.cluster);
  const first = nodeIds[0] as NodeId;
  const json = JSON.stringify([EXPIRED]);
  s3.wait([
    s3.clients.operate(first, "lifecycle", function* (node) {
      return (yield* node.commit({
        kind: "configure",
        ...bucketRef(node),
        name: "lifecycle",
        json,
      })).error;
    }),
  ]);
  if (nextChance(rng, 0.5)) s3.wait([audit.begin(first)]);
  return {
    act() {
      const roll = nextBelow(rng, 100);
      const id = pickRandom(rng, nodeIds);
      const state = audit.state();
      if (roll < 65) table.act();
      else if (roll < 85) promotion.act();
      else if (roll < 92) putExpired(s3, id, `old/${nextBelow(rng, 3)}`);
      else if (state === null) audit.begin(id);
      else if (roll < 98) runFor(world, nextBelow(rng, ROUND_MS));
      else
        log.add(id, [
          signLeaf(new Uint8Array(32), {
            id: state.id,
            seq: nextBelow(rng, state.count + 2),
            hash: auditHash(""),
          }),
        ]);
    },
    recover() {
      for (const id of nodeIds) world.filesOf(id, "chunks").failsNextSync = false;
      const wrong = promotion.recover() ?? table.recover();
      if (wrong !== null) return wrong;
      if (audit.state() === null) s3.wait([audit.begin(first)]);
      const isDone = (state = audit.state()): boolean =>
        state?.phase === "ready" && state.logged === state.count;
      for (let round = 0; round < HEALED_ROUNDS_MAX && !isDone(); round++) {
        runFor(world, ROUND_MS);
        for (const group of log.cluster.roundSteps) log.cluster.runSteps(group);
      }
      if (!isDone()) return "A-audit the relay does not finish after the faults have ended";
      const request = audit.check(first);
      s3.wait([request]);
      return failureCodeOf(request) === null ? null : `A-audit ${outcomeText(request)}`;
    },
  };
}

/** Writes an empty object that the next expiry pass deletes. The clients' checkers do not track it. */
function putExpired({ clients }: S3Sim, via: NodeId, key: string): void {
  const data = { etag: "empty", chunk: null, digests: [{ size: 0, sha256: auditHash(utf8("")) }] };
  const conditions = { ifMatch: null, ifNoneMatch: null };
  clients.operate(via, `put ${key}`, function* (node) {
    return (yield* node.commit({
      kind: "put",
      ...bucketRef(node),
      key,
      ...NO_ATTRIBUTES,
      ...data,
      ...conditions,
    })).error;
  });
}
