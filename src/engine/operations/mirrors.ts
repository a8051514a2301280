/**
 * What commands ask of the volumes: a call that any node may answer, the wait for a resync, and the move
 * of a mirror.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo, JsonRoute } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { sleep } from "../host/host.ts";
import type { Task } from "../host/task.ts";
import { type AdminNode, isWrite, type OptionalRouteArgs, type RouteArgs } from "./admin-calls.ts";
import type { CommandDeps } from "./deps.ts";
import { retryRulesFor, tryRoundRobin } from "./round-robin.ts";
import type { NoPromptDeps } from "./waiting.ts";

const POLL_MS = 100;

export type Mirror = VolumeAnswer["mirrors"][number];

const isWhole = ({ state, isAttached, reason }: Mirror): boolean =>
  state === "clean" && isAttached && reason === null;

export const isMirrorFilled = ({ mirrors }: VolumeAnswer, node: string): boolean =>
  mirrors.some(({ id, state }) => id === node && state === "clean");

/**
 * Sends a volume request to any node, skipping those whose release lacks it. With `needsQuorum`, a read
 * has every change that was committed before the call, or it fails.
 */
export function callVolumeRoute<R extends JsonRoute>(
  deps: Omit<CommandDeps, "terminal">,
  route: R,
  request: RouteArgs<R>,
  needsQuorum = false,
): Task<AnswerTo<R>> {
  const isStrict = needsQuorum && !isWrite(route);
  const query = { ...request.query, consistency: "linearizable" };
  const sent = [isStrict ? { ...request, query } : request] as OptionalRouteArgs<R>;
  const ask = (node: AdminNode, leftMs: number): Task<AnswerTo<R>> =>
    deps.admin(node, route, leftMs, ...sent) as Task<AnswerTo<R>>;
  const { cluster, timeoutMs } = deps;
  const rules = { ...retryRulesFor(route), ifOlder: "UNAVAILABLE" } as const;
  return tryRoundRobin(deps, cluster, { ...rules, timeoutMs, ask });
}

/** Waits for a mirror's resync. Throws TIMEOUT after `timeoutMs` without progress. */
export function* untilResynced(
  deps: NoPromptDeps,
  name: string,
  mirror: string | undefined,
  timeoutMs = deps.timeoutMs,
): Task<Mirror[]> {
  using shown = deps.progress?.();
  let untilMs = 0;
  let lastSign = "";
  let leastBytes = Number.POSITIVE_INFINITY;
  for (;;) {
    const status = yield* callVolumeRoute(deps, "POST /volumes/:name/resync", {
      name,
      body: { mirror },
    });
    const mirrors = status.mirrors.filter(({ id }) => mirror === undefined || id === mirror);
    const [behind] = mirrors.filter((each) => !isWhole(each));
    if (behind === undefined && status.reason === null) return mirrors;
    if (behind === undefined && mirror !== undefined) return mirrors;
    const running = behind?.state === "resyncing" ? behind.resync : null;
    // A resumed resync also advances by skipping what the mirror has.
    leastBytes = Math.min(leastBytes, running?.changedBytes || leastBytes);
    const sign = `${status.counters.resyncBytes} ${leastBytes}`;
    if (sign !== lastSign) {
      untilMs = deps.monotonicMs() + timeoutMs;
      lastSign = sign;
    }
    const why =
      behind === undefined
        ? status.reason
        : `mirror ${behind.id} is ${behind.state}${behind.reason === null ? "" : `: ${behind.reason}`}`;
    if (deps.monotonicMs() >= untilMs)
      throw new EngineError("TIMEOUT", `${name}: no progress for ${timeoutMs} ms; ${why}`);
    if (running === null) shown?.show(`waiting for ${name}: ${why}`, 0, 0);
    else shown?.show(`resyncing ${name} on ${behind?.id}`, running.sentBytes, running.changedBytes);
    yield* sleep(deps, POLL_MS, "resync");
  }
}

/** Moves a volume's mirror to another node: adds the new mirror, awaits its resync, then removes the old one. */
export function* moveMirror(
  deps: NoPromptDeps,
  { name, from, to }: Readonly<Record<"name" | "from" | "to", string>>,
): Task<VolumeAnswer> {
  const added = yield* callVolumeRoute(deps, "POST /volumes/:name/add-mirror", {
    name,
    body: { node: to },
  });
  if (!isMirrorFilled(added, to)) yield* untilResynced(deps, name, to);
  const body = { node: from, keepWriteQuorum: true };
  return yield* callVolumeRoute(deps, "POST /volumes/:name/remove-mirror", { name, body });
}
