/**
 * The second part of the health model (docs/operations.md): which nodes each service needs, and how
 * many more it can lose. A node counts only if the others reach it, its report is complete and
 * its disk works. Pure.
 */

import type { NodeStatus } from "../admin/answers.ts";
import { majorityAmong } from "../base/majority.ts";
import { METRICS } from "../http/metrics.ts";
import { readMarginOf } from "./coding.ts";
import { hasNoInodes, isGaugeSet, type ObservedCluster, type ObservedNode } from "./members.ts";
import type { ObservedVolume, Quorum, S3Overview, ServiceName } from "./overview.ts";

/** The number of copies of an S3 chunk that a PUT needs (s3/chunks/placement.ts). */
export const S3_PUT_COPY_COUNT = 2;

export const LOG_PRIMARY = "log primary";
export const LOG_SECONDARIES = "log secondaries";
export const LOG_STORAGE = "log storage";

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
  s3: S3Overview | null,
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
  const reads = judge(
    { name: "S3", service: "s3", loss: "some objects may have no copy that can be read", grow },
    stores,
    neededForReads(seen, s3),
    () => true,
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
      (node) => !hasNoInodes(node),
    ),
    judge(
      ofLog(LOG_SECONDARIES, unsigned, "secondary"),
      withRole("secondary"),
      log?.backupquorum ?? 0,
      (node) =>
        !isGaugeSet(node, METRICS.damaged, "log") &&
        !isGaugeSet(node, METRICS.diskFull) &&
        !brokenLinks.some(({ from, to }) => from === primary && to === node.id),
    ),
    judge(
      ofLog(LOG_STORAGE, "no entry gets a receipt", "storage"),
      withRole("storage"),
      log?.storagequorum ?? 0,
      (node) => !isGaugeSet(node, METRICS.diskLow),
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

const usableOf = (nodes: readonly ObservedNode[]): ObservedNode[] =>
  nodes.filter(
    (node) => node.isReached && !isOutOfService(node) && !isGaugeSet(node, METRICS.diskStalled),
  );

/** The members that store chunks, and are not being removed. */
const storesOf = ({ nodes, voters, leaving }: ObservedCluster): ObservedNode[] =>
  nodes.filter(
    ({ id, status }) => (voters.includes(id) || status?.paxos?.isMember) && !leaving.includes(id),
  );

type StoredCounts = Pick<S3Overview, "underReplicated" | "coding">;

/** How many of the nodes that store chunks must work, so that every chunk can be read. */
function neededForReads(seen: ObservedCluster, s3: StoredCounts | null): number {
  const holders = storesOf(seen);
  const usable = usableOf(holders);
  const missing = holders.filter((node) => !usable.includes(node));
  return usable.length - readMarginOf(holders, missing, s3);
}

/** How many more disks may be lost before some object may be unreadable. */
export const lossesSurvivedBy = (seen: ObservedCluster, s3: StoredCounts): number =>
  usableOf(storesOf(seen)).length - Math.max(1, neededForReads(seen, s3));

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
