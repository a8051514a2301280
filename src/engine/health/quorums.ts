/**
 * The second part of the health model (docs/operations.md): which nodes each service needs, and how
 * many more it can lose. A node counts only if the others reach it, its report is complete and
 * its disk works. Pure.
 */

import type { NodeStatus } from "../admin/answers.ts";
import { majorityAmong } from "../base/majority.ts";
import { METRICS, metricSum } from "../http/metrics.ts";
import { type ChunkSpreads, countNeeding } from "../s3/metadata/spread-counts.ts";
import { readMarginOf } from "./coding.ts";
import { hasNoInodes, isGaugeSet, type ObservedCluster, type ObservedNode } from "./members.ts";
import type { ObservedVolume, Quorum, S3Overview, ServiceName } from "./overview.ts";
import type { S3Counts } from "./reports.ts";

/** The number of copies of an S3 chunk that a PUT needs (s3/chunks/placement.ts). */
export const S3_PUT_COPY_COUNT = 2;

export const LOG_PRIMARY = "log primary";
export const LOG_SECONDARIES = "log secondaries";
export const LOG_STORAGE = "log storage";

/** The advice for chunks that all present members together cannot give. */
const FORMER_MEMBERS_FIX =
  "only the disks of former members can have what is missing: after `node recover`, bring one back with `cairn node rejoin DIR`; otherwise see `cairn s3 scrub`";

export type JudgedQuorum = Quorum & {
  readonly service: ServiceName;
  /** Members that are neither available nor known to have a fault. */
  readonly unknown: readonly string[];
  /** The members that run and are reached, whether or not they work. */
  readonly reached: readonly string[];
  /** The members that no longer belong to the cluster, as a volume's mirror may. */
  readonly removed: readonly string[];
  /** What stops working if the quorum is lost. */
  readonly loss: string;
  /** The advice for a quorum that has no margin even when all its members work. */
  readonly grow: string;
};

