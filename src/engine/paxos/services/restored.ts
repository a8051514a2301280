/**
 * The row that says which cluster this one was restored from, and whether it is a trial
 * (docs/design/backup.md). A cluster that was never restored has none.
 */
import type { Op } from "../../base/effects.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { flag, type Infer, list, nullable, struct, text } from "../../wire/codec.ts";
import type { Answer, RequestOf } from "../../wire/messages.ts";
import { savedSettingsField } from "../../wire/paxos-messages.ts";
import { record } from "../../wire/record.ts";
import type { CommandResult } from "./services.ts";
import type { View } from "./view.ts";

export const OLD_PLACES_COUNT_MAX = 256;

const oldClusterFields = {
  /** The IDs of the saved cluster, which comes first, and of those that have taken its place. All are in hex. */
  ids: list(text(64), OLD_PLACES_COUNT_MAX),
  /** The log's verifier key, which a successor has too before any backup knows its ID. */
  vkeys: list(text(1_024), OLD_PLACES_COUNT_MAX),
  /** The members' admin and log ports, as `HOST:PORT`. */
  admins: list(text(512), OLD_PLACES_COUNT_MAX),
  logs: list(text(512), OLD_PLACES_COUNT_MAX),
  publicUrls: list(text(512), OLD_PLACES_COUNT_MAX),
};
/** How to find the cluster that a backup was made of. */
export type OldCluster = Infer<typeof oldClusterFields>;

export const restoredRow = record("restored cluster", {
  old: struct(oldClusterFields),
  isTrial: flag,
  /** What a take-over needs, encrypted with the cluster secret. It is null once the cluster has taken over. */
  saved: nullable(savedSettingsField),
});
export type RestoredRow = ReturnType<typeof restoredRow.decode>;

export function restoredIn(view: Pick<View, "get">): RestoredRow | null {
  const found = view.get(replicatedKeys.restored());
  return found === null ? null : restoredRow.decode(found.value);
}

export const putRestored = (row: RestoredRow): Op => ({
  op: "put",
  key: replicatedKeys.restored(),
  value: restoredRow.encode(row),
});

/** Stores the saved settings under a newer secret, or records the take-over if `saved` is null. That is final. */
export function decideRestored(
  { saved }: RequestOf<"cluster.restored">,
  view: Pick<View, "get">,
  outcome: Answer,
): CommandResult {
  const row = restoredIn(view);
  if (row === null || row.saved === null) return { ops: [], outcome };
  return { ops: [putRestored({ ...row, isTrial: row.isTrial && saved !== null, saved })], outcome };
}
