/**
 * Finalizes an upgrade (docs/design/paxos.md): the cluster gives up its earlier releases, and each
 * service that is in use raises its rows to its newest format.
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
  finalizedFormatOf,
  isFinalized,
  RELEASE_FORMAT,
  ZONES_FORMAT,
} from "../paxos/cluster/finalized.ts";
import { invitedNodes } from "../paxos/services/cluster.ts";
import { finalizedS3Format, isS3Used } from "../s3/metadata/format.ts";
import { OldReleaseError } from "./admin-calls.ts";
import type { CommandDeps, NodeParts } from "./deps.ts";
import { callAnyNode } from "./round-robin.ts";
import { attempt } from "./tasks.ts";

/** How often a node checks whether a finalized cluster has data formats left to upgrade. */
export const FORMAT_CHECK_MS = 5_000;
const PLAN =
  "Raise the cluster's data to the formats of this release. No node can go back to an earlier release afterwards.";

const obstacleOf = (doubt: string): string =>
  `finalizing needs every node to run this release, but ${doubt}`;

/** Implements `cairn node finalize`. Returns null if the operator declines. */
export function* finalizeCluster(deps: CommandDeps): Task<AnswerTo<"POST /finalize"> | null> {
  const found = yield* attempt(callAnyNode(deps, "GET /finalize"));
  if (found instanceof OldReleaseError) {
    const text = `finalizing needs every node to run this release: ${found.message}`;
    throw new EngineError("NOT_READY", text, { cause: found });
  }
  if (found instanceof EngineError) throw found;
  if (found.obstacle !== null) throw new EngineError("NOT_READY", found.obstacle);
  if (!found.isFinalized && !(yield* deps.terminal.confirm(PLAN))) return null;
  yield* callAnyNode(deps, "POST /finalize");
  return { wasFinalized: found.isFinalized };
}

/** The node's side of finalizing an upgrade. */
export class Finalizer {
  private readonly parts: Pick<NodeParts, "replica" | "ask" | "inS3">;
  private isKnownFinalized = false;
  private isFoundingEnded = false;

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
    return { isFinalized, obstacle };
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

  /**
   * The arguments of the first `kv.upgrade`. A cluster whose format locks out older releases asks no
   * member, so it needs only a majority. Any other throws NOT_READY unless every member answers.
   */
  *firstKvUpgrade(): Task<{ readonly readers: NodeId[]; readonly format: number | null }> {
    const { replica } = this.parts;
    const readers = allMembers(replica.map()).map(({ id }) => id);
    const isAllowed = replica.chosen(finalizedFormatOf) >= ZONES_FORMAT;
    if (isAllowed && replica.chosen(clusterFormatOf) >= ZONES_FORMAT)
      return { readers, format: KV_FORMAT };
    const doubt = yield* this.parts.inS3(({ upgrader }) =>
      upgrader.whyNotUpgradable(readers, null),
    );
    if (doubt !== null)
      throw new EngineError(
        "NOT_READY",
        `until its upgrade is finalized, a cluster needs every node up and on this release for its first lock, lease, token or etcd request, but ${doubt}`,
      );
    const isNewest = isAllowed && (yield* this.doubtAbout(readers, ZONES_FORMAT)) === null;
    return { readers, format: isNewest ? KV_FORMAT : null };
  }

  /** Why the members and the invited nodes are not all known to read this release's cluster map, or null. */
  *doubtAboutAll(members: readonly NodeId[]): Task<string | null> {
    if (this.parts.replica.chosen(clusterFormatOf) >= ZONES_FORMAT) return null;
    return this.invitedDoubt() ?? (yield* this.doubtAbout(members, ZONES_FORMAT));
  }

  /** On the leader, upgrades the data formats that a restore or an interrupted finalization left behind. */
  *follow(): Task {
    const { replica } = this.parts;
    if (replica.facts().isSettledLeader && replica.chosen(finalizedFormatOf) >= ZONES_FORMAT)
      yield* this.raiseFormats();
  }

  /** Completes the finalization of a newly founded cluster, once no member runs an older release. */
  *endFounding(): Task {
    const { replica } = this.parts;
    if (this.isFoundingEnded || !replica.facts().isSettledLeader) return;
    this.isFoundingEnded =
      !replica.chosen(isFinalized) || replica.chosen(clusterFormatOf) >= RELEASE_FORMAT;
    if (this.isFoundingEnded || this.invitedDoubt() !== null) return;
    const readers = allMembers(replica.map()).map(({ id }) => id);
    if ((yield* this.doubtAbout(readers, RELEASE_FORMAT)) === null)
      yield* this.parts.ask({ kind: "cluster.finalize", readers });
  }

  /** Why these members are not all known to read every format of a release, or null. */
  private *doubtAbout(members: readonly NodeId[], release: number): Task<string | null> {
    if (this.parts.replica.chosen(clusterFormatOf) >= release) return null;
    return yield* this.parts.inS3(({ upgrader }) => upgrader.whyNotOnRelease(members, release));
  }

  private invitedDoubt(): string | null {
    const [invited] = this.parts.replica.chosen(invitedNodes);
    if (invited === undefined) return null;
    return `${invited} is invited and has not joined: start it, or run \`cairn node remove ${invited}\``;
  }

  private *survey(): Task<AnswerTo<"GET /finalize"> & { readonly readers: NodeId[] }> {
    const { replica } = this.parts;
    expectKind(yield* this.parts.ask({ kind: "cluster.read" }), "cluster.is");
    const readers = allMembers(replica.map()).map(({ id }) => id);
    if (replica.chosen(isFinalized)) return { isFinalized: true, obstacle: null, readers };
    const doubt = this.invitedDoubt() ?? (yield* this.doubtAbout(readers, RELEASE_FORMAT));
    return { isFinalized: false, obstacle: doubt && obstacleOf(doubt), readers };
  }

  /** Upgrades the KV and S3 data to the newest formats. An unused service is skipped: it starts with them. */
  private *raiseFormats(): Task {
    const { replica } = this.parts;
    if (replica.chosen(kvStateOf)?.headsAfter === null) {
      const readers = allMembers(replica.map()).map(({ id }) => id);
      const doubt = yield* this.doubtAbout(readers, ZONES_FORMAT);
      if (doubt !== null) throw new EngineError("NOT_READY", obstacleOf(doubt));
      expectKind(
        yield* this.parts.ask({ kind: "kv.upgrade", readers, format: KV_FORMAT }),
        "kv.done",
      );
    }
    yield* this.parts.inS3(function* ({ deps, upgrader }) {
      if (deps.read(isS3Used)) yield* upgrader.require(deps.read(finalizedS3Format), "finalizing");
    });
  }
}
