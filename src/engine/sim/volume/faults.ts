/**
 * The faults of a volume seed. Each seed draws its own mix of the kinds, so that some runs have few
 * kinds of fault and go deep. Faults that destroy a whole copy are in `seed.ts`.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, pickRandom } from "../../base/prng.ts";
import { areaStart } from "../../volume/layers/tree.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { healLinks, healNode, replayOldMessage } from "../seeds/seed-run.ts";
import type { Swarm } from "../seeds/swarm.ts";
import { injectBitRot } from "./rot.ts";
import { FaultSequences, type SequenceOptions } from "./sequences.ts";

const POWER_FAULTS = ["power", "blackout", "ambush", "flush", "takeover", "checkpoint"] as const;
const OTHER_FAULTS = [
  ...["kill", "pause", "cut", "isolate", "claim", "replay", "gap", "lag", "corrupt"],
  ...["mute", "paxos", "slow", "full", "rot", "depose", "excuse", "tops"],
  ...["handover", "mirrors", "abandon", "strand", "fsync", "cold"],
] as const;
type Fault = (typeof POWER_FAULTS | typeof OTHER_FAULTS)[number];

const ANY = { kind: "*", from: "*", to: "*" };
const REPLAYED = [
  ...["volume.write", "volume.ack", "volume.attach", "volume.attached", "volume.copy"],
  ...["volume.rewind", "volume.join", "volume.release", "volume.refused"],
  ...["volume.open", "volume.opened", "volume.client-write", "volume.client-answer"],
];
/** The steps of takeover, resync and checkpoint at which a node may lose power. */
const POWER_CUT_POINTS = [
  ...["volume.attached", "volume.rewind", "volume.copy", "volume.join", "volume.done"].map(
    (what) => ({ kind: "send", what }) as const,
  ),
  ...["volume.claimed", "volume.activated", "volume.mirror-stale", "volume.resync-done"].map(
    (what) => ({ kind: "mark", what }) as const,
  ),
  { kind: "mark", what: "volume.checkpoint" },
  { kind: "arm", what: "volume.fsync" },
  { kind: "arm", what: "volume.fsync" },
] as const;

export type FaultOptions = SequenceOptions & {
  readonly losesPower: boolean;
  readonly swarm: Swarm;
};

export class VolumeFaults {
  /** Blocks of which some copy was damaged. Only these may end up unreadable. */
  readonly rotted = new Set<number>();
  private readonly options: FaultOptions;
  private readonly kinds: readonly Fault[];
  private readonly syncMs: readonly [number, number];

  constructor(options: FaultOptions) {
    const { cluster, rng, losesPower, swarm } = options;
    this.options = options;
    const all = [...(losesPower ? POWER_FAULTS : []), ...OTHER_FAULTS];
    this.kinds = [losesPower ? "power" : "kill", ...swarm.mix("faults of volumes", all)];
    this.syncMs = [0, pickRandom(rng, [2, 10, 60])];
    for (const id of cluster.nodeIds) cluster.world.filesOf(id).syncMs = this.syncMs;
  }