/** Assesses all quorums, or none if no node answered. `log` is the status from the best-informed node. */
export function assessQuorums(
  seen: ObservedCluster,
  log: NodeStatus["log"],
  volumes: readonly ObservedVolume[],
  s3: S3Counts | null,
): JudgedQuorum[] {
  const { nodes, voters, brokenLinks } = seen;
  if (nodes.length === 0) return [];
  const usable = usableOf(nodes);
  const judge = (
    rest: Pick<JudgedQuorum, "name" | "service" | "loss" | "grow">,
    members: readonly string[],
    needed: number,
    works: (node: ObservedNode) => boolean,
  ): JudgedQuorum => {
    const sound = usable.filter(works);
    const having = (hasGap: boolean): string[] =>
      members.filter((id) =>
        sound.some((node) => node.id === id && (node.gap !== null) === hasGap),
      );
    const available = having(false);
    const margin = available.length - needed;
    const reached = members.filter((id) => nodes.some((node) => node.id === id && node.isReached));
    const removed = members.filter((id) => !nodes.some((node) => node.id === id));
    return { ...rest, members, available, reached, removed, unknown: having(true), needed, margin };
  };
  const withRole = (role: string): string[] =>
    nodes.filter(({ roles }) => roles.includes(role)).map(({ id }) => id);
  const primary = log?.primary ?? null;
  // The roles may predate a promotion. The new primary is then no secondary, and the old one is about to be one.
  const secondaries = [
    ...(primary === null ? [] : withRole("primary")),
    ...withRole("secondary"),
  ].filter((id) => id !== primary);
  // These members have the storage role until their command ends, but take no entries.
  const closed = [...seen.leaving, ...seen.closingStorages];
  const hasS3 = nodes.some(({ status }) => status?.security.listen.s3 != null);
  const stores = storesOf(seen).map(({ id }) => id);
  const grow = "add a member with `cairn node add NODE`";
  const ofLog = (name: string, loss: string, role: string) =>
    ({ name, service: "log", loss, grow: `give one more member the role ${role}` }) as const;
  const unsigned = "the log is not signed";
  // S3 can lose what both its new and its stored objects survive.
  const writes = judge(
    { name: "S3", service: "s3", loss: "no object can be stored", grow },
    stores,
    hasS3 ? Math.min(S3_PUT_COPY_COUNT, stores.length) : 0,
    (node) => !isGaugeSet(node, METRICS.chunkStoreFull) && !hasNoInodes(node),
  );
  const readers = chunkReadersOf(seen, s3);
  const reads = judge(
    {
      name: "S3",
      service: "s3",
      loss: "some objects may have no copy that can be read",
      grow: readers.margin < 0 ? FORMER_MEMBERS_FIX : grow,
    },
    stores,
    readers.sound.length - readers.margin,
    (node) => readers.sound.includes(node),
  );
  return [
    judge(
      { name: "Paxos", service: "kv", loss: "nothing can be written", grow },
      voters,
      majorityAmong(voters.length),
      votes,
    ),
    judge(
      ofLog(LOG_PRIMARY, unsigned, "secondary"),
      primary === null ? [] : [primary],
      Number(primary !== null),
      (node) => !hasNoInodes(node) && !isLogClosed(node),
    ),
    judge(
      ofLog(LOG_SECONDARIES, unsigned, "secondary"),
      secondaries,
      log?.backupquorum ?? 0,
      (node) =>
        node.roles.includes("secondary") &&
        !isGaugeSet(node, METRICS.damaged, "log") &&
        !isGaugeSet(node, METRICS.diskFull) &&
        !brokenLinks.some(({ from, to }) => from === primary && to === node.id),
    ),
    judge(
      ofLog(LOG_STORAGE, "no entry gets a receipt", "storage"),
      withRole("storage"),
      log?.storagequorum ?? 0,
      (node) =>
        !isGaugeSet(node, METRICS.diskLow) && !closed.includes(node.id) && !isLogClosed(node),
    ),
    hasS3 && reads.margin < writes.margin && s3?.buckets !== 0 ? reads : writes,
    ...volumes.map(({ name, state, writeQuorum, mirrors }) =>
      judge(
        {
          name: `volume ${name}`,
          service: "volumes",
          loss: "it cannot be written",
          grow: `add a mirror with \`cairn volume mirror add ${name} NODE\``,
        },
        mirrors.map(({ node }) => node),
        writeQuorum,
        // A suspended volume has no working mirror, even if its map still lists one with lost blocks as
        // clean.
        (node) =>
          state !== "suspended" &&
          !isGaugeSet(node, METRICS.diskFull) &&
          mirrors.some((each) => each.node === node.id && each.state === "clean" && !each.reason),
      ),
    ),
  ].filter(({ needed }) => needed > 0);
}

/** Whether a node's log waits for a rebuild. It then neither takes entries nor signs. */
const isLogClosed = (node: ObservedNode): boolean =>
  node.status?.log === null && isGaugeSet(node, METRICS.damaged, "log");

const usableOf = (nodes: readonly ObservedNode[]): ObservedNode[] =>
  nodes.filter(
    (node) => node.isReached && !isOutOfService(node) && !isGaugeSet(node, METRICS.diskStalled),
  );

/** Counts the chunks that can be read now, but not without these nodes. */
export function countChunksNeeding(
  nodes: readonly ObservedNode[],
  spreads: ChunkSpreads,
  lost: readonly string[],
): number {
  const serving = new Set(usableOf(nodes).map(({ id }) => id));
  return countNeeding(spreads, (node) => serving.has(node), lost);
}

/** The members that store chunks, and are not being removed. */
const storesOf = ({ nodes, voters, nonVoters, leaving }: ObservedCluster): ObservedNode[] =>
  nodes.filter(({ id }) => [...voters, ...nonVoters].includes(id) && !leaving.includes(id));

/**
 * Whether a node works, but lacks some of the copies or shards for which it is listed. A further file that it
 * failed to add is in no spread, so it takes nothing from the margin.
 */
const lacksFiles = (node: ObservedNode): boolean =>
  isGaugeSet(node, METRICS.chunksRefilling) ||
  (metricSum(node.metrics, METRICS.chunkCopiesMissing) ?? 0) >
    (metricSum(node.metrics, METRICS.chunkCopiesNotAdded) ?? 0);

