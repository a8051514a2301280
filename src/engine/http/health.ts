/**
 * Whether a node is ready, and what it waits for, as `/health` and the services' refusals report it.
 */
import { type HttpAnswer, jsonAnswer } from "./types.ts";

/** One step that a node still waits for; `etaMs` is null until it is known. */
export type Missing = {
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
  /** The command that repairs it. */
  readonly repair: string;
  /** The node is repairing it by itself, so the command is not needed yet. */
  readonly isRepairing: boolean;
  /** RFC 3339. */
  readonly foundAt: string;
};

export type Health = {
  readonly ready: boolean;
  readonly missing: readonly Missing[];
  /** Left out if there is none. */
  readonly damage?: readonly Damage[];
};

const RETRY_AFTER_S_MAX = 30;

/** 200 only when ready; else 503 with what is missing, and when to ask again. */
export function healthAnswer(health: Health): HttpAnswer {
  if (health.ready) return jsonAnswer(200, health);
  const seconds = retryAfterSeconds(health);
  return jsonAnswer(503, health, { "cache-control": "no-store", "retry-after": String(seconds) });
}

/** `GET /livez`. Nothing that a node waits for is helped by a restart. */
export const ALIVE: Health = { ready: true, missing: [] };

/** The details name nodes, files and errors. A probe needs none of them. */
export const publicHealth = ({ ready, missing }: Health): Health => ({
  ready,
  missing: missing.map((each) => ({ ...each, detail: "" })),
});

export function retryAfterSeconds({ missing }: Health): number {
  const etaMs = Math.max(0, ...missing.map((each) => each.etaMs ?? 0));
  return Math.min(Math.max(Math.ceil(etaMs / 1_000), 1), RETRY_AFTER_S_MAX);
}