  /** Makes a fault at this node, or else at any, and most often at the owner. */
  make(at?: NodeId): void {
    const { cluster, rng, map } = this.options;
    const { world, nodeIds, gate, limits } = cluster;
    const { network } = world;
    const sequences = new FaultSequences(this.options);
    const owner = cluster.ownersOf(map.id)[0]?.state.host.self;
    const id =
      at ?? (owner !== undefined && nextChance(rng, 0.25) ? owner : pickRandom(rng, nodeIds));
    const copies = { volume: map.id, to: id, stamp: null };
    const fault = pickRandom(rng, this.kinds);
    world.trace.say(`fault: ${fault} ${id}`);
    const made: Record<Fault, () => unknown> = {
      power: () => world.crashNode(id),
      blackout: () => sequences.blackout(),
      ambush: () => {
        const scope = pickRandom(rng, ["node", "node", "process", "cluster"] as const);
        const nth = 1 + nextBelow(rng, 3);
        world.crashAt({
          ...pickRandom(rng, POWER_CUT_POINTS),
          when: "after",
          nth,
          scope,
          keep: "random",
        });
      },
      flush: () => sequences.blackoutAfterFlush(),
      takeover: () => sequences.blackoutAfterTakeover(id),
      checkpoint: () => sequences.interruptCheckpoint(id),
      tops: () => sequences.takeOverAtGap(id),
      depose: () => sequences.deposeOwner(),
      excuse: () => sequences.dieWhileExcusing(id),
      handover: () =>
        owner !== undefined && cluster.act(owner, (node) => node.handOver(map.id), map.name),
      mirrors: () => sequences.changeMirror(id),
      abandon: () => sequences.abandonPausedNode(),
      strand: () => sequences.killOwnerWithAnsweredWrites(),
      kill: () => cluster.isUp(id) && cluster.kill(id),
      pause: () => cluster.isUp(id) && world.pauseNode(id),
      cut: () => network.cut(id, pickRandom(rng, nodeIds)),
      isolate: () => sequences.isolate(id),
      claim: () => cluster.claim(id, map.id),
      replay: () => replayOldMessage(world, rng, { kinds: REPLAYED, withinMs: 500 }),
      gap: () => {
        for (const to of nodeIds)
          if (to === id || nextChance(rng, 0.3)) gate.add("drop", { ...copies, to });
      },
      lag: () => network.hold({ ...ANY, kind: pickRandom(rng, REPLAYED), to: id }),
      corrupt: () => gate.add("corrupt", copies),
      mute: () => gate.mute.add(id),
      paxos: () => network.hold({ ...ANY, kind: pickRandom(rng, ["paxos.begin", "paxos.accept"]) }),
      slow: () => {
        world.filesOf(id).syncMs = [50, pickRandom(rng, [200, 1_500])];
        world.filesOf(id).transferMs = [0, pickRandom(rng, [1, 30, 300])];
      },
      full: () => world.filesOf(id).leaveFree(nextBelow(rng, 4) * limits.segmentBytes),
      cold: () => world.filesOf(id).dropCache(),
      fsync: () => {
        world.filesOf(id).failsNextSync = true;
      },
      rot: () => this.rot(id),
    };
    made[fault]();
  }

  /** Cuts every node's power as a seed's last fault, so that no later write hides the damage. */
  cutAllPower(): void {
    const { cluster, losesPower } = this.options;
    if (losesPower) new FaultSequences(this.options).rewriteDuringCheckpoint();
    for (const id of cluster.nodeIds) cluster.world.crashNode(id);
  }

  /** Ends the faults of one node, or those of the network. */
  endOne(): void {
    const { cluster, rng } = this.options;
    const down = cluster.nodeIds.filter((id) => !cluster.isUp(id));
    if (nextChance(rng, 0.3)) this.endNetworkFaults();
    else
      this.revive(
        pickRandom(rng, down.length > 0 && nextChance(rng, 0.6) ? down : cluster.nodeIds),
      );
  }

  endAll(): void {
    const { world, nodeIds } = this.options.cluster;
    world.crashPoints.clear();
    healLinks(world);
    this.endNetworkFaults();
    for (const id of nodeIds) this.revive(id);
  }

  private rot(id: NodeId): void {
    const { cluster, rng, map, workload } = this.options;
    const node = cluster.nodeOf(id, map.name);
    for (let tries = 0; node !== null && tries < 4; tries++) {
      const { first } = workload.drawRange(1);
      const layers = node.mapOf(map.id)?.tree?.layers;
      const start = layers === undefined ? 0 : areaStart(pickRandom(rng, layers));
      const offset = (start + first) * BLOCK_BYTES + nextBelow(rng, BLOCK_BYTES);
      if (injectBitRot(node, cluster.world.filesOf(id), map.name, offset) !== null)
        this.rotted.add(first);
    }
    if (node === null || nextChance(rng, 0.7)) return;
    cluster.kill(id);
    cluster.world.startNode(id);
  }

  private endNetworkFaults(): void {
    const { world, gate } = this.options.cluster;
    world.trace.say("the network is repaired");
    world.network.heal();
    gate.clear();
    for (const frame of world.network.release(ANY)) world.courier.launch(frame, 0);
  }

  private revive(id: NodeId): void {
    const { world } = this.options.cluster;
    healNode(world, id);
    world.filesOf(id).syncMs = this.syncMs;
    world.filesOf(id).transferMs = [0, 1];
    world.filesOf(id).failsNextSync = false;
    world.filesOf(id).leaveFree(null);
    world.startNode(id);
  }
}