/**
 * The nodes whose chunks can be relied on, and how many more of them may fail so that every chunk can be read.
 * A node that lacks files uses up the margin, but proves no loss, since each may lack those of other chunks.
 */
function chunkReadersOf(
  seen: ObservedCluster,
  s3: S3Counts | null,
): { readonly sound: readonly ObservedNode[]; readonly margin: number } {
  const holders = storesOf(seen);
  const members = holders.map(({ id }) => id);
  const marginWith = (sound: readonly ObservedNode[]): number => {
    // A member that is being removed still serves its files.
    const serving = usableOf(seen.nodes)
      .filter((node) => sound.includes(node) || !holders.includes(node))
      .map(({ id }) => id);
    return Math.min(sound.length - 1, readMarginOf({ members, serving }, s3));
  };
  let sound = usableOf(holders);
  for (const node of sound.filter(lacksFiles))
    if (marginWith(sound) > 0) sound = sound.filter((each) => each !== node);
  return { sound, margin: marginWith(sound) };
}

/**
 * How many more disks may be lost before some object may be unreadable. It is negative if one is lost. A node
 * without a complete report counts as lost, since a member without a vote looks like that when it is down.
 */
export function lossesSurvivedBy(
  seen: ObservedCluster,
  s3: S3Counts & Pick<S3Overview, "lostChunks">,
): number {
  if (s3.lostChunks > 0) return -1;
  const nodes = seen.nodes.map((node) =>
    node.gap === null ? node : { ...node, isReached: false },
  );
  return chunkReadersOf({ ...seen, nodes }, s3).margin;
}

/** The startup steps during which a node still does part of its work, and so may count towards some quorums. */
const PARTIAL_STEPS: readonly string[] = ["secret", "quorum", "sync", "space", "replace"];

/** Whether a node is starting or stopping, or is not ready for a reason that this release does not know. */
function isOutOfService({ status }: ObservedNode): boolean {
  if (status === null || status.ready) return false;
  const { missing } = status;
  return missing.length === 0 || missing.some(({ step }) => !PARTIAL_STEPS.includes(step));
}

function votes(node: ObservedNode): boolean {
  const paxos = node.status?.paxos;
  return (
    paxos?.voteless == null &&
    paxos?.phase !== "syncing" &&
    !paxos?.isFull &&
    !isGaugeSet(node, METRICS.diskFull)
  );
}

/** Whether a quorum has too few members, even if all those in an unknown state work. */
export const isQuorumLost = ({ margin, unknown }: JudgedQuorum): boolean =>
  margin + unknown.length < 0;

/** The members that are known not to work. */
export const faultyMembers = ({ members, available, unknown }: JudgedQuorum): string[] =>
  members.filter((id) => !available.includes(id) && !unknown.includes(id));

export const quorumText = ({ name, members, available, needed }: Quorum): string =>
  `${name}: ${available.length} of ${members.length} available and ${needed} needed`;

export const quorumGist = (quorum: JudgedQuorum): string =>
  `${quorum.name} has ${isQuorumLost(quorum) ? "lost its quorum" : "no node to spare"}`;

/** The advice for restoring a quorum's margin. */
export function quorumFix({ members, available, reached, removed, grow }: JudgedQuorum): string {
  const missing = members.filter((id) => !available.includes(id) && !removed.includes(id));
  if (missing.length === 0 && removed.length > 0)
    return `${removed.join(", ")} has been removed, and cannot return: add a member with \`cairn node add NODE\`, which then takes its place`;
  if (missing.length === 0) return grow;
  const running = missing.filter((id) => reached.includes(id));
  const absent = missing.filter((id) => !reached.includes(id));
  const steps = [
    ...(absent.length > 0 ? [`bring back ${absent.join(", ")}`] : []),
    ...(running.length > 0 ? [`fix the other findings about ${running.join(", ")}`] : []),
  ];
  return `${steps.join(", ")}, and stop no other node until then`;
}
