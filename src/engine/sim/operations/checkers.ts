/**
 * The invariants of the operator's commands. They compare a command's verdict with the world itself,
 * and do not use the health model:
 * - O-drain: a drain that passed breaks no quorum.
 * - O-single: no drain passes while another node is drained and has not restarted.
 * - O-healthy: `healthy` means that every copy and shard exists.
 */
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { copyCountAmong, isUnderReplicated, keptOn, nodesOf } from "../../s3/metadata/layout.ts";
import { chunkName } from "../../s3/metadata/schema.ts";
import { allMaps } from "../../volume/service.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import type { S3Checkers } from "../s3/checkers.ts";
import { assessWorld } from "./assessment.ts";
import type { Operations } from "./operations.ts";

/** A PUT is acknowledged once this many nodes have each chunk. */
const PUT_COPY_COUNT = 2;

type Quorum = {
  readonly members: readonly string[];
  readonly working: readonly string[];
  readonly needed: number;
};

/** The newest volume maps that a running node knows to be chosen. */
export function volumeMapsOf(operations: Operations): VolumeMap[] {
  const { s3, paxos } = operations.services;
  const id = s3.newest();
  return paxos.isCopying(id) ? [] : (operations.nodeAt(id)?.replica.chosen(allMaps) ?? []);
}

/**
 * Watches one drain. Faults go on while its reports travel, so a member counts for a quorum if it has
 * worked at any moment of the drain. Each quorum's smallest size during that time applies.
 */
export class DrainChecker {
  private readonly operations: Operations;
  private readonly id: NodeId;
  private readonly volumeIds: readonly number[];
  private readonly quorums = new Map<string, { working: Set<string>; needed: number }>();

  constructor(operations: Operations, id: NodeId) {
    this.operations = operations;
    this.id = id;
    this.volumeIds = volumeMapsOf(operations).map((map) => map.id);
  }

  /** Records which members work. It must be called after every event of the drain. */
  look(): void {
    const { paxos, volumes, log } = this.operations.services;
    const { nodeIds: members, world } = paxos;
    const awake = members.filter((id) => paxos.isUp(id) && !world.node(id).paused);
    const voting = awake.filter((id) => paxos.stateOf(id)?.phase !== "syncing");
    const { storages, storagequorum, backupquorum } = log.shape;
    this.note("Paxos", { members, working: voting, needed: majorityAmong(members.length) });
    this.note("S3", { members, working: awake, needed: PUT_COPY_COUNT });
    this.note("the log's storage", { members: storages, working: awake, needed: storagequorum });
    // The primary may change during the drain, and the old one becomes a secondary.
    const copies = [log.shape.primary, ...log.shape.secondaries];
    const needed = backupquorum + Number(log.shape.primary !== this.id);
    this.note("the log's copies", { members: copies, working: awake, needed });
    for (const { state } of this.volumeIds.flatMap((volume) => volumes.ownersOf(volume))) {
      const clean: string[] = state.peers.flatMap(({ node, isClean }) => (isClean ? node : []));
      this.note(`volume ${state.map.name}`, {
        members: state.peers.map(({ node }) => node),
        working: awake.filter((id) => clean.includes(id)),
        needed: state.map.writeQuorum,
      });
    }
  }

  /** The violation (a lost quorum) that letting this drain pass would be, or null. */
  verdict(): string | null {
    for (const [name, { working, needed }] of this.quorums)
      if (working.size < needed)
        return `O-drain the drain of ${this.id} passed, but ${name} needs ${needed} and only [${[...working]}] are left`;
    return null;
  }

  private note(name: string, { members, working, needed }: Quorum): void {
    const quorum = this.quorums.get(name) ?? { working: new Set<string>(), needed };
    quorum.needed = members.includes(this.id) ? Math.min(quorum.needed, needed) : 0;
    for (const id of working) if (id !== this.id && members.includes(id)) quorum.working.add(id);
    this.quorums.set(name, quorum);
  }
}

/** Checks that every copy exists if `status` says healthy (O-healthy). Silent corruption does not count. */
export function checkHealthy(operations: Operations, s3Checkers: S3Checkers): string | null {
  const { paxos, volumes } = operations.services;
  if (assessWorld(operations).overview.state !== "healthy") return null;
  paxos.world.trace.mark("operator.healthy");
  const wrong = (what: string): string => `O-healthy the cluster is called healthy, but ${what}`;
  const lacking = paxos.nodeIds.find((id) => !paxos.isUp(id) || paxos.isCopying(id));
  if (lacking !== undefined) return wrong(`${lacking} does not run with a whole store`);
  // A volume that was never used holds nothing of its own, and gets its mirrors at the first use.
  const used = volumeMapsOf(operations).filter(({ epoch }) => epoch > 0);
  for (const { name, mirrors } of used)
    for (const { node, isClean } of mirrors)
      if (!isClean || volumes.nodeOf(node as NodeId, name)?.localMirror(name) == null)
        return wrong(`${node} has no clean mirror of ${name}`);
  for (const { name, plan, mirrors } of used)
    if (mirrors.length < Math.min(plan?.mirrors ?? 0, paxos.nodeIds.length))
      return wrong(`${name} has ${mirrors.length} of its ${plan?.mirrors} mirrors`);
  for (const chunk of s3Checkers.chunks) {
    const kept = keptOn(
      chunk,
      (id) => s3Checkers.wasHarmed(chunk) || s3Checkers.isIntactOn(chunk, id),
    );
    if (isUnderReplicated(kept, copyCountAmong(paxos.nodeIds)))
      return wrong(`only [${nodesOf(kept)}] have the chunk ${chunkName(chunk.id)}`);
  }
  return null;
}
