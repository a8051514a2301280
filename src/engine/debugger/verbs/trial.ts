/**
 * One fault and its aftermath. `when` arms the fault for a step or a message. From then on the clients of
 * `rehearse` write as probes, and `outcome` waits until the cluster has dealt with the fault.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { CLIENT_POLL_MS, type DataLoss, RehearsalClient } from "../../sim/probes/client.ts";
import { isRoutineMessage } from "../../sim/world/fold.ts";
import type { Frame } from "../../sim/world/network.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import { noteLine, printCalls, splitAtSeparators, type VerbCall } from "../grammar/grammar.ts";
import { VerbArgs } from "../grammar/words.ts";
import type { DesignProgress, StepWatcher } from "../steps/progress.ts";
import { factTexts } from "../subjects/fact-text.ts";
import { distinctFacts, type Fact, isTrouble } from "../subjects/facts.ts";
import type { Subject } from "../subjects/subject.ts";
import { lossText, type Outage, secondsText } from "../subjects/verdict.ts";
import type { RunningSim } from "./area.ts";

/** Work counts as ended after this long without a step or a message. An election takes less. */
const QUIET_MS = 5_000;
/** A fault shows within this time, since leases are shorter. */
const AFTERMATH_MS = 2_000;
/** The cluster gets this long to deal with a fault. It outlasts the timeout of a silent provider. */
const OUTCOME_WAIT_MS = 45_000;
/** A shorter wait is no pause: a client needs it to turn to another node. */
const PAUSE_MS_MIN = 500;
/** These messages are also part of routine traffic, so they count only shortly after another message. */
const SOMETIMES_ROUTINE = /^((volume|chunk)\.ack|paxos\.version(-req)?)$/;
const SHORTLY_MS = 20;

export type Outcome = {
  readonly facts: readonly Fact[];
  /** The facts that sum up each design which has begun a round, by the design's name. */
  readonly summaries: ReadonlyMap<string, readonly Fact[]>;
  /** Whether a fault was armed, and its place never came. */
  readonly isMissed: boolean;
  /** The services that paused. */
  readonly pauses: readonly Outage[];
  /** What the probes wrote and lost, and chunks without a copy. */
  readonly losses: readonly DataLoss[];
  /** The error of a fault that could not be injected, or null. */
  readonly refusal: VerbFailure | null;
};

type Armed = { readonly fault: readonly VerbCall[]; isDue(): boolean };

/** The state of `when` and `outcome` in a world. */
export class Trial {
  /** The result of the last `outcome`. */
  last: Outcome | null = null;
  /** Called after every event, with the message that arrives next if that is not routine. */
  observer: ((next: Frame | null) => void) | null = null;
  private readonly open: RunningSim;
  private readonly steps: StepWatcher;
  private readonly dispatch: (call: VerbCall) => void;
  private armed: Armed | null = null;
  private clients: RehearsalClient[] | null = null;
  private refusal: VerbFailure | null = null;
  private messageCount = 0;
  private lastFrameId = 0;
  /** When the last message that is not routine arrived. */
  private activeMs = Number.NEGATIVE_INFINITY;

  /** `dispatch` runs one verb of a fault, and throws if that is refused. */
  constructor(open: RunningSim, steps: StepWatcher, dispatch: (call: VerbCall) => void) {
    this.open = open;
    this.steps = steps;
    this.dispatch = dispatch;
    open.world.betweenEvents = () => this.look();
  }

  /** Whether no fault is armed and no client writes. The state of clients is hidden from a checkpoint. */
  get isAtRest(): boolean {
    return this.armed === null && this.clients === null;
  }

  /** The nodes that have a role now. */
  roles(): Map<string, NodeId> {
    const present = this.open.subjects.flatMap((subject) => Object.entries(subject.roles()));
    const cast = this.steps.designs.flatMap(({ presentCast }) => presentCast);
    return new Map([...present, ...cast].flatMap(([role, id]) => (id ? [[role, id]] : [])));
  }

  arm(call: VerbCall, knows: (verb: VerbCall) => boolean): string[] {
    const words = new VerbArgs("when", call.slice(0, 2));
    const isStep = words.either("step", "message");
    const place = words.peek("place");
    const count = this.messageCount + (isStep ? 0 : words.count("number"));
    const isDue = isStep
      ? this.steps.condition(words.text("step"), { countsTaken: false })
      : () => this.messageCount >= count;
    const fault = splitAtSeparators(call.slice(2));
    if (fault.length === 0) throw words.refuse("the fault is missing, such as `crash a`");
    const unknown = fault.find((verb) => !knows(verb));
    if (unknown !== undefined) throw words.refuse(`unknown verb ${unknown[0]?.value}`);
    this.armed = { fault, isDue };
    return [`${isStep ? "after step" : "before message"} ${place}: ${printCalls(fault)}`];
  }

  /** Lets the work that has begun go on, until it ends or meets the armed fault. */
  awaitQuiet(): void {
    const { world } = this.open;
    const startMs = world.nowMs;
    const isQuiet = (): boolean =>
      world.nowMs - Math.max(startMs, this.activeMs) >= QUIET_MS && !this.open.isWaiting();
    runFor(world, OUTCOME_WAIT_MS, () => this.clients !== null || isQuiet());
  }

