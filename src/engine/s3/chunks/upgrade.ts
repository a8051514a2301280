/**
 * Raises the format of the S3 rows. Every member reads the previous release's format, so a gateway raises
 * the rows to that before its first command. A newer format waits until every member runs this release.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { waitAtMost } from "../../host/host.ts";
import { allOf, type Future, spawn, type Task } from "../../host/task.ts";
import { RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import type { AnswerOf } from "../../wire/messages.ts";
import { assuredS3Format, FLOOR_S3_FORMAT, s3FormatOf } from "../metadata/format.ts";
import { commit, type S3Deps } from "./deps.ts";

const ANSWER_MS = 2_000;

export class FormatUpgrader {
  private readonly deps: S3Deps;
  /** The latest attempt to upgrade to each format, which concurrent requests share. */
  private readonly attempts = new Map<number, Future<void>>();

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  report(capacityBytes: number): AnswerOf<"chunk.report-is"> {
    return { kind: "chunk.report-is", release: RELEASE_FORMAT, capacityBytes };
  }

  /** Returns the capacity of a node's chunk store, or null if the node does not report it. */
  *capacityOf(node: NodeId): Task<number | null> {
    return (yield* this.reportOf(node))?.capacityBytes || null;
  }

  /** Raises the rows to `format` at least. Throws NOT_READY if some member prevents that. */
  *require(format = FLOOR_S3_FORMAT): Task {
    if (this.deps.read(s3FormatOf) >= format) return;
    let attempt = this.attempts.get(format);
    if (attempt === undefined || attempt.isDone) {
      attempt = spawn(this.upgrade(format));
      this.attempts.set(format, attempt);
    }
    yield* attempt;
  }

  /** Explains why some of these nodes may not run this release, or returns null if all do. */
  *whyNotOnRelease(nodes: readonly NodeId[]): Task<string | null> {
    const reports = yield* allOf(nodes.map((node) => this.reportOf(node)));
    const faults = reports.flatMap((report, at) => {
      if (report === null) return `${nodes[at]} does not answer`;
      return report.release < RELEASE_FORMAT ? `${nodes[at]} runs an older one` : [];
    });
    return faults.sort().join(", and ") || null;
  }

  private *upgrade(wanted: number): Task {
    const { deps } = this;
    const readers = deps.members();
    const assured = deps.read(assuredS3Format);
    const doubt = assured >= wanted ? null : yield* this.whyNotOnRelease(readers);
    if (doubt !== null)
      throw new EngineError("NOT_READY", `this needs every node to run this release, but ${doubt}`);
    const format = Math.max(wanted, assured);
    const { blockBytes } = deps.settings;
    const { error } = yield* commit(deps, { kind: "upgrade", format, readers, blockBytes });
    if (error !== "") throw new EngineError("NOT_READY", "the members have just changed");
  }

  private *reportOf(node: NodeId): Task<AnswerOf<"chunk.report-is"> | null> {
    const call = this.deps.call(node, { kind: "chunk.report" });
    const answer = (yield* waitAtMost(this.deps, ANSWER_MS, call)) ? call.result() : null;
    return answer?.kind === "chunk.report-is" ? answer : null;
  }
}
