/**
 * What the nodes said about themselves: the input of the health model (docs/operations.md). Null
 * stands for a report that did not arrive, or that was incomplete.
 */
import type { NodeStatus, VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo } from "../admin/table.ts";
import type { EngineError } from "../base/errors.ts";
import type { AuditedBucket } from "./overview.ts";

export type NodeReport = {
  readonly id: string;
  readonly admin: string;
  /** Why `/status` or `/metrics` failed. The other fields are then empty. */
  readonly error: EngineError | null;
  readonly status: NodeStatus | null;
  /** Prometheus text. */
  readonly metrics: string;
  readonly events: AnswerTo<"GET /events">["events"];
  /** Whom it cannot reach. Releases before 0.3.0 do not tell. */
  readonly unreached: readonly string[] | null;
  /** How far its wall clock is ahead of the asker's, give or take `errorMs`. Older releases do not tell. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | null;
};

export type S3Counts = Readonly<
  Record<"buckets" | "uploads" | "underReplicated" | "auditBacklog", number>
> & {
  readonly auditWaitsSinceMs: number | null;
  readonly isGcHeld: boolean;
  readonly audited: readonly AuditedBucket[] | null;
  /** By zone, the chunks that only it has. Null if they are not counted. */
  readonly confined: Readonly<Record<string, number>> | null;
};

export type Gathered = {
  readonly reports: readonly NodeReport[];
  /** These two come from one ready node. Release 0.1.0 has no volumes, and no S3. */
  readonly volumes: readonly VolumeAnswer[] | null;
  readonly s3: S3Counts | "none" | null;
  /** Left out if no ready node runs a release that tells. */
  readonly unfinished?: AnswerTo<"GET /unfinished"> | null | undefined;
};

/** The node runs, but the caller's token or trusted certificates do not fit it. */
export const isRefusal = (error: EngineError | null): boolean =>
  error?.code === "NOT_ALLOWED" || error?.code === "TLS_UNTRUSTED";
