/**
 * A node's side of the log's kind (docs/reference/rekor.md): it follows the store's row, makes or
 * withdraws its own pledge, and decides which entries it takes. A node refuses plain entries from
 * before it checks that it has none, until its withdrawal is committed.
 */
import type { Snapshot } from "../../base/effects.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { expectKind } from "../../kv/api/routes.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import { logKindIn, missingPledges } from "../../paxos/services/log-kind.ts";
import type { View } from "../../paxos/services/view.ts";
import { hasAudits } from "../../s3/audit/backlog.ts";
import { logKeys } from "../../store/keys.ts";
import type { NodeParts } from "../deps.ts";

export const LOG_KIND_CHECK_MS = 250;

export type LogKind = "plain" | "rekor";

/**
 * The kind of the log as one node sees it. `unknown` means that it has not read its store yet, and
 * `occupied` that its settings ask for a Rekor log which other entries rule out.
 */
export type LogKindState = LogKind | "switching" | "occupied" | "unknown";

export type LogKindParts = Pick<NodeParts, "self" | "ask" | "events"> & {
  readonly replica: Pick<NodeParts["replica"], "chosen" | "map" | "isMember">;
  /** The node's setting `[log] rekor`. */
  readonly wantsRekor: boolean;
  /** Whether the node's copy of the log has any entry. Throws an EngineError if it cannot be read. */
  hasEntries(): boolean;
};

/** Whether a node's log database has an entry in any stage: with a receipt, as a spare, or ordered. */
export function holdsLogEntries(snap: Snapshot, config: MergeConfig): boolean {
  const { log } = config;
  const end = logKeys.spare(log, Number.MAX_SAFE_INTEGER);
  const [spare] = snap.range("log", logKeys.spare(log, 0), end, { isKeysOnly: true, limit: 1 });
  return (
    spare !== undefined ||
    readCounters(snap, config).nextSeq > 0 ||
    readEdge(snap, log).size > 0 ||
    mergeRows.copy(snap, log).orderSize > 0
  );
}

type Sighting = {
  readonly state: LogKindState;
  /** The nodes whose pledges the switch waits for. */
  readonly waitsFor: readonly string[];
  /** The pledge to commit, if the stored one differs. A null version withdraws it. */
  readonly due?: { readonly mapVersion: number | null };
};

export class LogKindWatch {
  private readonly parts: LogKindParts;
  private seen: Sighting = { state: "unknown", waitsFor: [] };
  private hasWarned = false;

  constructor(parts: LogKindParts) {
    this.parts = parts;
  }

  /** Returns the current state. A settled one is not read again, since only this node's pledge could end it. */
  status(): Pick<Sighting, "state" | "waitsFor"> {
    if (this.seen.state === "unknown" || this.seen.state === "switching") this.look();
    return { state: this.seen.state, waitsFor: this.seen.waitsFor };
  }

  /** Throws unless this node takes an entry of this kind now. */
  mustTake(kind: LogKind): void {
    const { self } = this.parts;
    const { state, waitsFor } = this.status();
    if (state === "unknown")
      throw new EngineError("NOT_READY", `${self} does not know the kind of the log yet`);
    if (state === "switching") {
      const text = `the log is being switched to Rekor's entries, which needs log.rekor on ${waitsFor.join(", ") || "every member"}`;
      throw new EngineError("NOT_READY", text);
    }
    if ((state === "rekor") === (kind === "rekor")) return;
    throw kind === "plain"
      ? new EngineError("LOG_KIND", "this is a Rekor log, which takes only Sigstore's entries")
      : new EngineError("NOT_FOUND", "this is not a Rekor log");
  }

  /** Makes the stored pledge agree with this node's setting and entries. */
  *follow(): Task {
    const { self: id, ask, events } = this.parts;
    if (this.seen.state === "rekor") return;
    const { state, due } = this.look() ?? {};
    if (state === "occupied" && !this.hasWarned) {
      events.warn("log.rekor is ignored, since the log has other entries or audited buckets", {});
      this.hasWarned = true;
    }
    if (due === undefined) return;
    expectKind(yield* ask({ kind: "log.pledge", id, ...due }), "cluster.is");
  }

  /** Reads the state again. While the store or the log cannot be read, the last state stays. */
  private look(): Sighting | null {
    const { replica } = this.parts;
    const sighting = unlessFailed(() =>
      replica.chosen((view, version) => (version === 0 ? null : this.sightingIn(view))),
    );
    this.seen = sighting ?? this.seen;
    return sighting ?? null;
  }

  private sightingIn(view: View): Sighting {
    const { self, replica, wantsRekor, hasEntries } = this.parts;
    const row = logKindIn(view);
    if (row.isRekor) return { state: "rekor", waitsFor: [] };
    const map = replica.map();
    const isWilling = wantsRekor && !hasEntries() && !hasAudits(view);
    const pledged = row.pledges.find(({ id }) => id === self)?.mapVersion ?? null;
    if (!isWilling && pledged === null)
      return { state: wantsRekor ? "occupied" : "plain", waitsFor: [] };
    const waitsFor = missingPledges(row, map, view);
    const mapVersion = isWilling ? map.version : null;
    // If no pledge is missing, an obstacle has kept the last one from switching, and may have gone since.
    const isDue = replica.isMember() && (pledged !== mapVersion || waitsFor.length === 0);
    return { state: "switching", waitsFor, ...(isDue && { due: { mapVersion } }) };
  }
}
