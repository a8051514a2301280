/**
 * Decides which trace lines are alike, in every kind of world. Verbs print alike lines as one with a
 * count, and a bare `run` ends when no new kind of line appears.
 */
import { pluralized } from "../../base/text.ts";
import { isNeverHidden, type LineFilter, type Trace, withMark } from "./trace.ts";

const MARKED = /^(([^:]+): .*?) +\[([\w-]+\.[\w-]+)\]$/;
const MESSAGE = /^(\S+ → \S+ +(\S+)).*?( {2}\([^()]+\))?$/;
/** Alike lines are folded once an answer has this many of them. */
const ALIKE_COUNT = 4;

/** The messages that nodes send whatever their clients do, and the noun under which each is counted. */
const ROUTINE_MESSAGES: ReadonlyMap<string, string> = new Map([
  ["paxos.lease", "lease"],
  ["paxos.lease-ack", "lease ack"],
  ["volume.ping", "ping"],
  ["volume.poll", "ping"],
  ["chunk.ping", "ping"],
]);

export const isRoutineMessage = (kind: string): boolean => ROUTINE_MESSAGES.has(kind);

/** What alike lines share: a node and its mark, a route and a kind of message, or else all but the numbers. */
export function shapeOf(line: string): string {
  const marked = MARKED.exec(line);
  if (marked !== null) return `${marked[2]} ${marked[3]}`;
  const message = MESSAGE.exec(line);
  if (message !== null) return `${message[1]}${message[3] ?? ""}`;
  return line.replace(/: .*/, (text) => text.replaceAll(/\d+|s\b/g, ""));
}

/** The noun for a routine message, or null for any other line. */
export const routineNounOf = (line: string): string | null =>
  ROUTINE_MESSAGES.get(MESSAGE.exec(line)?.[2] ?? "") ?? null;

/** Counts the routine messages among these lines, as in `34 leases, 20 pings`. */
export function routineCounts(lines: readonly string[]): string[] {
  const nouns = lines.flatMap((line) => routineNounOf(line) ?? []);
  return [...Map.groupBy(nouns, (noun) => noun)].map(([noun, all]) => pluralized(all.length, noun));
}

/** Replaces lines that are alike by the first of them and a count. Answers to clients all stay. */
export function foldRepeats(lines: readonly string[], keepsMessages = false): string[] {
  const keyed = lines.map((line, at) => ({
    line,
    key: line.startsWith("client") || (keepsMessages && !MARKED.test(line)) ? at : shapeOf(line),
  }));
  const groups = Map.groupBy(keyed, ({ key }) => key);
  return keyed.flatMap((each) => {
    const alike = groups.get(each.key) ?? [];
    if (alike.length < ALIKE_COUNT) return [each.line];
    if (alike[0] !== each) return [];
    const [, text = each.line, , mark] = MARKED.exec(each.line) ?? [];
    const folded = `${text}, and ${alike.length - 1} more like it`;
    return [mark === undefined ? folded : withMark(folded, mark)];
  });
}

/** Runs `act`, and puts its trace before its output: the wanted lines folded, or all after `trace on`. */
export function withFoldedTrace(
  trace: Trace,
  isWanted: LineFilter,
  act: () => readonly string[],
): string[] {
  const before = trace.position;
  using wanted = trace.follow((line, kind) => isNeverHidden(kind) || isWanted(line, kind));
  const lines = act();
  return [...(trace.isVerbose ? trace.since(before) : foldRepeats(wanted.lines)), ...lines];
}