  outcome(): string[] {
    const { world } = this.open;
    this.last = null;
    if (this.armed !== null) this.awaitQuiet();
    const isMissed = this.armed !== null;
    this.armed = null;
    const clients = this.startClients();
    const [sinceMs, violationCount] = [world.nowMs + AFTERMATH_MS, world.violations.length];
    const isServed = ({ servedMs }: RehearsalClient): boolean => servedMs >= sinceMs;
    const isOver = (): boolean =>
      world.violations.length > violationCount ||
      (world.nowMs >= sinceMs &&
        clients.every(isServed) &&
        !this.open.isWaiting() &&
        this.subjects().every(([subject, progress]) => subject.isSettled(progress)));
    for (const endMs = world.nowMs + OUTCOME_WAIT_MS; world.nowMs < endMs && !isOver();)
      runFor(world, CLIENT_POLL_MS);

    const isCut = world.violations.length > violationCount;
    const pauses = clients
      .map((client) => ({
        service: client.probe.service,
        longestMs: client.longestWaitMs(world.nowMs),
        staysDown: !isCut && !isServed(client),
      }))
      .filter(({ longestMs, staysDown }) => staysDown || longestMs >= PAUSE_MS_MIN);
    this.clients = null;
    const losses = clients
      .flatMap(({ probe }) => probe.check().losses)
      .filter(({ count }) => count > 0);
    for (const { probe } of clients) probe.close?.();
    const facts = this.facts();
    const summaries = this.summariesOf(facts);
    this.last = { facts, summaries, isMissed, pauses, losses, refusal: this.refusal };
    this.refusal = null;
    const summed = [...summaries.values()].flat();
    const untried = this.open.subjects.flatMap((subject) => subject.manualWork?.() ?? []);
    return [
      ...(isMissed ? ["the place of the fault was never reached"] : []),
      ...[...summaries].map(([name, own]) => `${name}: ${factTexts(own).join("; ")}`),
      `longest pause: ${pausesText(pauses)}`,
      ...losses.map(lossText),
      ...factTexts(facts.filter((fact) => isTrouble(fact) && !summed.includes(fact))).map(noteLine),
      ...untried.map(({ service, verb }) =>
        noteLine(`${service} is not probed; \`${verb}\` tries it`),
      ),
    ];
  }

  /** Reads the state of every service. It may let time pass. */
  facts(): Fact[] {
    return distinctFacts(this.subjects().flatMap(([subject, progress]) => subject.facts(progress)));
  }

  private subjects(): [Subject, DesignProgress][] {
    return this.open.subjects.map((subject, at) => [
      subject,
      this.steps.designs[at] as DesignProgress,
    ]);
  }

  private summariesOf(facts: readonly Fact[]): Outcome["summaries"] {
    const summaries = this.subjects().flatMap(([{ design, sumsUp }, progress]) => {
      const hasBegun = progress.takenAt.keys().some((number) => number >= (design.begunAt ?? 1));
      const own = hasBegun ? facts.filter((fact) => sumsUp(fact, progress)) : [];
      return own.length === 0 ? [] : [[design.name, own] as const];
    });
    return new Map(summaries);
  }

  private look(): void {
    const {
      armed,
      observer,
      open: { world },
    } = this;
    if (armed === null && observer === null) return;
    const next = this.countMessage();
    observer?.(next);
    if (armed?.isDue() !== true) return;
    this.armed = null;
    world.trace.recordAsCause(`fault: ${printCalls(armed.fault)}`, "end");
    this.startClients();
    try {
      for (const call of armed.fault) this.dispatch(call);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.refusal = { code: error.code, message: error.message };
      world.trace.say(`fault: error[${error.code}]: ${error.message}`, "end");
    }
  }

  /** Counts the message that arrives next and returns it, unless it is routine or was counted. */
  private countMessage(): Frame | null {
    const { world } = this.open;
    const frame = world.nextFrame();
    if (frame === null || frame.id === this.lastFrameId || isRoutineMessage(frame.kind))
      return null;
    const atMs = world.nextMs() ?? world.nowMs;
    if (!SOMETIMES_ROUTINE.test(frame.kind)) this.activeMs = atMs;
    if (atMs - this.activeMs > SHORTLY_MS) return null;
    this.lastFrameId = frame.id;
    this.messageCount++;
    return frame;
  }

  /** Starts a client for each service, whose first write comes after the fault. */
  private startClients(): RehearsalClient[] {
    if (this.clients !== null) return this.clients;
    const { world, subjects } = this.open;
    const probes = subjects.flatMap((subject) => subject.probes());
    const clients = probes.map((probe) => new RehearsalClient(probe, world.trace, 0));
    const tick = (): void => {
      if (this.clients !== clients) return;
      for (const client of clients) client.tick(world.nowMs);
      world.after(CLIENT_POLL_MS, "workload: timer tick", tick);
    };
    this.clients = clients;
    world.after(CLIENT_POLL_MS, "workload: timer tick", tick);
    return clients;
  }
}

/** Describes pauses, as in `kv 1.2 s; stays down: s3, volume v`. */
export function pausesText(pauses: readonly Outage[]): string {
  const down = pauses.filter(({ staysDown }) => staysDown).map(({ service }) => service);
  const ended = pauses.flatMap(({ service, staysDown, longestMs }) =>
    staysDown ? [] : `${service} ${secondsText(longestMs)}`,
  );
  const lasting = down.length === 0 ? "" : `stays down: ${down.join(", ")}`;
  return [ended.join(", "), lasting].filter(Boolean).join("; ") || "none";
}
