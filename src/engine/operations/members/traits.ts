/**
 * A running member's part in the rows of protections and remembered settings
 * (docs/design/founding.md#protections): it keeps its own row true, and reads the others' for a new disk.
 */
import { equalBytes } from "../../base/bytes.ts";
import { unlessFailed } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { expectKind } from "../../kv/api/routes.ts";
import { allMembers, anyMemberOf } from "../../paxos/cluster/cluster-map.ts";
import { clusterFormatOf } from "../../paxos/cluster/finalized.ts";
import {
  type MemberTraits,
  TRAITS_FORMAT,
  traitsIn,
  traitsRow,
} from "../../paxos/services/member-traits.ts";
import type { NodeParts } from "../deps.ts";

/** A setting that a member's new disk gets back. Its value is JSON. */
export type RememberedSetting = { readonly key: string; readonly value: string };

/** What a node has in this run. */
export type OwnTraits = {
  readonly birth: Uint8Array;
  readonly protections: readonly string[];
  readonly settings: readonly RememberedSetting[];
  /** The keys of the settings that its start has removed, or has replaced by an option. */
  readonly dropped: readonly string[];
};

/** Lists what a former disk of the member had, until the present one has it too or gives it up by name. */
function missingSettings(stored: MemberTraits | null, own: OwnTraits): RememberedSetting[] {
  if (stored === null) return [];
  const former = equalBytes(stored.birth, own.birth) ? [] : stored.settings;
  const settled = [...own.settings.map(({ key }) => key), ...own.dropped];
  return [...stored.missing, ...former].filter(({ key }) => !settled.includes(key));
}

export class Traits {
  private readonly parts: Pick<NodeParts, "self" | "replica" | "ask">;
  private readonly own: OwnTraits;

  constructor(parts: Pick<NodeParts, "self" | "replica" | "ask">, own: OwnTraits) {
    this.parts = parts;
    this.own = own;
  }

  /** Lists every protection that a member has. Until the upgrade is finalized, only this node's are known. */
  required(): string[] {
    const members = allMembers(this.parts.replica.map());
    const recorded = members.flatMap(({ id }) => this.rowOf(id)?.protections ?? []);
    return [...new Set([...this.own.protections, ...recorded])];
  }

  /** Lists the settings that a new disk of this member gets back. */
  rememberedFor(id: string): RememberedSetting[] {
    const row = anyMemberOf(this.parts.replica.map(), id) && this.rowOf(id);
    return row === null ? [] : [...row.settings, ...row.missing];
  }

  /** Lists the settings that this node has lost with its former disk. */
  missing(): RememberedSetting[] {
    return unlessFailed(() => missingSettings(this.rowOf(this.parts.self), this.own)) ?? [];
  }

  /** Commits this node's row, if that has changed. A node with nothing to record gets none. */
  *recordOwn(): Task {
    const { self: id, replica, ask } = this.parts;
    if (!replica.isMember() || !replica.hasQuorum()) return;
    if (replica.chosen(clusterFormatOf) < TRAITS_FORMAT) return;
    const stored = this.rowOf(id);
    const { birth, protections, settings } = this.own;
    const traits = { birth, protections, settings, missing: missingSettings(stored, this.own) };
    const isRecorded =
      stored === null
        ? protections.length + settings.length === 0
        : equalBytes(traitsRow.encode(stored), traitsRow.encode(traits));
    if (!isRecorded) expectKind(yield* ask({ kind: "cluster.traits", id, traits }), "cluster.is");
  }

  private rowOf(id: string): MemberTraits | null {
    return this.parts.replica.chosen((view) => traitsIn(view, id));
  }
}
