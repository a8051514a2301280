/**
 * A verb that looks at the cluster by asking its nodes lets time pass, and says so.
 */
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { isRoutineMessage } from "../../sim/world/fold.ts";
import { noteLine } from "../grammar/grammar.ts";
import { MESSAGE_LINE } from "./why.ts";

const KINDS_NAMED_MAX = 3;

/** Runs `look`, and adds a note if that has taken time, or has let other work go on. A late ack is no work. */
export function withTimeNote(world: AnyWorld, look: () => readonly string[]): string[] {
  const { causes } = world.trace;
  const [startMs, lastBefore] = [world.nowMs, causes.last];
  const lines = look();
  const explained = new Set([causes.current]);
  const others = new Set<string>();
  for (let event = causes.at(lastBefore + 1); event !== null; event = causes.at(event.number + 1)) {
    const kind = MESSAGE_LINE.exec(event.text)?.[1];
    if (explained.has(event.cause) || isRoutineMessage(kind ?? "")) explained.add(event.number);
    else if (kind !== undefined && !kind.endsWith(".ack")) others.add(kind);
  }
  if (world.nowMs === startMs && others.size === 0) return [...lines];
  const took = `looking took ${world.nowMs - startMs} ms`;
  const kinds = [...others].slice(0, KINDS_NAMED_MAX).join(", ");
  const meanwhile = `, and other work went on meanwhile (${kinds}); \`undo\` goes back, and \`state\` takes no time`;
  return [...lines, noteLine(others.size === 0 ? took : took + meanwhile)];
}
