/**
 * Follows the live requests of all members. Each member keeps the matching lines in a tap, which the
 * follower empties a few times a second. A follower that is too slow loses lines, and is told how many.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { flag, list, orNull, type ReceivedJson, text, uint } from "../base/shape.ts";
import type { RecordClock, RecordLinks } from "./deps.ts";
import { matchesFilter, type RequestFilter, requestFilterSchema } from "./filter.ts";
import { type RequestLine, requestLineSchema } from "./line.ts";
import { LineQueue } from "./line-queue.ts";
import { askMember } from "./search.ts";

const TAPS_MAX = 16;
const TAP_LENGTH_MAX = 2 * 1_024 * 1_024;
const ANSWER_LENGTH_MAX = 1_024 * 1_024;
/** A tap ends when nobody has emptied it for this long. */
const TAP_IDLE_MS = 60_000;
const ROUND_MS = 200;

/** Empties a tap, which the first question opens. A null filter closes it. */
export const followQuestionSchema = { tap: text, filter: orNull(requestFilterSchema) };
const followAnswerSchema = { isNew: flag, lostCount: uint, lines: list(requestLineSchema) };

/** News of a member: that it is followed, why it is not, or that some of its lines were lost. */
export const traceNewsSchema = {
  node: text,
  problem: orNull(text),
  /** It is null if lines may be lost, but nobody has counted them. */
  lostCount: orNull(uint),
};
export type TraceNews = ReceivedJson<typeof traceNewsSchema>;
export type TraceRound = { readonly lines: RequestLine[]; readonly news: TraceNews[] };

type Tap = { readonly filter: RequestFilter; readonly queue: LineQueue; emptiedMs: number };

/** The taps on one node. */
export class Taps {
  lostCount = 0;
  private readonly clock: RecordClock;
  private readonly taps = new Map<string, Tap>();

  constructor(clock: RecordClock) {
    this.clock = clock;
  }

  get isAnyOpen(): boolean {
    return this.taps.size > 0;
  }

  offer(line: RequestLine, json: string): void {
    this.closeIdle();
    for (const { filter, queue } of this.taps.values())
      if (matchesFilter(filter, line)) queue.push(json);
  }

  /** Returns the JSON of the answer. Throws LOG_BUSY if the node has too many taps. */
  answer({ tap: name, filter }: ReceivedJson<typeof followQuestionSchema>): string {
    this.closeIdle();
    if (filter === null) return String(this.taps.delete(name));
    const known = this.taps.get(name);
    if (known === undefined && this.taps.size >= TAPS_MAX)
      throw new EngineError("LOG_BUSY", `${TAPS_MAX} traces follow it already`);
    const tap = known ?? { filter, queue: new LineQueue(TAP_LENGTH_MAX), emptiedMs: 0 };
    this.taps.set(name, Object.assign(tap, { emptiedMs: this.clock.monotonicMs() }));
    const [lostCount, lines] = [tap.queue.takeLostCount(), tap.queue.take(ANSWER_LENGTH_MAX)];
    this.lostCount += lostCount;
    return `{"isNew":${known === undefined},"lostCount":${lostCount},"lines":[${lines.join()}]}`;
  }

  private closeIdle(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [name, { emptiedMs }] of this.taps)
      if (nowMs - emptiedMs > TAP_IDLE_MS) this.taps.delete(name);
  }
}

/**
 * Yields the new lines of all members, a few times a second and for ever. The first round comes once every
 * member is followed or has failed. After that, one that does not answer holds up no other.
 */
export async function* followMembers(
  deps: { readonly links: RecordLinks; readonly clock: RecordClock },
  tap: string,
  filter: RequestFilter,
): AsyncGenerator<TraceRound, void> {
  const { links, clock } = deps;
  const question = (asked: RequestFilter | null) =>
    ({ kind: "requests.follow", json: JSON.stringify({ tap, filter: asked }) }) as const;
  const asking = new Map<NodeId, Promise<void>>();
  const wasFollowed = new Map<NodeId, boolean>();
  let round: TraceRound = { lines: [], news: [] };
  const ask = async (node: NodeId): Promise<void> => {
    const answer = await askMember(deps, node, question(filter), followAnswerSchema);
    const before = wasFollowed.get(node);
    asking.delete(node);
    wasFollowed.set(node, typeof answer !== "string");
    if (typeof answer === "string") {
      if (before !== false) round.news.push({ node, problem: answer, lostCount: null });
      return;
    }
    const isUnbroken = before === undefined || (before && !answer.isNew);
    const lostCount = isUnbroken ? answer.lostCount : null;
    if (before !== true || lostCount !== 0) round.news.push({ node, problem: null, lostCount });
    for (const line of answer.lines) round.lines.push(line);
  };
  try {
    for (let isFirst = true; ; isFirst = false) {
      for (const node of links.members()) asking.getOrInsertComputed(node, ask);
      await (isFirst ? Promise.all(asking.values()) : clock.sleep(ROUND_MS));
      const ended = round;
      round = { lines: [], news: [] };
      ended.lines.sort((a, b) => a.timeMs - b.timeMs);
      yield ended;
    }
  } finally {
    for (const node of wasFollowed.keys()) void links.call(node, question(null));
  }
}
