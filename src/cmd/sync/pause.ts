/**
 * `cairn debug sync pause` and `cairn debug sync resume`: step a running node's store sync. The node
 * decides where it stops, and when a pause ends (docs/design/store-sync.md).
 */

import { EngineError } from "../../engine/base/errors.ts";
import { formatDuration } from "../../engine/base/units.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { type ClientNode, namedNode } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import {
  PAUSE_MS,
  PAUSE_MS_MAX,
  PAUSE_STEPS_TEXT,
  pauseCall,
  pauseText,
} from "../../engine/sync/pause.ts";
import { type Context, command } from "../cli/spec.ts";

const POLL_MS = 50;
const nodeArg = { name: "node", description: "the node's name" } as const;
const ERRORS = ["UNAVAILABLE", "TIMEOUT", "NOT_READY", "NOT_FOUND", "UNKNOWN_NODE"] as const;

export const syncPause = command({
  name: "debug sync pause",
  summary: "Pause a node's store sync after a step, so that you can look at it",
  details:
    "It applies to the sync that is under way, and waits until that has stopped, or else to the next one. A sync that is past the step stops after the next. A paused node with its flag neither votes nor serves, and the leader trims nothing that it needs. The pause also ends if the node restarts or loses its provider.",
  args: [nodeArg],
  options: [
    {
      name: "after",
      type: "string",
      value: "STEP",
      description: `the step's name or number: ${PAUSE_STEPS_TEXT} (default: the next of these)`,
    },
    {
      name: "for",
      type: "duration",
      value: "TIME",
      default: formatDuration(PAUSE_MS),
      description: `end the pause this long from now, at most ${formatDuration(PAUSE_MS_MAX)}`,
    },
  ],
  errors: ERRORS,
  examples: ["cairn debug sync pause c", "cairn debug sync pause c --after clear --for 1m"],
  async run(ctx) {
    const { after, for: forMs } = ctx.options;
    pauseCall(after, forMs); // refuses a wrong option before any node is asked
    const node = namedNode(await discoverCluster(ctx.cluster), ctx.args.node);
    await callAdminPort(node, "POST /sync/pause", ctx.timeoutMs, { body: { after, forMs } });
    await answerAtRest(ctx, node);
  },
});

export const syncResume = command({
  name: "debug sync resume",
  summary: "Let a paused store sync go on, and wait for its end or its next step",
  args: [nodeArg],
  options: [
    {
      name: "step",
      type: "flag",
      description: "pause again after the next step, for as long as the last pause was set",
    },
  ],
  errors: ERRORS,
  examples: ["cairn debug sync resume c", "cairn debug sync resume c --step"],
  async run(ctx) {
    const node = namedNode(await discoverCluster(ctx.cluster), ctx.args.node);
    const body = { isOneStep: ctx.options.step };
    await callAdminPort(node, "POST /sync/resume", ctx.timeoutMs, { body });
    await answerAtRest(ctx, node);
  },
});

/** Waits until the node's sync is paused or over, and says which. */
export async function answerAtRest(
  ctx: Pick<Context, "answer" | "signal" | "timeoutMs">,
  node: ClientNode,
): Promise<void> {
  const { id } = node;
  const untilMs = performance.now() + ctx.timeoutMs;
  for (; !ctx.signal.aborted; await Bun.sleep(POLL_MS)) {
    const { sync } = await callAdminPort(node, "GET /status", ctx.timeoutMs);
    if (sync === null) throw new EngineError("NOT_READY", `${id} has not opened its store`);
    const { phase, synchronizing, pause = null, explain } = sync;
    if (phase === "joined" || pause?.isReached === true)
      return ctx.answer(
        { id, phase, synchronizing, pause },
        pause === null
          ? `${id} has a whole store, and no pause`
          : pauseText(id, pause, synchronizing),
      );
    if (performance.now() >= untilMs)
      throw new EngineError(
        "TIMEOUT",
        `${id} is still syncing after ${ctx.timeoutMs} ms: ${explain.slice(1).join("; ")}`,
      );
  }
}
