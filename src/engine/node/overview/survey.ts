/**
 * Collects what `cairn doctor` and the page's advice judge: each node's `/status` and `/doctor`, and the
 * health model that `cairn status` shows too.
 */
import { EngineError } from "../../base/errors.ts";
import { examine } from "../../health/assess.ts";
import type { Survey, Surveyed } from "../../health/machines.ts";
import { exposedFiles } from "../config/key-files.ts";
import { asFailure } from "../http/ask-node.ts";
import { gather, read, type Source } from "./gather.ts";

/** `dir` is the node's directory, if that is on this machine. */
type Located = Source & { readonly dir?: string | null };

export async function survey(sources: readonly Located[]): Promise<Survey> {
  const [nodes, gathered] = await Promise.all([
    Promise.all(sources.map(surveyNode)),
    gather(sources),
  ]);
  return { ...gathered, nodes, health: examine(gathered, new Date()) };
}

async function surveyNode(source: Located): Promise<Surveyed> {
  const { id, admin, dir = null } = source;
  // A node that refuses to start with such a file cannot report it, so its directory is read.
  const unknown = (status: Surveyed["status"], error: EngineError): Surveyed => {
    const exposed = dir === null ? [] : exposedFiles(dir, null);
    return { id, admin, status, facts: null, error, clock: null, exposed };
  };
  const status = await read(source, "GET /status").catch(asFailure);
  if (status instanceof EngineError) return unknown(null, status);
  const sentMs = Date.now();
  const facts = await read(source, "GET /doctor").catch(asFailure);
  if (facts instanceof EngineError) return unknown(status, facts);
  const thereMs = facts.receivedMs - sentMs;
  const backMs = Date.now() - facts.answeredMs;
  const clock = { aheadMs: (thereMs - backMs) / 2, errorMs: Math.abs(thereMs + backMs) / 2 };
  return { id, admin, status, facts, error: null, clock, exposed: facts.exposedFiles };
}
