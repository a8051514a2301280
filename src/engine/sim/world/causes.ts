/**
 * The numbered events of a recorded run, each with the event that caused it: what `why`, `events`
 * and `diagram` read. An event is a trace line, a client's request, or a command of the user.
 * Seed runs record nothing, and every cause there is NO_CAUSE.
 */

export const NO_CAUSE = 0;
/** Beyond this many events, the older half is dropped. */
export const EVENTS_MAX = 50_000;
/** Longer texts are cut, so that the count bounds the memory. */
const TEXT_LENGTH_MAX = 300;

/** What a trace line reports, for filters. An `end` is a crash or a kill. */
export type LineKind =
  | "request" // a process gets something from outside the cluster
  | "answer"
  | "start"
  | "step-start" // a step of the merge loop starts
  | "start-refused"
  | "rejoin" // a node starts on an empty directory
  | "commit" // a daemon commits to a database
  | "no-space"
  | "halt"
  | "end"
  | "crash-point"
  | "disk-replaced"
  | "other";

export type TracedEvent = {
  /** Events are numbered from 1, in the order in which they happened. */
  readonly number: number;
  readonly atMs: number;
  readonly text: string;
  readonly kind: LineKind;
  /** The number of the event that caused this one. It is always below `number`. */
  readonly cause: number;
  /** The first of the events that a command records without a place to stop between them. */
  readonly group: number;
};

export class CausalLog {
  /** The event that is being handled. Whatever is sent, armed or written now is caused by it. */
  current = NO_CAUSE;
  /** The number of the event that `why` explains by default. */
  inFocus = NO_CAUSE;
  /** The event that the latest step has handled. */
  lastHandled = NO_CAUSE;
  /** The command that an event answers, whichever request has set that event off. */
  readonly answers = new Map<number, number>();
  private readonly clock: { readonly nowMs: number };
  private forgottenCount = 0;
  private readonly texts: string[] = [];
  private readonly kinds: LineKind[] = [];
  private readonly times: number[] = [];
  private readonly causes: number[] = [];
  private readonly groups: number[] = [];
  private group = 1;

  constructor(clock: { readonly nowMs: number }) {
    this.clock = clock;
  }

  /** The number of the oldest event that is kept. */
  get first(): number {
    return this.forgottenCount + 1;
  }

  get last(): number {
    return this.forgottenCount + this.texts.length;
  }

  /** Notes that a command can stop here, before the next event. */
  beginGroup(): void {
    this.group = this.last + 1;
  }

  /** Records an event, and returns its number. */
  add(text: string, cause = this.current, kind: LineKind = "other"): number {
    this.texts.push(text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}…` : text);
    this.kinds.push(kind);
    this.times.push(this.clock.nowMs);
    this.causes.push(cause);
    this.groups.push(this.group);
    if (this.texts.length > EVENTS_MAX) {
      for (const column of this.columns) column.splice(0, EVENTS_MAX / 2);
      this.forgottenCount += EVENTS_MAX / 2;
      for (const number of this.answers.keys())
        if (number < this.first) this.answers.delete(number);
    }
    return this.last;
  }

  /** Appends a remark, such as `dropped`, to the text of the event that is being handled. */
  remark(text: string): void {
    const index = this.current - this.first;
    if (index >= 0) this.texts[index] += `  (${text})`;
  }

  /** Takes back the newest event, which nothing may refer to. */
  removeLast(): void {
    for (const column of this.columns) column.pop();
  }

  /** The event with this number, or null if it was dropped or has not happened. */
  at(number: number): TracedEvent | null {
    const index = number - this.first;
    const text = this.texts[index];
    if (text === undefined) return null;
    const cause = this.causes[index] ?? NO_CAUSE;
    return {
      number,
      text,
      kind: this.kinds[index] ?? "other",
      atMs: this.times[index] ?? 0,
      cause,
      group: this.groups[index] ?? number,
    };
  }

  *newestFirst(): Generator<TracedEvent> {
    for (let event = this.at(this.last); event !== null; event = this.at(event.number - 1))
      yield event;
  }

  private get columns(): unknown[][] {
    return [this.texts, this.kinds, this.times, this.causes, this.groups];
  }
}
