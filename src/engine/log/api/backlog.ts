/**
 * Says which entries wait at a node for their signature, and for which step of the merge. Pure.
 */
import type { Obstacle, OwedWork } from "../../base/backlog.ts";
import { pluralized } from "../../base/text.ts";
import { LOG_HELD_ADVICE } from "../../paxos/services/log-hold.ts";
import type { LogStatus, MergeStatus } from "./status.ts";

const entriesText = (count: number): string => pluralized(count, "entry", "entries");

export function logBacklog(status: LogStatus | null): OwedWork[] {
  if (status === null) return [];
  const { merge, orderSize, unsettledCount, primary } = status;
  const owed: OwedWork[] = [];
  const orderedCount = merge === undefined ? 0 : orderSize - (merge.signedSize ?? 0);
  if (merge !== undefined && orderedCount > 0) {
    const subject = `${entriesText(orderedCount)} in the log's order`;
    owed.push({ job: "signing", subject, ...signingObstacle(status, merge) });
  } else if (unsettledCount > 0) {
    const subject = `${entriesText(unsettledCount)} in storage`;
    const reason = `the primary ${primary} has yet to fetch and sign them, or to say that it has`;
    owed.push({ job: "signing", subject, reason });
  }
  if (merge?.withheld != null) {
    const subject = `the checkpoint of size ${merge.signedSize}`;
    owed.push({ job: "publication", subject, reason: merge.withheld, isBlocked: true });
  }
  return [...owed, ...(merge === undefined ? [] : owedPublications(merge))];
}

/** The targets of `[merge] publish` that lack signed entries. */
export const owedPublications = ({
  publish = [],
  signedSize,
}: Partial<Pick<MergeStatus, "publish">> & Pick<MergeStatus, "signedSize">): OwedWork[] =>
  publish
    .filter(({ size }) => (size ?? 0) < (signedSize ?? 0))
    .map(({ target, size, error }) => ({
      job: "publication",
      subject: `the sizes ${(size ?? 0) + 1} to ${signedSize} to ${target}`,
      reason: error === null ? "the publisher has yet to send them" : error.message,
    }));

function signingObstacle({ isHeld }: LogStatus, merge: MergeStatus): Obstacle {
  const { latch, size, signedSize, k, standings } = merge;
  if (latch !== null)
    return { reason: `the merge stopped with ${latch.code}: ${latch.detail}`, isBlocked: true };
  if (isHeld) return { reason: LOG_HELD_ADVICE, isBlocked: true };
  if (size > (signedSize ?? 0))
    return { reason: `size ${size} has its copies, and waits for \`merge dist\`` };
  const positions = standings.map((each) => `${each.secondary} ${each.size}`).join(", ");
  return {
    reason: `they wait for \`merge backup\`, since backupquorum is ${k} and the verified sizes are ${positions}`,
  };
}

type Progress = {
  readonly currentSize: number;
  readonly signedSize: number | null;
  /** The size that has enough copies to be signed. */
  readonly signableSize: number;
  /** A count is null if the node has not said it. */
  readonly storages: readonly { readonly id: string; readonly unsettledCount: number | null }[];
};

/** The sentences of `merge explain` for what waits before or after the secondaries' copies. */
export function stepsAwaited({
  currentSize,
  signedSize,
  signableSize,
  storages,
}: Progress): string[] {
  if (signableSize > (signedSize ?? 0)) return [`Size ${signableSize} waits for \`merge dist\`.`];
  if (currentSize > (signedSize ?? 0)) return [];
  const taken = storages.flatMap(({ id, unsettledCount }) =>
    unsettledCount ? `${entriesText(unsettledCount)} at ${id}` : [],
  );
  const unknown = storages.flatMap(({ id, unsettledCount }) => (unsettledCount === null ? id : []));
  return [
    ...(taken.length === 0
      ? []
      : [`\`merge fetch\` has yet to take or settle ${taken.join(", ")}.`]),
    ...(unknown.length === 0
      ? []
      : [`Whether entries wait at ${unknown.join(", ")} is not known.`]),
  ];
}
