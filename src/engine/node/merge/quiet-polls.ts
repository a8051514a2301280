/**
 * Lets idle fetch and backup processes exit. The loop polls storage nodes and secondaries even when
 * the log is idle, because a hint can be lost and a copy can shrink. Running the step for each poll
 * would keep its process alive, so the loop first probes the peer itself, and skips the run if the
 * peer is exactly as the last run left it. A probe writes nothing and takes no lock.
 */
import { toHex } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { StepResult } from "../../merge/config.ts";
import { scope } from "../../merge/copy/sender.ts";
import type { Answer } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import { Asker } from "../link/asker.ts";
import { MemberLinks } from "../link/member-links.ts";
import type { LoopOptions, LoopStep } from "./loop.ts";

/** A slower peer is left to the step, which reports it. */
const PROBE_MS = 2_000;

/** The state of a step's peer, as text to compare. Null if the peer is silent or refuses. */
export type Probe = (step: LoopStep) => Promise<string | null>;
type Run = LoopOptions["run"];

export function skipQuietPolls(run: Run, probe: Probe, signal: AbortSignal): Run {
  /** By step: a poll that found nothing, and the peer's state both before and after it. */
  const quiet = new Map<string, { readonly peer: string; readonly result: StepResult }>();
  return async (step, isPoll) => {
    // Queue and dist may be waiting for a hand-over file that only a real run repairs.
    if (step.name.step === "queue" || step.name.step === "dist") {
      quiet.clear();
      return run(step);
    }
    const peer = isPoll === true ? await probe(step) : null;
    const last = quiet.get(step.key);
    if (last?.peer === peer) return last.result;
    quiet.delete(step.key);
    if (signal.aborted) return { trouble: "the loop is stopping" };
    const result = await run(step);
    const isIdle = !("trouble" in result) && !result.changed && result.error === undefined;
    if (isIdle && peer !== null && (await probe(step)) === peer)
      quiet.set(step.key, { peer, result });
    return result;
  };
}

export function openPeerProbe(
  node: NodeConfig,
  signal: AbortSignal,
): Disposable & { readonly probe: Probe } {
  const links = new MemberLinks(node, () => {});
  const asker = new Asker(links.connect, { timeoutMs: PROBE_MS, signal });
  const list = (storage: NodeId): Promise<Answer | null> =>
    asker.ask(storage, { kind: "storage.list", ...scope(node.merge), fromSeq: 0, limit: 0 });
  const where = (secondary: NodeId): Promise<Answer | null> =>
    asker.ask(secondary, { kind: "copy.where", ...scope(node.merge) });
  return {
    probe: async ({ name }) => {
      if (name.step === "fetch") return stateOf(await list(name.storage));
      return name.step === "backup" ? stateOf(await where(name.secondary)) : null;
    },
    [Symbol.dispose]: () => {
      asker.close();
      links.close();
    },
  };
}

function stateOf(answer: Answer | null): string | null {
  if (answer?.kind === "storage.listed") return `${answer.born} ${answer.lastSeq}`;
  if (answer?.kind !== "copy.at") return null;
  const { epoch, orderSize, storedSize, verifiedSize, verifiedRoot } = answer;
  return `${epoch} ${orderSize} ${storedSize} ${verifiedSize} ${toHex(verifiedRoot)}`;
}
