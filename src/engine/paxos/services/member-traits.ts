/**
 * The row in which a member records what must outlast its disk (docs/design/founding.md#protections): its
 * protections, and the settings that a new disk gets back.
 */
import { replicatedKeys } from "../../store/keys.ts";
import { traitsFields } from "../../wire/paxos-messages.ts";
import { record } from "../../wire/record.ts";
import type { View } from "./view.ts";

/** The first format of the `cluster` service that has these rows. */
export const TRAITS_FORMAT = 10;

export const traitsRow = record("member's traits", traitsFields);
export type MemberTraits = ReturnType<typeof traitsRow.decode>;

export function traitsIn(view: Pick<View, "get">, id: string): MemberTraits | null {
  const found = view.get(replicatedKeys.memberTraits(id));
  return found && traitsRow.decode(found.value);
}
