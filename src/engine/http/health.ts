/**
 * Whether a node is ready, and what it waits for, as `/health` and the services' refusals report it.
 */
import { type HttpAnswer, jsonAnswer } from "./types.ts";

/** One step that a node still waits for; `etaMs` is null until it is known. */
export type PendingStep = {
  readonly task: "store" | "cluster";
  readonly step: string;
  readonly percent: number;
  readonly etaMs: number | null;
  readonly detail: string;
};

/** Damage that a node has found on its own disk. */
export type Damage = {
  readonly part: "store" | "journal" | "log";
  readonly detail: string;
  /** The command that repairs the damage. */
  readonly repair: string;
  /** Whether the node is repairing the damage itself, so that the command is not needed yet. */
  readonly isRepairing: boolean;
  /** When the damage was found, in RFC 3339 format. */
  readonly foundAt: string;
};

export type Health = {
  readonly ready: boolean;
  readonly missing: readonly PendingStep[];
  /** The damage found on this node's disk. The field is omitted if there is none. */
  readonly damage?: readonly Damage[];
};

const RETRY_AFTER_S_MAX = 30;

/** Responds with 200 if the node is ready, and otherwise with 503, the missing steps and a retry delay. */
export function healthAnswer(health: Health): HttpAnswer {
  if (health.ready) return jsonAnswer(200, health);
  const seconds = retryAfterSeconds(health);
  return jsonAnswer(503, health, { "cache-control": "no-store", "retry-after": String(seconds) });
}

/** The response to `GET /livez`. It is always healthy, since a restart does not help a waiting node. */
export const ALIVE: Health = { ready: true, missing: [] };

/** Strips the details for unauthenticated probes, since they name nodes, files and errors. */
export const publicHealth = ({ ready, missing }: Health): Health => ({
  ready,
  missing: missing.map((each) => ({ ...each, detail: "" })),
});

export function retryAfterSeconds({ missing }: Health): number {
  const etaMs = Math.max(0, ...missing.map((each) => each.etaMs ?? 0));
  return Math.min(Math.max(Math.ceil(etaMs / 1_000), 1), RETRY_AFTER_S_MAX);
}
