/**
 * The trace of a simulated run: readable lines (only while recording), a count for each mark, and a
 * running hash of all events. Two runs of one seed must end with the same hash.
 */

import type { EventBody } from "../../base/effects.ts";
import type { ErrorCode } from "../../base/errors.ts";
import { CausalLog, type LineKind, NO_CAUSE } from "./causes.ts";
import type { Frame } from "./network.ts";
import { type OpenRequest, OpenRequests } from "./requests.ts";

/** The status of a verb that did not succeed. The real command would exit with this code. */
export type VerbFailure = { readonly code: ErrorCode; readonly message: string };

/** Older lines are dropped beyond this: a REPL session may run for hours. */
const TRACE_LINES_MAX = 100_000;
const MARK_COLUMN = 34;

export type LineFilter = (line: string, kind: LineKind) => boolean;

/** Crashes, halts and the answers to started requests are shown regardless of filters. */
export const isNeverHidden = (kind: LineKind): boolean =>
  kind === "answer" || kind === "end" || kind === "halt";

/** A trace line that ends with a mark: `a: ignores it                     [hold.late-ask]`. */
export const withMark = (text: string, mark: string): string =>
  `${text.padEnd(MARK_COLUMN - 1)} [${mark}]`;

/** A request that takes less long is not worth timing. */
const NOTICEABLE_MS = 500;

/** What follows the answer to a request that took this long: `, after 4012 ms`, or nothing. */
export const delayText = (ms: number): string => (ms < NOTICEABLE_MS ? "" : `, after ${ms} ms`);

/** Follows a replay, to find out what its events did (`debugger/inspect`). It must not change the world. */
export type ReplayWatcher = {
  /** A step or a command begins or ends here. */
  cut(): void;
  /** The present step handles this item of the agenda. */
  take(item: {
    readonly kind: string;
    readonly cause?: number;
    readonly process?: number | null;
    readonly timer?: string;
    readonly frame?: Frame;
    readonly event?: EventBody<unknown, unknown>;
    readonly queue?: string;
  }): void;
  /** The newest event is about this message, which a step handles, or which reaches nobody. */
  carry(body: unknown, isMissed?: boolean): void;
  /** The newest event only queues something, which a later step handles. */
  defer(): void;
};

export class Trace {
  recording: boolean;
  /** Whether verbs print every line, as after `trace on`. */
  isVerbose = false;
  /** How often each mark was hit. */
  readonly marks = new Map<string, number>();
  readonly causes: CausalLog;
  /** Pollers for the requests sent with `start`. Each returns its answer with any notes on further lines, or null while it is pending. */
  started: (() => string | null)[] = [];
  readonly requests = new OpenRequests();
  /** The first failure during the present verb: its own, or that of a request which was started earlier. */
  failure: VerbFailure | null = null;
  watcher: ReplayWatcher | null = null;
  /** Called for a request that its command does not wait for: with null while it is open, and once with its answer. */
  onStarted: ((request: object, answer: string | null) => void) | null = null;
  /** The command that has sent each of the started requests. */
  private readonly senders = new Map<object, number>();
  private lines: string[] = [];
  private readonly kinds: LineKind[] = [];
  private readonly followers = new Set<(line: string, kind: LineKind) => void>();
  private droppedCount = 0;
  private high = 0x243f6a88;
  private low = 0x85a308d3;

  constructor(recording: boolean, clock: { readonly nowMs: number } = { nowMs: 0 }) {
    this.recording = recording;
    this.causes = new CausalLog(clock);
  }

  /** Records a line, and makes it the cause of what follows in this step. */
  recordAsCause(line: string, kind?: LineKind): void {
    if (!this.recording) return;
    this.say(line, kind);
    this.causes.current = this.causes.last;
  }

  say(line: string, kind: LineKind = "other"): void {
    if (!this.recording) return;
    this.lines.push(line);
    this.kinds.push(kind);
    this.causes.add(line, this.causes.current, kind);
    for (const follow of this.followers) follow(line, kind);
    if (this.lines.length <= TRACE_LINES_MAX) return;
    this.kinds.splice(0, TRACE_LINES_MAX / 2);
    this.droppedCount += this.lines.splice(0, TRACE_LINES_MAX / 2).length;
  }

  /** Lists a client's request, which the newest event has made, until it is answered. */
  listRequest(request: Omit<OpenRequest, "event">): void {
    if (this.recording) this.requests.add({ ...request, event: this.causes.last });
  }

  /** Polls a started request of the present command after every event, until it has an answer. */
  awaitAnswer(poll: () => string | null): void {
    this.started.push(poll);
    this.senders.set(poll, this.causes.current);
  }

  /** Records the responses that have arrived for started requests. */
  recordAnswers(): void {
    if (this.started.length === 0) return;
    this.started = this.started.filter((answer) => {
      const [text = null, ...notes] = answer()?.split("\n") ?? [];
      if (text !== null) this.sayAnswer(text, answer);
      for (const note of notes) this.say(note, "answer");
      this.onStarted?.(answer, text);
      return text === null;
    });
  }

  private sayAnswer(text: string, poll: object): void {
    this.say(`client: ${text}`, "answer");
    if (this.recording)
      this.causes.answers.set(this.causes.last, this.senders.get(poll) ?? NO_CAUSE);
    this.senders.delete(poll);
  }

  /** Sets the status of a verb that has more to print, and so cannot throw. Null is success. Returns the message. */
  report(code: ErrorCode | null, message: string): string {
    if (code !== null) this.failure ??= { code, message };
    return message;
  }

  mark(name: string): void {
    this.marks.set(name, (this.marks.get(name) ?? 0) + 1);
  }

  /** The number of trace lines so far, to pass to `since` later. */
  get position(): number {
    return this.droppedCount + this.lines.length;
  }

  /** The lines from a position on, preceded by a notice if some were dropped. */
  since(position: number, isWanted: LineFilter = () => true): string[] {
    const goneCount = this.droppedCount - Math.max(0, position);
    const from = Math.max(0, -goneCount);
    const kinds = this.kinds.slice(from);
    const lines = this.lines.slice(from).filter((line, at) => isWanted(line, kinds[at] ?? "other"));
    return goneCount > 0 ? [`… ${goneCount} older lines are forgotten`, ...lines] : lines;
  }

  /**
   * Collects the wanted lines from now until disposal, however many other lines come between them.
   */
  follow(isWanted: LineFilter): Disposable & { readonly lines: readonly string[] } {
    const lines: string[] = [];
    const follower = (line: string, kind: LineKind): void => {
      if (isWanted(line, kind)) lines.push(line);
    };
    this.followers.add(follower);
    return { lines, [Symbol.dispose]: () => this.followers.delete(follower) };
  }

  /** Mixes a 32-bit number into the hash. */
  fold(value: number): void {
    this.high = Math.imul(this.high ^ value, 0x9e3779b1);
    this.high ^= this.high >>> 15;
    this.low = Math.imul(this.low + value, 0x85ebca77) ^ this.high;
    this.low ^= this.low >>> 13;
  }

  foldBytes(bytes: Uint8Array): void {
    this.fold(Bun.hash.xxHash32(bytes, this.low >>> 0));
  }

  /** The hash of all events so far, as 16 hex digits. */
  get hash(): string {
    return [this.high, this.low].map((half) => (half >>> 0).toString(16).padStart(8, "0")).join("");
  }
}
