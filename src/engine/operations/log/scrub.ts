/**
 * `cairn log scrub`: starts a scrub on each node, waits for the results, and describes them.
 */

import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { pluralized } from "../../base/text.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { ScrubMode, ScrubResult } from "../../log/api/scrub.ts";
import type { AdminNode } from "../admin-calls.ts";
import type { CommandDeps } from "../deps.ts";
import { joinTasks } from "../tasks.ts";

const ASK_EVERY_MS = 100;

export type NodeScrubResult = {
  readonly node: string;
  readonly state: "intact" | "damaged" | "repaired" | "rebuilt" | "unknown";
  readonly size: number | null;
  readonly damageCount: number;
  readonly damage: readonly string[];
  readonly why: string | null;
  readonly repair: string | null;
  readonly error: { readonly code: string; readonly message: string } | null;
};

/** Scrubs the named node, or all. Null if the operator declines or interrupts. */
export function* scrubLogs(
  deps: CommandDeps,
  named: AdminNode | null,
  mode: ScrubMode,
): Task<NodeScrubResult[] | null> {
  const { terminal, cluster } = deps;
  if (mode === "rebuild" && !(yield* terminal.confirm(rebuildPlan(named?.id)))) return null;
  const nodes = named === null ? cluster.nodes : [named];
  const rows = yield* joinTasks(nodes.map((node) => scrubNode(deps, node, mode)));
  return terminal.isCancelled() ? null : rows;
}

/** Derives the scrub mode from the command's options. Throws USAGE. */
export function scrubModeOf(
  node: string | undefined,
  { repair, rebuild }: Record<"repair" | "rebuild", boolean>,
): ScrubMode {
  if (rebuild && node === undefined)
    throw new EngineError("USAGE", "--rebuild needs the name of one node");
  return rebuild ? "rebuild" : repair ? "repair" : "check";
}

const rebuildPlan = (name: string | undefined): string =>
  `${name} moves its log/ to log.damaged/ and fetches every signed entry from the other nodes. If none has them, it keeps what is intact.\nAn entry that is damaged here and stored nowhere else is lost, even if it has a receipt.`;

function* scrubNode(deps: CommandDeps, node: AdminNode, mode: ScrubMode): Task<NodeScrubResult> {
  const { terminal, timeoutMs } = deps;
  const unknown: NodeScrubResult = {
    node: node.id,
    state: "unknown",
    size: null,
    damageCount: 0,
    damage: [],
    why: null,
    repair: null,
    error: null,
  };
  try {
    const { ticket } = yield* deps.admin(node, "POST /log/scrub", timeoutMs, { body: { mode } });
    for (; !terminal.isCancelled(); yield* sleep(deps, ASK_EVERY_MS, "scrub")) {
      const { result } = yield* deps.admin(node, "GET /log/scrub", timeoutMs, {
        query: { ticket },
      });
      if (result !== null) return rowOf(node.id, result);
    }
    return unknown;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    // Starting a scrub twice is harmless, so an unknown outcome only means a silent node.
    const code = error.code === "PAXOS_OUTCOME_UNKNOWN" ? "UNAVAILABLE" : error.code;
    return { ...unknown, error: { code, message: error.message } };
  }
}

function rowOf(node: string, result: Omit<ScrubResult, "rowCount">): NodeScrubResult {
  const { size, damageCount, damage, why, repair, isRepaired, isRebuilt } = result;
  const untouched = damage.length === 0 ? "intact" : "damaged";
  const state = isRebuilt ? "rebuilt" : isRepaired ? "repaired" : untouched;
  return { node, state, size, damageCount, damage, why, repair, error: null };
}

export function scrubLines({
  node,
  state,
  size,
  damageCount,
  damage,
  why,
  repair,
  error,
}: NodeScrubResult): string[] {
  if (error !== null) return [`${node}: not scrubbed: ${error.code}: ${error.message}`];
  const entries = state === "damaged" ? "" : `, ${pluralized(size ?? 0, "entry", "entries")}`;
  const next = state === "damaged" ? `; run \`${repair}\`` : "";
  return [
    `${node}: ${state}${entries}`,
    ...damage.map((detail) => `  ${detail}`),
    ...(damageCount > damage.length ? [`  and ${damageCount - damage.length} more`] : []),
    ...(why === null
      ? []
      : [`  not ${state === "damaged" ? "repaired" : "rebuilt"}: ${why}${next}`]),
  ];
}

/** Returns the error code that sets the exit status of `cairn log scrub`, or null on success. */
export function scrubErrorCode(rows: readonly NodeScrubResult[]): ErrorCode | null {
  if (rows.some(({ state }) => state === "damaged")) return "STORE_CORRUPT";
  return rows.some(({ state, why }) => state === "unknown" || why !== null) ? "UNAVAILABLE" : null;
}
