/**
 * The row with the cluster's settings (docs/design/settings.md). Paxos only orders its versions, and
 * `operations/settings` knows what it says.
 */
import { replicatedKeys } from "../../store/keys.ts";
import { type Answer, type RequestOf, refused } from "../../wire/messages.ts";
import { settingsRowFields } from "../../wire/paxos-messages.ts";
import { record } from "../../wire/record.ts";
import type { CommandResult } from "./services.ts";
import type { View } from "./view.ts";

const settingsRecord = record("the cluster's settings", settingsRowFields);
export type SettingsRow = ReturnType<typeof settingsRecord.decode>;

export function settingsRowIn(view: Pick<View, "get">): SettingsRow | null {
  const found = view.get(replicatedKeys.settings());
  return found && settingsRecord.decode(found.value);
}

/** Stores the next version of the row, unless another has taken its place. `outcome` is the answer to a success. */
export function decideSettings(
  { kind: _, ...row }: RequestOf<"cluster.settings">,
  view: Pick<View, "get">,
  outcome: Answer,
): CommandResult {
  if (row.version !== (settingsRowIn(view)?.version ?? 0) + 1)
    return { ops: [], outcome: refused("NODE_CHANGED", "the settings have just changed") };
  const value = settingsRecord.encode(row);
  return { ops: [{ op: "put", key: replicatedKeys.settings(), value }], outcome };
}
