/**
 * Finalizes an upgrade (docs/design/paxos.md): the cluster gives up its earlier releases, and each
 * service that is in use raises its rows to its newest format.
 */
import type { AnswerTo } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { promised } from "../../host/task.ts";
import { mustBe } from "../../kv/api/routes.ts";
import { KV_FORMAT, stateOf } from "../../kv/schema.ts";
import { allMembers } from "../../paxos/cluster-map.ts";
import { clusterFormatOf, isFinalized, RELEASE_FORMAT } from "../../paxos/finalized.ts";
import { invitedIn } from "../../paxos/services/cluster.ts";
import { isUsed, S3_FORMAT } from "../../s3/metadata/format.ts";
import type { Replica } from "../replica/replica.ts";
import type { S3Host } from "../s3/host.ts";

const FOLLOW_MS = 5_000;

const obstacleOf = (doubt: string): string =>
  `finalizing needs every node to run this release, but ${doubt}`;

export class Finalizer {
  private readonly replica: Replica;
  private readonly s3: S3Host;
  private readonly closed = new AbortController();
  private isKnownFinalized = false;

  constructor(replica: Replica, s3: S3Host) {
    this.replica = replica;
    this.s3 = s3;
  }

  /** Whether this node's store is finalized. Null while it is empty or cannot be read. */
  status(): boolean | null {
    if (this.closed.signal.aborted) return null;
    try {
      this.isKnownFinalized ||= this.replica.chosen(isFinalized);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return null;
    }
    return this.replica.facts().last === 0 ? null : this.isKnownFinalized;
  }

  /** It changes nothing. */
  async check(): Promise<AnswerTo<"GET /finalize">> {
    const { isFinalized, obstacle } = await this.survey();
    return { isFinalized, obstacle };
  }

  /** Throws NOT_READY. */
  async finalize(): Promise<AnswerTo<"POST /finalize">> {
    const { isFinalized, obstacle, readers } = await this.survey();
    if (obstacle !== null) throw new EngineError("NOT_READY", obstacle);
    if (!isFinalized)
      mustBe(await this.replica.ask({ kind: "cluster.finalize", readers }), "cluster.is");
    await this.raiseFormats();
    return { wasFinalized: isFinalized };
  }

  async mayUseNewest(members: readonly NodeId[]): Promise<boolean> {
    return this.replica.chosen(isFinalized) && (await this.doubtAbout(members)) === null;
  }

  /** Why the members and the invited nodes are not all known to read this release's cluster map, or null. */
  async doubtAboutAll(members: readonly NodeId[]): Promise<string | null> {
    if (this.replica.chosen(clusterFormatOf) >= RELEASE_FORMAT) return null;
    return this.invitedDoubt() ?? this.doubtAbout(members);
  }

  /** The leader raises the formats that are left behind after a restore or an interruption. */
  async follow(): Promise<void> {
    const { replica, closed } = this;
    for (;;) {
      await replica.store.pause(FOLLOW_MS, closed.signal);
      if (closed.signal.aborted) return;
      try {
        if (replica.facts().isSettledLeader && replica.chosen(isFinalized))
          await this.raiseFormats();
      } catch (error) {
        if (!(error instanceof EngineError)) throw error; // it is tried again
      }
    }
  }

  close(): void {
    this.closed.abort();
  }

  /** Why these members are not all known to read every format of this release, or null. */
  private async doubtAbout(members: readonly NodeId[]): Promise<string | null> {
    if (this.replica.chosen(clusterFormatOf) >= RELEASE_FORMAT) return null;
    return promised(this.s3.openTable().upgrader.doubtAboutRelease(members));
  }

  private invitedDoubt(): string | null {
    const [invited] = this.replica.chosen(invitedIn);
    if (invited === undefined) return null;
    return `${invited} is invited and has not joined: start it, or run \`cairn node remove ${invited}\``;
  }

  private async survey(): Promise<AnswerTo<"GET /finalize"> & { readonly readers: NodeId[] }> {
    const { replica } = this;
    mustBe(await replica.ask({ kind: "cluster.read" }), "cluster.is");
    const readers = allMembers(replica.map()).map(({ id }) => id);
    if (replica.chosen(isFinalized)) return { isFinalized: true, obstacle: null, readers };
    const doubt = this.invitedDoubt() ?? (await this.doubtAbout(readers));
    return { isFinalized: false, obstacle: doubt && obstacleOf(doubt), readers };
  }

  /** A service that is not in use yet starts with its newest format. */
  private async raiseFormats(): Promise<void> {
    const { replica } = this;
    if (replica.chosen(stateOf)?.headsAfter === null) {
      const readers = allMembers(replica.map()).map(({ id }) => id);
      const doubt = await this.doubtAbout(readers);
      if (doubt !== null) throw new EngineError("NOT_READY", obstacleOf(doubt));
      mustBe(await replica.ask({ kind: "kv.upgrade", readers, format: KV_FORMAT }), "kv.done");
    }
    const { ports, upgrader } = this.s3.openTable();
    if (ports.read(isUsed)) await promised(upgrader.require(S3_FORMAT, "finalizing"));
  }
}
