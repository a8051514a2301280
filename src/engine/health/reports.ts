/**
 * What the nodes said about themselves: the input of the health model (docs/monitoring.md).
 */
import type { EngineError } from "../base/errors.ts";
import type { Reported } from "./reported.ts";

export type NodeReport = {
  readonly id: string;
  readonly admin: string;
  /** Why `/status` failed. The other fields are then empty. */
  readonly error: EngineError | null;
  readonly status: Reported;
  readonly metrics: string;
  readonly events: Reported;
  /** Whom it cannot reach. Empty for an older release. */
  readonly peers: Reported;
};

export type Gathered = {
  readonly reports: readonly NodeReport[];
  /** `/volumes` and `/s3/status` of one ready node. */
  readonly volumes: Reported;
  readonly s3: Reported;
};

/** The node runs, but the caller's token or trusted certificates do not fit it. */
export const isRefusal = (error: EngineError | null): boolean =>
  error?.code === "NOT_ALLOWED" || error?.code === "TLS_UNTRUSTED";
