/**
 * How the verbs of a simulated S3 cluster send requests, wait for them and print their outcomes.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { BUCKET } from "../../sim/s3/cluster.ts";
import { failureCodeOf, noteOf, outcomeText, type SimS3Request } from "../../sim/s3/replies.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { withFoldedTrace } from "../../sim/world/fold.ts";
import { delayText } from "../../sim/world/trace.ts";
import { noteLine } from "../grammar/grammar.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";

export const requestLine = (request: SimS3Request): string =>
  `${request.text}: ${outcomeText(request) ?? "waiting"}`;

/** The note that says why a request was denied access, if it was. */
export function noteLines(request: SimS3Request): string[] {
  const note = noteOf(request);
  return note === null ? [] : [noteLine(note)];
}

/** Runs `act` and puts its trace before its output: every line with `trace on`, otherwise only S3's marks. */
export function withTrace(sim: S3Sim, act: () => readonly string[]): string[] {
  return withFoldedTrace(sim.world.trace, (line) => / \[table\.[a-z-]+\]$/.test(line), act);
}

/** Waits for the requests and returns their outcomes. With `isStarted`, a later verb prints them instead. */
export function awaitOutcomes(
  sim: S3Sim,
  requests: readonly SimS3Request[],
  isStarted: boolean,
): string[] {
  const { trace } = sim.world;
  const startMs = sim.world.nowMs;
  // Requests that are awaited together end together, so only a single one is timed.
  const took = (): string => (requests.length > 1 ? "" : delayText(sim.world.nowMs - startMs));
  const ended = (each: SimS3Request): string =>
    `${trace.report(failureCodeOf(each), requestLine(each))}${took()}`;
  if (!isStarted) sim.wait(requests);
  return requests.flatMap((each) => {
    const lines = (): string[] => [ended(each), ...noteLines(each)];
    if (!isStarted || outcomeText(each) !== null) return lines();
    trace.awaitAnswer(() => (outcomeText(each) === null ? null : lines().join("\n")));
    return requestLine(each);
  });
}

/** Reads `via=` and `start`, then sends the request. `via=*` is a node that serves. */
export function request(
  sim: S3Sim,
  words: VerbArgs,
  send: (via: NodeId) => SimS3Request,
): string[] {
  const { cluster } = sim;
  const inTurn = [...cluster.ids.slice(1), ...cluster.ids];
  const named = words.key("via");
  const chosen = named === "*" ? inTurn.find((id) => cluster.isGateOpen(id)) : named;
  const via = nodeAmong(cluster.ids, chosen ?? inTurn[0] ?? "");
  const isStarted = words.endsWithStart();
  return withTrace(sim, () => awaitOutcomes(sim, [send(via)], isStarted));
}

/** The bucket that the user named. By default it is `docs`, or else the first. Throws NOT_FOUND. */
export function bucketNamed(sim: S3Sim, named: string | null): string {
  const buckets = sim.buckets();
  const bucket = named ?? (buckets.includes(BUCKET) ? BUCKET : (buckets[0] ?? BUCKET));
  // If no node can list the buckets, the request is sent and fails as it would for any bucket.
  if (buckets.includes(bucket) || sim.cluster.rowsAt(sim.cluster.newest()) === null) return bucket;
  throw new EngineError(
    "NOT_FOUND",
    `no bucket ${bucket}: ${buckets.length === 0 ? "`s3 bucket create` makes one" : `there are ${buckets.join(", ")}`}`,
  );
}
