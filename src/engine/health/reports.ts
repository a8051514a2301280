/**
 * What the nodes said about themselves: the input of the health model (docs/operations.md). Null
 * stands for a report that did not arrive, or that was incomplete.
 */
import type { NodeStatus, VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo } from "../admin/table.ts";
import type { EngineError } from "../base/errors.ts";
import type { ChunkSpreads } from "../s3/metadata/spread-counts.ts";
import type { AuditedBucket } from "./overview.ts";

export type NodeReport = {
  readonly id: string;
  readonly admin: string;
  /** Why `/status` or `/metrics` failed. The other fields are then empty. */
  readonly error: EngineError | null;
  readonly status: NodeStatus | null;
  /** The node's metrics, in the Prometheus text format. */
  readonly metrics: string;
  readonly events: AnswerTo<"GET /events">["events"];
  /** The peers that the node cannot reach, or null if it did not say. */
  readonly unreached: readonly string[] | null;
  /** How far the node's wall clock is ahead of the caller's, give or take `errorMs`. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | null;
};

export type S3Counts = Readonly<
  Record<"buckets" | "uploads" | "underReplicated" | "auditBacklog", number>
> & {
  readonly auditWaitsSinceMs: number | null;
  readonly isGcHeld: boolean;
  readonly audited: readonly AuditedBucket[];
  readonly subscribers: NonNullable<AnswerTo<"GET /s3/status">["subscribers"]>;
  /** For each zone, the number of chunks that exist only there. Null if they are not counted. */
  readonly confined: Readonly<Record<string, number>> | null;
  /** What erasure coding does, or null if the node did not tell. */
  readonly coding: AnswerTo<"POST /s3/coding"> | null;
  /** Where the files of the chunks are. */
  readonly spreads: ChunkSpreads;
};

export type ClusterReports = {
  readonly reports: readonly NodeReport[];
  /** The volumes and the S3 counts come from one ready node. */
  readonly volumes: readonly VolumeAnswer[] | null;
  readonly s3: S3Counts | null;
  /** The unfinished restores and imports. It is absent if no node is ready. */
  readonly unfinished?: AnswerTo<"GET /unfinished"> | null | undefined;
};

/** Whether an error means that the node runs, but the caller's token or trusted certificates do not match. */
export const isAccessError = (error: EngineError | null): boolean =>
  error?.code === "NOT_ALLOWED" || error?.code === "TLS_UNTRUSTED";

/** Whether an error means that the node runs, but a release below the floor. */
export const isOldRelease = (error: EngineError | null): boolean => error?.code === "OLD_RELEASE";

export const PENDING_AUTHORITY =
  "the nodes agree on their TLS authority only once a majority has met on the peer ports";

/** Whether a certificate is untrusted only because the cluster is new, and its nodes still have one authority each. */
export const isAuthorityPending = (
  nodes: readonly Pick<NodeReport, "status">[],
  error: EngineError | null,
): boolean =>
  error?.code === "TLS_UNTRUSTED" &&
  nodes.some(({ status }) => status?.security.authority === "provisional");
