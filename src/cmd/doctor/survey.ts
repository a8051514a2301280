/**
 * Collects what `cairn doctor` judges: each node's `/status` and `/doctor`, and the health
 * model that `cairn status` shows too. Nodes may run other releases, so no field is trusted.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { askNode, type ClientCluster, type ClientNode } from "../../engine/client/cluster.ts";
import { gatherFrom } from "../../engine/client/health.ts";
import { type Fields, fieldsOf } from "../../engine/client/http-answer.ts";
import { type Assessment, examine } from "../../engine/health/assess.ts";
import type { Reported } from "../../engine/health/reported.ts";

export type Surveyed = {
  readonly id: string;
  readonly admin: string;
  /** Its directory, if that is on this machine. */
  readonly dir: string | null;
  /** Null if it did not answer, and then `error` says why. */
  readonly status: Fields | null;
  /** Null if it did not answer, or is too old to have the route (`error` is NOT_FOUND). */
  readonly facts: Fields | null;
  readonly error: EngineError | null;
  /** How far its clock is ahead of this machine's, give or take `errorMs`. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | null;
};

export type Survey = {
  readonly nodes: readonly Surveyed[];
  readonly health: Assessment;
  readonly volumes: readonly Reported[];
  readonly s3: Reported;
};

export type Finding = {
  readonly check: string;
  /** Null for the cluster as a whole. */
  readonly node: string | null;
  readonly problem: string;
  readonly fix: string;
};

export const listOf = (value: unknown): Fields[] =>
  Array.isArray(value) ? value.map(fieldsOf) : [];

export async function survey(cluster: ClientCluster, timeoutMs: number): Promise<Survey> {
  const [nodes, gathered] = await Promise.all([
    Promise.all(cluster.nodes.map((node) => surveyNode(node, timeoutMs))),
    gatherFrom(cluster, timeoutMs),
  ]);
  return {
    nodes,
    health: examine(gathered, new Date()),
    volumes: gathered.volumes.at("volumes").list,
    s3: gathered.s3,
  };
}

async function surveyNode(node: ClientNode, timeoutMs: number): Promise<Surveyed> {
  const { id, admin, dir } = node;
  const unknown = { id, admin, dir, status: null, facts: null, clock: null };
  const status = await tryAsking(node, "/status", timeoutMs);
  if (status instanceof EngineError) return { ...unknown, error: status };
  const sentMs = Date.now();
  const facts = await tryAsking(node, "/doctor", timeoutMs);
  if (facts instanceof EngineError) return { ...unknown, status, error: facts };
  const thereMs = Number(facts["receivedMs"]) - sentMs;
  const backMs = Date.now() - Number(facts["answeredMs"]);
  const clock = { aheadMs: (thereMs - backMs) / 2, errorMs: Math.abs(thereMs + backMs) / 2 };
  return {
    ...unknown,
    status,
    facts,
    error: null,
    clock: Number.isFinite(clock.aheadMs) ? clock : null,
  };
}

const tryAsking = (node: ClientNode, path: string, ms: number): Promise<Fields | EngineError> =>
  askNode(node, path, ms).catch((error: unknown) => {
    if (error instanceof EngineError) return error;
    throw error;
  });
