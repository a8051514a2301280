/**
 * Sends a request that any node may answer, trying the nodes round-robin until one succeeds or the
 * timeout passes. The next node is tried only if the last one certainly did nothing. A write
 * interrupted midway is PAXOS_OUTCOME_UNKNOWN, never a silent retry. A request is therefore sent
 * only to a node that is responding: a hung one would leave its outcome unknown.
 */
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { fetchReason } from "../../engine/node/os/endpoint.ts";
import { askNode, type ClientCluster, type ClientNode } from "./cluster.ts";

/** Between two rounds over all nodes: a new leader takes a second. */
const AGAIN_MS = 200;
/** A running node answers in a few milliseconds, on a busy machine too. */
const SIGN_MS = 1_000;
/** With less left, another round would only end in a timeout. */
const ROUND_MS_MIN = 500;
/** What a connection says that was never made: nobody heard the request. */
const UNHEARD = ["ConnectionRefused", "ECONNREFUSED", "FailedToOpenSocket"];

export type InTurn<T> = {
  readonly timeoutMs: number;
  /** Codes with which a node says that it did nothing, and another one may. */
  readonly tryNext: readonly ErrorCode[];
  ask(node: ClientNode, leftMs: number): Promise<T>;
};

/** The answer of the first node that gives one. Throws what the last one said when the time is over. */
export async function askInTurn<T>(
  { nodes, name }: ClientCluster,
  { timeoutMs, tryNext, ask }: InTurn<T>,
): Promise<T> {
  const untilMs = performance.now() + timeoutMs;
  const leftMs = (): number => Math.max(1, untilMs - performance.now());
  for (;;) {
    const failed: EngineError[] = [];
    for (const [at, node] of nodes.entries()) {
      const silence = await givesSign(
        node,
        Math.min(SIGN_MS, Math.ceil(leftMs() / (nodes.length - at))),
      );
      if (silence !== null) failed.push(silence);
      else
        try {
          return await ask(node, leftMs());
        } catch (error) {
          if (!(error instanceof EngineError) || !tryNext.includes(error.code)) throw error;
          failed.push(error);
        }
    }
    if (leftMs() < AGAIN_MS + ROUND_MS_MIN) throw told(failed, name);
    await Bun.sleep(AGAIN_MS);
  }
}

/** Null where the node says anything, be it that it is not ready. */
async function givesSign(node: ClientNode, withinMs: number): Promise<EngineError | null> {
  try {
    await askNode(node, "/health", withinMs);
    return null;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return error.code === "UNAVAILABLE" || error.code === "TIMEOUT" ? error : null;
  }
}

/** A node that says who is silent knows more than one that was not reached; else all of them are named. */
export function told(failed: readonly EngineError[], name: string): EngineError {
  const knows = failed.findLast(({ code }) => code !== "UNAVAILABLE" && code !== "TIMEOUT");
  const last = failed.at(-1);
  if (knows !== undefined || last === undefined)
    return knows ?? new EngineError("UNAVAILABLE", `${name}: the cluster has no nodes`);
  return new EngineError(last.code, failed.map(({ message }) => message).join("; "), {
    cause: last,
  });
}

/** For whatever has an effect: on a connection that was used before, `fetch` sends a request that broke off again by itself. */
export const SENT_ONCE = { keepalive: false } as const;

/** A request that nobody heard was not done; of another one nobody can tell. */
export function brokenOff(at: string, method: string, cause: unknown): EngineError {
  if (method === "GET" && cause instanceof EngineError) return cause;
  const error = cause instanceof Error ? cause : new Error(String(cause));
  const said = `${at}: ${fetchReason(error)}`;
  const code = "code" in error ? String(error.code) : "";
  if (method === "GET" || UNHEARD.includes(code))
    return new EngineError(error.name === "TimeoutError" ? "TIMEOUT" : "UNAVAILABLE", said, {
      cause,
    });
  return new EngineError("PAXOS_OUTCOME_UNKNOWN", said, { cause });
}
