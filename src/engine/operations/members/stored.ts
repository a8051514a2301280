/**
 * Waits until a change of members has reached the stores. A node that restarts goes by the map in its
 * store, since the knowledge that a version is chosen is lost with its process (docs/design/paxos.md).
 */
import { EngineError } from "../../base/errors.ts";
import { majorityAmong } from "../../base/majority.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { statusesOf } from "../statuses.ts";
import type { NoPromptDeps } from "../waiting.ts";
import { STATUS_TIMEOUT_MS } from "./log-roles.ts";
import { type MapMember, memberNamesText } from "./members-now.ts";

const AGAIN_MS = 50;

type Change = {
  readonly version: number;
  /** What the version does, such as `removes c`. */
  readonly action: string;
  /** What the operator must observe until the version is stored. */
  readonly caution: string;
};

/** Waits until a majority of these voters has applied the change. Throws TIMEOUT. */
export function* untilStored(
  deps: NoPromptDeps,
  voters: readonly MapMember[],
  { version, action, caution }: Change,
): Task {
  const { cluster, timeoutMs } = deps;
  const wanted = majorityAmong(voters.length);
  const untilMs = deps.monotonicMs() + timeoutMs;
  const stored = new Set<unknown>();
  while (deps.monotonicMs() < untilMs) {
    const answers = yield* statusesOf(deps, cluster.nodes, Math.min(timeoutMs, STATUS_TIMEOUT_MS));
    for (const { value } of answers)
      if ((value?.paxos?.applied ?? 0) >= version) stored.add(value?.id);
    if (voters.filter(({ id }) => stored.has(id)).length >= wanted) return;
    yield* sleep(deps, AGAIN_MS, "stored");
  }
  const isLacking = ({ id }: MapMember): boolean =>
    !stored.has(id) && cluster.nodes.some((node) => node.id === id);
  const text = `version ${version} ${action}, but has not reached ${wanted} stores after ${timeoutMs} ms: it is missing on ${memberNamesText(voters.filter(isLacking))}`;
  throw new EngineError(
    "TIMEOUT",
    `${text}. Until it has, ${caution}; check \`cairn kv status\` and run this again`,
  );
}
