/**
 * Raises the formats of the replicated store (docs/design/releases.md). A leader raises them to those of
 * the previous release by itself, and to this release's once the operator finalizes the upgrade.
 */
import type { AnswerTo } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { Task } from "../host/task.ts";
import { expectKind } from "../kv/api/routes.ts";
import { KV_FORMAT, kvStateOf } from "../kv/schema.ts";
import { allMembers } from "../paxos/cluster/cluster-map.ts";
import {
  clusterFormatOf,
  FLOOR_FORMAT,
  isFinalized,
  RELEASE_FORMAT,
} from "../paxos/cluster/finalized.ts";
import { invitedNodes } from "../paxos/services/cluster.ts";
import { assuredS3Format, isS3Used } from "../s3/metadata/format.ts";
import type { CommandDeps, NodeParts } from "./deps.ts";
import { callAnyNode } from "./round-robin.ts";

const PLAN =
  "Raise the cluster's data to the formats of this release. No node can go back to the previous release afterwards.";

const obstacleOf = (doubt: string): string =>
  `finalizing needs every node to run this release, but ${doubt}`;

/** Implements `cairn node finalize`. Returns null if the operator declines. */
export function* finalizeCluster(deps: CommandDeps): Task<AnswerTo<"POST /finalize"> | null> {
  const found = yield* callAnyNode(deps, "GET /finalize");
  // An older node answers for the upgrade to its own release.
  if (found.release < RELEASE_FORMAT)
    throw new EngineError("NOT_READY", obstacleOf("a node runs an older one"), {
      hint: "`cairn doctor` says which; upgrade it, and then finalize",
    });
  if (found.obstacle !== null) throw new EngineError("NOT_READY", found.obstacle);
  if (!found.isFinalized && !(yield* deps.terminal.confirm(PLAN))) return null;
  yield* callAnyNode(deps, "POST /finalize");
  return { wasFinalized: found.isFinalized };
}

/** The node's side of finalizing an upgrade. */
export class Finalizer {
  private readonly parts: Pick<NodeParts, "replica" | "ask" | "inS3">;
  private isKnownFinalized = false;
  private hasNewestFormats = false;

  constructor(parts: Finalizer["parts"]) {
    this.parts = parts;
  }

  /** Whether this node's store is finalized. Null while it is empty or cannot be read. */
  status(): boolean | null {
    try {
      this.isKnownFinalized ||= this.parts.replica.chosen(isFinalized);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return null;
    }
    return this.parts.replica.facts().last === 0 ? null : this.isKnownFinalized;
  }

  /** Reports whether the cluster is finalized, and any obstacle. It changes nothing. */
  *check(): Task<AnswerTo<"GET /finalize">> {
    const { isFinalized, obstacle } = yield* this.survey();
    return { isFinalized, obstacle, release: RELEASE_FORMAT };
  }

  /** Throws USAGE unless the cluster is finalized, which `feature` needs. */
  *require(feature: string): Task {
    if (this.status() === true) return;
    // Another node may just have finalized it.
    expectKind(yield* this.parts.ask({ kind: "cluster.read" }), "cluster.is");
    if (this.parts.replica.chosen(isFinalized)) return;
    throw new EngineError(
      "USAGE",
      `${feature} needs a finalized upgrade: upgrade every node, and run \`cairn node finalize\``,
      { hint: "no node can go back to the previous release afterwards" },
    );
  }

  /** Finalizes the cluster. Throws NOT_READY if there is an obstacle. */
  *finalize(): Task<AnswerTo<"POST /finalize">> {
    const { isFinalized, obstacle, readers } = yield* this.survey();
    if (obstacle !== null) throw new EngineError("NOT_READY", obstacle);
    if (!isFinalized)
      expectKind(yield* this.parts.ask({ kind: "cluster.finalize", readers }), "cluster.is");
    yield* this.raiseFormats();
    return { wasFinalized: isFinalized };
  }

  /** On the leader, raises the formats that an upgrade, a restore or an interrupted finalization left behind. */
  *follow(): Task {
    const { replica, ask } = this.parts;
    if (this.hasNewestFormats || !replica.facts().isSettledLeader) return;
    const format = replica.chosen(clusterFormatOf);
    if (format < FLOOR_FORMAT)
      expectKind(yield* ask({ kind: "cluster.finalize", readers: [] }), "cluster.is");
    yield* this.raiseFormats();
    this.hasNewestFormats = format >= RELEASE_FORMAT;
  }

  /** Why these members and the invited nodes are not all known to run this release, or null. */
  private *doubtAbout(members: readonly NodeId[]): Task<string | null> {
    const [invited] = this.parts.replica.chosen(invitedNodes);
    if (invited !== undefined)
      return `${invited} is invited and has not joined: start it, or run \`cairn node remove ${invited}\``;
    return yield* this.parts.inS3(({ upgrader }) => upgrader.whyNotOnRelease(members));
  }

  private *survey(): Task<
    Omit<AnswerTo<"GET /finalize">, "release"> & { readonly readers: NodeId[] }
  > {
    const { replica } = this.parts;
    expectKind(yield* this.parts.ask({ kind: "cluster.read" }), "cluster.is");
    const readers = allMembers(replica.map()).map(({ id }) => id);
    if (replica.chosen(isFinalized)) return { isFinalized: true, obstacle: null, readers };
    const doubt = yield* this.doubtAbout(readers);
    return { isFinalized: false, obstacle: doubt && obstacleOf(doubt), readers };
  }

  /** Upgrades the KV and S3 data to the formats that the cluster's own allows. An unused service is skipped: it starts with them. */
  private *raiseFormats(): Task {
    const { replica } = this.parts;
    if (replica.chosen(kvStateOf)?.headsAfter === null) {
      const readers = allMembers(replica.map()).map(({ id }) => id);
      expectKind(
        yield* this.parts.ask({ kind: "kv.upgrade", readers, format: KV_FORMAT }),
        "kv.done",
      );
    }
    yield* this.parts.inS3(function* ({ deps, upgrader }) {
      if (deps.read(isS3Used)) yield* upgrader.require(deps.read(assuredS3Format));
    });
  }
}
