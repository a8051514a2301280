/**
 * Sends a request that any node may answer, trying the nodes round-robin until one succeeds or the
 * timeout passes. The next node is tried only if the last one certainly did nothing. A write
 * interrupted midway is PAXOS_OUTCOME_UNKNOWN, never a silent retry. A request is therefore sent
 * only to a node that is responding: a hung one would leave its outcome unknown.
 */
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { fetchReason } from "../node/os/endpoint.ts";
import { askNode, type ClientCluster, type ClientNode } from "./cluster.ts";

/** Pause between rounds over all nodes. Electing a new leader takes about a second. */
const AGAIN_MS = 200;
/** A running node answers in a few milliseconds, on a busy machine too. */
const SIGN_MS = 1_000;
/** With less time left, another round would only time out. */
const ROUND_MS_MIN = 500;
/** Error codes of a connection that was never made, so the request was not received. */
const UNHEARD = ["ConnectionRefused", "ECONNREFUSED", "FailedToOpenSocket"];

export type InTurn<T> = {
  readonly timeoutMs: number;
  /** Codes which mean that the node did nothing, so another may be tried. */
  readonly tryNext: readonly ErrorCode[];
  ask(node: ClientNode, leftMs: number): Promise<T>;
};

/** Returns the first answer from any node. When time runs out, throws the last round's error. */
export async function askInTurn<T>(
  { nodes, name }: ClientCluster,
  { timeoutMs, tryNext, ask }: InTurn<T>,
): Promise<T> {
  const untilMs = performance.now() + timeoutMs;
  const leftMs = (): number => Math.max(1, untilMs - performance.now());
  for (;;) {
    const failed: EngineError[] = [];
    let isAdmitted = false;
    for (const [at, node] of nodes.entries()) {
      const silence = await givesSign(
        node,
        Math.min(SIGN_MS, Math.ceil(leftMs() / (nodes.length - at))),
      );
      isAdmitted ||= silence === null;
      if (silence !== null) failed.push(silence);
      else
        try {
          return await ask(node, leftMs());
        } catch (error) {
          if (!(error instanceof EngineError) || !tryNext.includes(error.code)) throw error;
          failed.push(error);
        }
    }
    const isHopeless =
      failed.every(({ code }) => code === "TLS_UNTRUSTED") ||
      (!isAdmitted && failed.some(({ code }) => code === "NOT_ALLOWED"));
    if (isHopeless || leftMs() < AGAIN_MS + ROUND_MS_MIN) throw told(failed, name);
    await Bun.sleep(AGAIN_MS);
  }
}

/** Null if the node responds and knows the token, even if it is not ready. */
async function givesSign(node: ClientNode, withinMs: number): Promise<EngineError | null> {
  try {
    await askNode(node, "/health", withinMs);
    return null;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return ["UNAVAILABLE", "TIMEOUT", "TLS_UNTRUSTED", "NOT_ALLOWED"].includes(error.code)
      ? error
      : null;
  }
}

/**
 * Prefers the error of a node that responded, which says more than a failed connection. Otherwise
 * lists all the errors.
 */
export function told(failed: readonly EngineError[], name: string): EngineError {
  const knows = failed.findLast(({ code }) => code !== "UNAVAILABLE" && code !== "TIMEOUT");
  const last = failed.at(-1);
  if (knows !== undefined || last === undefined)
    return knows ?? new EngineError("UNAVAILABLE", `${name}: the cluster has no nodes`);
  return new EngineError(last.code, failed.map(({ message }) => message).join("; "), {
    cause: last,
  });
}

/**
 * For requests with side effects. On a reused connection, `fetch` silently resends an interrupted
 * request.
 */
export const SENT_ONCE = { keepalive: false } as const;

/** For an answer that carries no error of ours. A proxy sends 502 to 504 when it has lost its node. */
export function statusError(at: string, method: string, status: number): EngineError {
  const text = `HTTP ${status}`;
  return status >= 502 && status <= 504
    ? brokenOff(at, method, text)
    : new EngineError("FAILED", `${at}: ${text}`);
}

/** A request that was never received had no effect. For any other, the outcome is unknown. */
export function brokenOff(at: string, method: string, cause: unknown): EngineError {
  if (cause instanceof EngineError && (method === "GET" || cause.code === "TLS_UNTRUSTED"))
    return cause;
  const error = cause instanceof Error ? cause : new Error(String(cause));
  const said = `${at}: ${fetchReason(error)}`;
  const code = "code" in error ? String(error.code) : "";
  if (method === "GET" || UNHEARD.includes(code))
    return new EngineError(error.name === "TimeoutError" ? "TIMEOUT" : "UNAVAILABLE", said, {
      cause,
    });
  return new EngineError("PAXOS_OUTCOME_UNKNOWN", said, { cause });
}
