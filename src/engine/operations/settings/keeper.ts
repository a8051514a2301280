/**
 * Keeps a node's settings in step with the cluster's (docs/design/settings.md). It states what the node's
 * files say, commits the operator's commands, and hands each version of the ledger to the node.
 */

import { EngineError, unlessFailed } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { expectKind } from "../../kv/api/routes.ts";
import { allMembers } from "../../paxos/cluster/cluster-map.ts";
import { clusterFormatOf, SHARED_SETTINGS_FORMAT } from "../../paxos/cluster/finalized.ts";
import { mapOf } from "../../paxos/services/cluster.ts";
import { type SettingsRow, settingsRowIn } from "../../paxos/services/settings-row.ts";
import type { NodeParts } from "../deps.ts";
import { attempt } from "../tasks.ts";
import {
  type Ledger,
  type MemberFiles,
  newLedger,
  type StatedValues,
  withCommand,
  withFiles,
  withoutMember,
} from "./ledger.ts";
import { ledgerOf, type RowDeps, rowOf } from "./row.ts";

/** Each round lets at least one member commit, so this is enough for all of them at once. */
const ROUNDS_MAX = 128;

export type KeeperParts = RowDeps &
  Pick<NodeParts, "ask"> & {
    readonly replica: Pick<NodeParts["replica"], "chosen">;
    readonly defaults: StatedValues;
    files(): MemberFiles;
    /** The ID of the secret that the store names as the cluster's, or null while this node lacks it. */
    agreedSecretId(): string | null;
    /** The error for settings that contradict each other or the members, or null. */
    conflictIn(ledger: Ledger, commanded: readonly string[]): EngineError | null;
    /** The ledger that the node runs by, or null if it has never had one. */
    adopted(): Ledger | null;
    /** Applies the live settings. */
    adopt(ledger: Ledger): void;
    /** Stores the adopted ledger as the node's copy, from which it starts. */
    save(): Task;
  };

type Stored = { readonly row: SettingsRow | null; readonly members: readonly string[] };

export class SettingsKeeper {
  /** Why the cluster has not taken what this node's files say, or null. */
  conflict: string | null = null;
  private readonly parts: KeeperParts;
  /** What the last complete round rested on. Nothing is due while that stays the same. */
  private basis: string | null = null;

  constructor(parts: KeeperParts) {
    this.parts = parts;
  }

  /** Does what is due. It must run periodically. Throws an EngineError. */
  *follow(): Task {
    const stored = this.stored();
    if (stored !== null && this.basisOf(stored) !== this.basis) yield* this.change(null);
  }

  /** Brings the node up to the cluster's newest settings. Returns false if the upgrade is not finalized. */
  *catchUp(timeoutMs?: number): Task<boolean> {
    expectKind(yield* this.parts.ask({ kind: "cluster.read" }, timeoutMs), "cluster.is");
    yield* this.follow();
    return this.stored() !== null;
  }

  /** Applies a newer ledger that this node's store has, without waiting. A node does so before it serves. */
  adoptStored(): void {
    const row = unlessFailed(() => this.stored())?.row;
    const isNewer = row != null && row.version > (this.parts.adopted()?.version ?? 0);
    const ledger = isNewer ? unlessFailed(() => ledgerOf(row, this.parts)) : null;
    if (ledger !== null) this.parts.adopt(ledger);
  }

  /**
   * Commits a command: each key's value as JSON, or null to take the last command back. Throws BAD_CONFIG
   * for settings that would contradict each other, and then changes nothing.
   */
  *command(values: Readonly<Record<string, string | null>>): Task {
    if (yield* this.catchUp()) return yield* this.change(values);
    throw new EngineError(
      "USAGE",
      "the nodes share their settings only after an upgrade: upgrade every node, and run `cairn node finalize`",
      { hint: "no node can go back to the previous release afterwards" },
    );
  }

  /** Returns null until the cluster is finalized, since the previous release knows nothing of the row. */
  private stored(): Stored | null {
    return this.parts.replica.chosen((view) =>
      clusterFormatOf(view) < SHARED_SETTINGS_FORMAT
        ? null
        : { row: settingsRowIn(view), members: allMembers(mapOf(view)).map(({ id }) => id) },
    );
  }

  private basisOf({ row, members }: Stored): string {
    const { files, agreedSecretId } = this.parts;
    return JSON.stringify([row?.version, members, row?.secretId && agreedSecretId(), files()]);
  }

  private *change(command: Readonly<Record<string, string | null>> | null): Task {
    const { parts } = this;
    for (let round = 0; round < ROUNDS_MAX; round++) {
      // A store that lags would put older settings in the place of the node's copy.
      expectKind(yield* parts.ask({ kind: "cluster.read" }), "cluster.is");
      const stored = this.stored();
      if (stored === null) return;
      const { row, members } = stored;
      const before = row === null ? this.unstored(members) : this.opened(row);
      const next = this.decide(before, members, command);
      const isRotated = Boolean(row?.secretId) && row?.secretId !== parts.keyring().id;
      // While nobody names any setting, the nodes' copies say all, and the store stays as it is.
      const isSilent = row === null && Object.keys(next.settings).length === 0;
      if (!isSilent && (isRotated || !Bun.deepEquals(next, before))) {
        const version = (row?.version ?? 0) + 1;
        const answer = yield* parts.ask({
          kind: "cluster.settings",
          ...rowOf({ ...next, version }, parts),
        });
        if (answer.kind === "refused" && answer.code === "NODE_CHANGED") continue;
        expectKind(answer, "cluster.is");
        // The next round adopts what the store has by then. A command has succeeded, whatever becomes of that.
        if (command === null) continue;
        return void (yield* attempt(this.change(null)));
      }
      const basis = this.basisOf(stored);
      parts.adopt(next);
      yield* parts.save();
      this.basis = basis;
      return;
    }
    throw new EngineError("NOT_READY", "the cluster's settings keep changing");
  }

  /** The ledger of a cluster without the row. The node's copy knows whether its files have changed since. */
  private unstored(members: readonly string[]): Ledger {
    const copy = this.parts.adopted();
    return copy?.version === 0 ? copy : newLedger(members);
  }

  /** Decrypts the row. After a rotation that gave up its secret, the node's own copy takes its place. */
  private opened(row: SettingsRow): Ledger {
    const { parts } = this;
    const ledger = ledgerOf(row, parts) ?? (parts.agreedSecretId() && parts.adopted());
    if (ledger) return ledger;
    throw new EngineError("NOT_READY", "this node cannot decrypt the cluster's secret settings");
  }

  private decide(
    before: Ledger,
    members: readonly string[],
    command: Readonly<Record<string, string | null>> | null,
  ): Ledger {
    const { defaults, conflictIn } = this.parts;
    const files = this.parts.files();
    const current = [...Object.keys(before.members), ...before.founders]
      .filter((name) => !members.includes(name))
      .reduce((ledger, name) => withoutMember(ledger, name, defaults), before);
    const stated = members.includes(files.name) ? withFiles(current, files, defaults) : current;
    const conflict = Bun.deepEquals(stated, current) ? null : conflictIn(stated, []);
    this.conflict = conflict?.message ?? null;
    const accepted = conflict === null ? stated : current;
    if (command === null) return accepted;
    const next = withCommand(accepted, command);
    const refusal = conflictIn(next, Object.keys(command));
    if (refusal !== null) throw refusal;
    return next;
  }
}
