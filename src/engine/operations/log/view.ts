/**
 * Collects `/status` from all nodes into one value, which the picture, `log status`,
 * `merge explain` and the demo read.
 */

import type { NodeStatus } from "../../admin/answers.ts";
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { Damage } from "../../http/health.ts";
import type { PublishState } from "../../log/api/publish-state.ts";
import type { WitnessRecord } from "../../log/merge/publish/witness-file.ts";
import type { CommandDeps } from "../deps.ts";
import { type StatusAnswer, statusesOf } from "../statuses.ts";

export type NodeView = {
  readonly id: string;
  readonly roles: readonly string[];
  /** The reason why the node did not reply, or null. */
  readonly error: { readonly code: string; readonly message: string } | null;
  /** The size of the tree head that the node serves. */
  readonly publishedSize: number | null;
  /** The size that the node reports as verified. The primary relies on its position file instead. */
  readonly verifiedSize: number | null;
  /** The entries that the node has taken, and does not know to be signed. Unset if it has not said. */
  readonly unsettledCount?: number | undefined;
  /** The damage in the node's log, if there is any. */
  readonly damage?: DamageView;
};

export type DamageView = Pick<Damage, "detail" | "isRepairing" | "repair">;
type Merge = NonNullable<NonNullable<NodeStatus["log"]>["merge"]>;

/** The state of the merge, as the primary reports it. */
export type PrimaryView = Pick<
  Merge,
  "signedSize" | "k" | "standings" | "latch" | "gate" | "notes"
> & {
  readonly currentSize: number;
  /** The state of each publishing target, if any is configured. */
  readonly publish?: readonly PublishState[];
  /** The state of each outside witness, if there are any. */
  readonly witnesses?: readonly WitnessRecord[];
  /** Why the signed head is not published, if that is so. */
  readonly withheld?: string;
};

export type MergeView = {
  readonly origin: string | null;
  readonly epoch: number | null;
  readonly primary: string | null;
  /** The number of storage nodes that have an entry on disk before its receipt is sent. */
  readonly storagequorum: number | null;
  /** The merge's state, or null while the primary does not answer. */
  readonly merge: PrimaryView | null;
  readonly nodes: readonly NodeView[];
};

/** Collects the merge's state from all nodes. Throws UNAVAILABLE if none replies. */
export function* fetchMergeView(deps: Omit<CommandDeps, "terminal">): Task<MergeView> {
  const { cluster, timeoutMs } = deps;
  const answers = yield* statusesOf(deps, cluster.nodes, timeoutMs);
  if (answers.every(({ error }) => error !== null))
    throw new EngineError(
      "UNAVAILABLE",
      `none of the ${answers.length} nodes of ${cluster.name} answered`,
    );
  return mergeViewOf(answers);
}

/** Throws UNAVAILABLE unless the primary has answered. */
export function requirePrimaryView({ merge, primary }: MergeView): PrimaryView {
  if (merge !== null) return merge;
  throw new EngineError(
    "UNAVAILABLE",
    `primary ${primary ?? "unknown"} does not answer: only it knows currentsize and positions`,
  );
}

export function mergeViewOf(answers: readonly StatusAnswer[]): MergeView {
  const all = answers.flatMap(({ value }) => value?.log ?? []);
  // Only the newest epoch counts, since a deposed primary may not know that it was replaced.
  const logs = all.filter(({ epoch }) => all.every((other) => other.epoch <= epoch));
  const { origin = null, epoch = null, primary = null, storagequorum = null } = logs[0] ?? {};
  const merge = logs.find((each) => each.merge !== undefined)?.merge;
  // The members are taken from all replies, so that a silent node's roles are known too.
  const members = answers.flatMap(({ value }) => value?.members ?? []);
  const nodes = answers.map(({ node, value, error }): NodeView => {
    const damage = value?.damage?.find(({ part }) => part === "log");
    return {
      id: value?.id ?? node.id,
      roles: (value ?? members.findLast(({ id }) => id === node.id))?.roles ?? [],
      error: error && { code: error.code, message: error.message },
      publishedSize: value?.log?.publishedSize ?? null,
      verifiedSize: value?.log?.verifiedSize ?? null,
      unsettledCount: value?.log?.unsettledCount,
      ...(damage && {
        damage: { detail: damage.detail, isRepairing: damage.isRepairing, repair: damage.repair },
      }),
    };
  });
  return { origin, epoch, primary, storagequorum, merge: merge ? primaryView(merge) : null, nodes };
}

function primaryView(merge: Merge): PrimaryView {
  const { signedSize, k, standings, latch, gate, notes, publish, witnesses, withheld } = merge;
  return {
    currentSize: merge.currentSize ?? 0, // dist also reads a missing file as 0
    signedSize,
    k,
    standings,
    latch,
    gate,
    notes,
    ...(publish?.length ? { publish } : {}),
    ...(witnesses?.length ? { witnesses } : {}),
    ...(withheld == null ? {} : { withheld }),
  };
}
