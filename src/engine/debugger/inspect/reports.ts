/**
 * Finds out what events did (docs/design/simulator.md). It replays the session, and copies the state of
 * every node before and after the step in which a wanted event happens. The difference is the report.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Detail } from "../../base/run-page.ts";
import type { TracedEvent } from "../../sim/world/causes.ts";
import type { ReplayWatcher } from "../../sim/world/trace.ts";
import type { History } from "../verbs/session-access.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { dataChanges, memoryChanges, queuedChanges } from "./changes.ts";
import { detailOf, listOf } from "./decode.ts";
import { type NodeState, nodeStateOf } from "./node-state.ts";
import { timerText } from "./timer-names.ts";
import { plainText } from "./why.ts";

export type EventReport = {
  /** The events of the step, which are all that the changes can be attributed to. */
  readonly together: readonly number[];
  /** The steps of designs that were taken, as in `sync step 7, 8`. */
  readonly steps: readonly string[];
  readonly design: readonly string[];
  readonly details: readonly Detail[];
  readonly changesData: boolean;
};

type State = {
  readonly nodes: ReadonlyMap<NodeId, NodeState>;
  readonly frames: ReadonlySet<number>;
  /** When each design last took each of its steps. */
  readonly taken: readonly ReadonlyMap<number, number>[];
};
type Item = Parameters<ReplayWatcher["take"]>[0];

const NOTHING: EventReport = {
  together: [],
  steps: [],
  design: [],
  details: [],
  changesData: false,
};
const DIVERGED = "the replay took another course, so what this event did is not known";
const UNCHANGED = "no phase, timer, file or row changes";

/** Calls `take` with the report of each event, which are given in order. Returns false if the replay was interrupted. */
export function reportEvents(
  history: History,
  events: readonly TracedEvent[],
  take: (event: TracedEvent, report: EventReport) => void,
): boolean {
  const waiting = new Map(events.map((event) => [event.number, event]));
  const [first] = events;
  if (first === undefined) return true;
  if (!history.replay(first.number, (sim) => new Reporter(sim, waiting, take))) return false;
  const details = [{ text: "no process has handled this so far" }];
  for (const event of waiting.values()) take(event, { ...NOTHING, details });
  return true;
}

class Reporter implements ReplayWatcher {
  private readonly sim: ScenarioSim;
  /** The events that have no report yet. */
  private readonly waiting: Map<number, TracedEvent>;
  private readonly report: (event: TracedEvent, report: EventReport) => void;
  /** The numbers after which the state is needed: a waiting event may come before the next cut. */
  private readonly near = new Set<number>();
  /** The waiting events that have happened, but that a later step handles. */
  private readonly deferred = new Set<number>();
  private readonly bodies = new Map<number, { body: unknown; isMissed: boolean }>();
  private before: State | null = null;
  private lastBefore = 0;
  private items: Item[] = [];

  constructor(sim: ScenarioSim, waiting: Map<number, TracedEvent>, report: Reporter["report"]) {
    this.sim = sim;
    this.waiting = waiting;
    this.report = report;
    for (const { group, number } of waiting.values())
      for (let at = number - 1; at >= group - 1 && !this.near.has(at); at--) this.near.add(at);
  }

  get isDone(): boolean {
    return this.waiting.size === 0;
  }

  private get last(): number {
    return this.sim.world.trace.causes.last;
  }

  take(item: Item): void {
    this.items.push(item);
  }

  carry(body: unknown, isMissed = false): void {
    this.bodies.set(this.last, { body, isMissed });
  }

  defer(): void {
    this.deferred.add(this.last);
  }

  cut(): void {
    const { before, last, lastBefore, items } = this;
    const handled = items.flatMap(({ kind, cause = 0 }) =>
      kind === "event" && this.deferred.has(cause) ? [cause] : [],
    );
    const recorded =
      before === null
        ? []
        : Array.from({ length: last - lastBefore }, (_, at) => lastBefore + 1 + at);
    const together = [...handled, ...recorded.filter((number) => !this.deferred.has(number))];
    const due = together.flatMap((number) => this.waiting.get(number) ?? []);
    for (const number of handled) this.deferred.delete(number);
    const isNeeded =
      this.near.has(last) || this.deferred.values().some((number) => this.waiting.has(number));
    const now = isNeeded || due.length > 0 ? this.state() : null;
    if (before !== null && now !== null && due.length > 0)
      this.reportAll(due, together, before, now);
    for (const number of this.bodies.keys())
      if (!this.deferred.has(number)) this.bodies.delete(number);
    this.before = now;
    this.lastBefore = last;
    this.items = [];
  }

