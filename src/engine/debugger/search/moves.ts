/**
 * The lines that `search` may type next. None of them counts events, so a line still means the same when
 * an earlier one is left out.
 */
import type { NodeId } from "../../base/ids.ts";
import { formatDuration } from "../../base/units.ts";
import { isRoutineMessage } from "../../sim/world/fold.ts";
import type { Frame } from "../../sim/world/network.ts";
import { printCalls } from "../grammar/grammar.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";

export type MoveKind =
  "work" | "repair" | "wait" | "order" | "node-fault" | "message-fault" | "crash-point";
export type Move = { readonly kind: MoveKind; readonly line: string };

/** Messages arrive within this time, and no election begins. */
const MOMENT_MS = 50;
/** Matches the effects that another node or the disk can tell from a crash before them. */
const LASTING_EFFECT = /^(?:send|answer|commit|append|replace|rename):(.*)/;

export const isFault = ({ kind }: Move): boolean =>
  kind === "node-fault" || kind === "message-fault" || kind === "crash-point";

const movesOf = (kind: MoveKind, lines: Iterable<string>): Move[] =>
  [...lines].map((line) => ({ kind, line }));

const nameOf = ({ kind, from, to }: Frame): string => `${kind} ${from}→${to}`;

/** What happened in a stretch of a run, and so where a fault or a delay that is set before it can strike. */
export class Sightings {
  private readonly messages = new Map<string, Frame>();
  private readonly effects = new Map<NodeId, Set<string>>();

  noteMessage(frame: Frame | null): void {
    if (frame !== null && frame.from !== frame.to && !isRoutineMessage(frame.kind))
      this.messages.set(nameOf(frame), frame);
  }

  noteEffect(node: NodeId, effect: string): void {
    this.effects.getOrInsertComputed(node, () => new Set()).add(effect);
  }

  moves(): Move[] {
    const names = [...this.messages.keys()];
    const links = new Set(this.messages.values().map(({ from, to }) => `${from}→${to}`));
    const crashes = [...this.effects].flatMap(([node, effects]) =>
      [...effects].flatMap((effect) => {
        const what = LASTING_EFFECT.exec(effect)?.[1];
        if (what === undefined || isRoutineMessage(what)) return [];
        return `crash ${node} ${printCalls([[{ key: "at", value: effect }]])}`;
      }),
    );
    return [
      ...movesOf(
        "order",
        links.values().map((link) => `delay ${link} ${MOMENT_MS}ms`),
      ),
      ...movesOf(
        "message-fault",
        names.flatMap((name) => [`hold ${name}`, `drop ${name} next=1`]),
      ),
      ...movesOf("crash-point", crashes),
    ];
  }
}

/** What clients, the operator and the network can do to the world as it is. `turn` makes each write differ. */
export function movesIn({ world, open }: ScenarioSim, turn: number): Move[] {
  const nodes = world.nodeIds();
  const up = nodes.filter((id) => world.runningOn(id).length > 0);
  const inFlight = world.courier.frames().filter(({ frame }) => !isRoutineMessage(frame.kind));
  const repairs = [
    ...nodes.filter((id) => !up.includes(id)).map((id) => `start ${id}`),
    ...up.filter((id) => world.node(id).paused).map((id) => `resume ${id}`),
    ...(world.network.faultList().length > 0 ? ["heal"] : []),
    ...(world.network.holdList().length > 0 ? ["release"] : []),
  ];
  const faults = up.flatMap((id) => [`crash ${id}`, `reboot ${id}`, `partition ${id}`]);
  return [
    ...movesOf("work", new Set(open.subjects.flatMap((subject) => subject.work(up, turn)))),
    ...movesOf("repair", repairs),
    ...movesOf("order", new Set(inFlight.map(({ frame }) => `deliver ${nameOf(frame)}`))),
    ...movesOf("node-fault", [...faults, "reboot all"]),
  ];
}

/** The ways to let time pass. `steps` are those of the designs that are about to be taken. */
export const waitsOf = (waitMs: number, steps: readonly string[]): Move[] =>
  movesOf("wait", [
    `run ${MOMENT_MS}ms`,
    `run ${formatDuration(waitMs)}`,
    ...steps.map((step) => `run until=step(${step})`),
  ]);
