/**
 * Asks the cores of a world what a request waits for, and follows it to the nodes that it was passed on to.
 */

import type { Core } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { OpenWait, Wait } from "../../base/waits.ts";
import { futureIn, type Task, type TaskNote } from "../../host/task.ts";
import type { AnyProcess, AnyWorld } from "../world/any-world.ts";
import { monotonicMsOf } from "../world/clocks.ts";
import { type ClientCall, DAEMON } from "../world/process.ts";
import type { NodeWait } from "../world/requests.ts";

export const TURN: Wait = { reason: "turn", from: [], leftMs: null };
const OWN_WORK: Wait = { reason: "work", from: [], leftMs: null };

type Part = Pick<Core<never, never, never, never>, "memory" | "waits">;

/** The waits that a process's core knows of, or the one that it wraps. */
export function waitsOf(world: AnyWorld, { core, node }: AnyProcess): OpenWait[] {
  let part: Part | undefined = core;
  while (part !== undefined && part.waits === undefined) part = part.memory;
  return [...(part?.waits?.(monotonicMsOf(world.node(node), world.nowMs)) ?? [])];
}

export const processOf = (
  world: AnyWorld,
  { node, process }: Omit<NodeWait, "wait">,
): AnyProcess | undefined =>
  [...world.live()].find((each) =>
    process === undefined ? each.node === node && each.name === DAEMON : each.id === process,
  );

/** A core may have answered already, while the driver holds the answer back until a write is durable. */
function requestWait(world: AnyWorld, process: AnyProcess, id: number): NodeWait {
  const { node, writes } = process;
  const isAnswered = writes.some(({ waiting }) =>
    waiting.some((effect) => effect.kind !== "answer" || effect.id === id),
  );
  const flush: Wait = { reason: "disk", subject: "its write", from: [node], leftMs: null };
  const known = waitsOf(world, process).find((each) => each.id === id)?.wait;
  return { node, process: process.id, wait: known ?? (isAnswered ? flush : TURN) };
}

/** A wait, and after it those of the request that it has passed on, as far as that has arrived. */
export function followWait(world: AnyWorld, first: NodeWait): NodeWait[] {
  const { call, reason } = first.wait;
  const waiter = processOf(world, first);
  if (call === undefined || waiter === undefined) return [first];
  if (reason === "replica") return [first, ...followWait(world, requestWait(world, waiter, call))];
  for (const process of world.live())
    for (const [id, origin] of process.requests)
      if (origin.kind === "process" && origin.client === waiter.id && origin.requestId === call)
        return [first, ...followWait(world, requestWait(world, process, id))];
  return [first];
}

/** The waits of the request that is furthest along at a node's replica, if there is one. */
export function replicaWaits(world: AnyWorld, node: NodeId): NodeWait[] {
  const daemon = processOf(world, { node });
  const [first] = daemon === undefined ? [] : waitsOf(world, daemon);
  return first === undefined ? [] : followWait(world, { node, wait: first.wait });
}

/** Lists a request that was just sent to a core. */
export function listCall(world: AnyWorld, text: string, call: ClientCall<unknown>): void {
  const waits = (): NodeWait[] => {
    for (const process of world.live())
      for (const [id, origin] of process.requests)
        if (origin.kind === "client" && origin.call === call)
          return followWait(world, requestWait(world, process, id));
    return [];
  };
  world.trace.listRequest({ text, node: call.node, isOpen: () => call.state === "waiting", waits });
}

export const unstartedNote = (): TaskNote => ({ awaits: { wait: () => TURN } });

/** Runs a task as a part of the calling one, and notes each future that it awaits. */
export function* noting<T>(task: Task<T>, note: TaskNote): Task<T> {
  for (let step = task.next(); ; step = task.next(yield step.value)) {
    note.awaits = step.done === true ? null : futureIn(step.value);
    if (step.done === true) return step.value;
  }
}

/** The waits of a task on a node. */
export const taskWaits = (world: AnyWorld, node: NodeId, { awaits }: TaskNote): NodeWait[] =>
  followWait(world, { node, wait: awaits?.wait() ?? OWN_WORK });