  private state(): State {
    const { world, steps } = this.sim;
    return {
      nodes: new Map(world.nodeIds().map((id) => [id, nodeStateOf(world, id)])),
      frames: new Set(world.courier.frames().map(({ frame }) => frame.id)),
      taken: steps.designs.map(({ takenAt }) => new Map(takenAt)),
    };
  }

  private reportAll(
    due: readonly TracedEvent[],
    together: readonly number[],
    before: State,
    after: State,
  ): void {
    const step = { ...this.designSince(before), ...this.changes(before, after), together };
    const [trigger = 0] = together;
    for (const event of due) {
      this.waiting.delete(event.number);
      const replayed = this.sim.world.trace.causes.at(event.number);
      // A remark may have been added to the event later.
      if (replayed !== null && !event.text.startsWith(replayed.text)) {
        this.report(event, { ...NOTHING, details: [{ text: DIVERGED }] });
        continue;
      }
      const carried = this.bodies.get(event.number);
      const own = this.messageOf(event.number);
      if (carried?.isMissed === true) {
        const details = [
          ...own,
          { text: "it did not arrive at this event, so it changed nothing" },
        ];
        this.report(event, { ...NOTHING, details });
        continue;
      }
      const isTriggered = own.length === 0 && this.bodies.get(trigger)?.isMissed === false;
      const message = isTriggered ? this.messageOf(trigger, `message of event ${trigger}`) : own;
      this.report(event, {
        ...step,
        details: [...this.others(event, together), ...message, ...step.details],
      });
    }
  }

  private messageOf(number: number, label = "message"): Detail[] {
    const body = this.bodies.get(number)?.body;
    // The simulator's own clients pass their work as a function.
    const isMessage =
      typeof body === "object" &&
      body !== null &&
      !("run" in body && typeof body.run === "function");
    return isMessage ? [detailOf(label, body)] : [];
  }

  private others({ number: own }: TracedEvent, together: readonly number[]): Detail[] {
    const { causes } = this.sim.world.trace;
    const lines = together.flatMap((number) =>
      number === own ? [] : [{ text: `${number}  ${plainText(causes.at(number)?.text ?? "")}` }],
    );
    return lines.length === 0 ? [] : [listOf("in one step with", lines)];
  }

  private changes(before: State, after: State): Pick<EventReport, "details" | "changesData"> {
    const { world } = this.sim;
    const fired = this.items[0]?.timer;
    let changesData = false;
    const nodes = [...after.nodes].flatMap(([id, now]): Detail[] => {
      const old = before.nodes.get(id);
      if (old === undefined) return [{ text: `${id} is a new node` }];
      const data = dataChanges(old, now);
      changesData ||= data.length > 0;
      const isOwn = old.processes.has(this.items[0]?.process ?? 0);
      const moment = { nowMs: world.nowMs, fired: isOwn ? fired : undefined };
      const items = [...memoryChanges(old, now, moment), ...data, ...queuedChanges(old, now)];
      return items.length === 0 ? [] : [{ text: `on ${id}`, items }];
    });
    const sent = world.courier
      .frames()
      .flatMap(({ frame }) =>
        before.frames.has(frame.id) ? [] : [{ text: plainText(world.courier.lineOf(frame)) }],
      );
    const details = [
      ...(fired === undefined ? [] : [{ text: `timer: ${timerText(fired)}` }]),
      ...(nodes.length === 0 ? [{ text: UNCHANGED }] : nodes),
      ...(sent.length === 0 ? [] : [listOf("sends", sent)]),
    ];
    return { details, changesData };
  }

  /** The steps that the designs have taken since `before`, or else the latest step of the one under way. */
  private designSince(before: State): Pick<EventReport, "steps" | "design"> {
    const { designs, underWay } = this.sim.steps;
    const taken = designs.flatMap(({ design, takenAt }, at) =>
      [...takenAt]
        .filter(([number, time]) => before.taken[at]?.get(number) !== time)
        .sort(([, a], [, b]) => a - b)
        .map(([number]) => ({ design, number, word: "step" })),
    );
    const latest =
      underWay === undefined
        ? []
        : [{ design: underWay.design, number: underWay.taken.at(-1) ?? 0, word: "after step" }];
    return {
      steps: Array.from(
        Map.groupBy(taken, ({ design }) => design.name),
        ([name, own]) => `${name} step ${own.map(({ number }) => number).join(", ")}`,
      ),
      design: (taken.length > 0 ? taken : latest).map(
        ({ design, number, word }) =>
          `${design.title}, ${word} ${number}: ${design.steps[number - 1]?.text}`,
      ),
    };
  }
}
