/**
 * The verb `whatif` of a session (docs/design/simulator.md). It plays some verbs once to find the places
 * for a fault, once without a fault, and then once for each place. Every run leaves the world as it was.
 */
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Frame } from "../../sim/world/network.ts";
import { isRequest } from "../blame/faults.ts";
import {
  isNoteLine,
  isProbeLine,
  parseCalls,
  printCalls,
  type VerbCall,
} from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { VerbArgs } from "../grammar/words.ts";
import type { PlanStepReader } from "../rehearse/director.ts";
import { castFault, kindNamedBy, type Question, readQuestion, rolesIn } from "../stage/question.ts";
import type { ShouldStop, VerbOutcome, VerbRunner } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import { type Design, SYNC_DESIGN } from "../steps/designs.ts";
import type { Fact } from "../subjects/facts.ts";
import { baselineOf, claimsOf, type Run, type WhatIfReport, type WhatIfRow } from "./report.ts";
import { delayNotes, tableLines } from "./table.ts";

export const whatIfVerb: VerbInfo = {
  name: "whatif",
  usages: ["FAULT during VERBS [each=step|message] [--json]", "open NUMBER"],
  example: "whatif crash secondary during log add count=1; round",
  summary:
    "play the rest of the line once for each of its `steps`, or each message, with the fault at that place, and show how each run ends differently from the one without it: errors, lost writes, laggards and garbage; reads at the end of the line come after the `outcome`, and the world stays as it is. FAULT is any verbs, such as `crash a; start a`, `partition a` or a bare `drop`, and may name a role: requester, provider, leader, follower, primary, secondary, storage, frontend, owner, mirror, gateway, repairer, converter, sender or receiver; open goes to the world of a row",
};

/** Only this many messages get a row. */
const MESSAGES_MAX = 200;
/** A restarted primary may spend one round on finishing what it had begun. */
const NEXT_ROUNDS_MAX = 2;
/** The error codes that mean the question is invalid, wherever the fault comes. */
const BAD_INPUT: readonly ErrorCode[] = ["PARSE", "UNKNOWN_NODE", "BAD_NODE_NAME", "BAD_OPTION"];
const READ = /^((kv|s3) )?(get|read|head|list)\b/;

/** A place for the fault: right after a step, or before a message. */
type Place = {
  readonly number: number;
  readonly name: string;
  /** The place with its time, which is the same in any run in which the same thing happens. */
  readonly id: string;
  readonly frame: Frame | null;
  readonly roles: ReadonlyMap<string, NodeId>;
};

/** What the verbs do without a fault. */
type Survey = {
  /** The design that the verbs run, or null. */
  readonly design: Design | null;
  readonly syncEndedMs: number | null;
  readonly steps: readonly Place[];
  readonly messages: readonly Place[];
  /** The IDs of the steps of every design, and of the messages. */
  readonly ids: ReadonlySet<string>;
};

type Answer = Pick<VerbOutcome, "answer" | "failure">;

/**
 * When a store sync ended, or null if none did after `sinceMs`. The other designs serve clients, so a
 * delay of theirs shows as a pause.
 */
function syncEndOf({ sim }: VerbRunner, sinceMs: number): number | null {
  const endedMs =
    sim.steps.designs.find(({ design }) => design.name === SYNC_DESIGN.name)?.endedMs ?? null;
  return endedMs !== null && endedMs > sinceMs ? endedMs : null;
}

export class WhatIfRunner {
  readonly timeline: Timeline;
  private readonly reader: PlanStepReader;
  /** The commands that lead to each row of the last table, by its number. */
  private rows = new Map<number, readonly VerbCall[]>();
  private baseCount = 0;

  constructor(timeline: Timeline, reader: PlanStepReader) {
    this.timeline = timeline;
    this.reader = reader;
  }

  answer(call: VerbCall, shouldStop: ShouldStop): Answer {
    if (call[0]?.value === "open")
      return {
        answer: this.open(new VerbArgs("whatif open", call.slice(1)), shouldStop),
        failure: null,
      };
    const typed = readQuestion(call);
    const { prepared, whatIsWrong } = this.reader;
    const question = {
      ...typed,
      fault: typed.fault.map(prepared),
      verbs: typed.verbs.map(prepared),
    };
    for (const verb of [...question.fault, ...question.verbs])
      if (!this.timeline.stage.knows(verb)) throw new EngineError("PARSE", whatIsWrong(verb));
    if (!this.timeline.stage.sim.trial.isAtRest)
      throw new EngineError(
        "NOT_READY",
        "whatif: the fault of `when` is under way; end it with `outcome`",
      );
    const isLook = (verb: VerbCall): boolean =>
      this.timeline.stage.isReading(verb) || READ.test(printCalls([verb]));
    const { verbs } = question;
    const count = verbs.findLastIndex((verb) => !isLook(verb)) + 1 || verbs.length;
    // `outcome` lets the work end, so a bare `run` before it would only add routine traffic.
    const endsWithRun = count > 1 && printCalls(verbs.slice(count - 1, count)) === "run";
    const asked = this.ask(
      { ...question, verbs: verbs.slice(0, endsWithRun ? count - 1 : count) },
      verbs.slice(count),
      shouldStop,
    );
    if (asked === null) return { answer: ["interrupted before the first run"], failure: null };
    const { report, notes } = asked;
    const isBroken = report.rows.some(({ broken }) => broken.length > 0);
    return {
      answer: question.isJson ? [JSON.stringify(report)] : [...tableLines(report), ...notes],
      failure: isBroken ? { code: "DIFFERENCES", message: "an invariant is broken" } : null,
    };
  }

  /** `looks` are verbs that run after the outcome. */
  private ask(
    question: Question,
    looks: readonly VerbCall[],
    shouldStop: ShouldStop,
  ): { report: WhatIfReport; notes: string[] } | null {
    const { timeline } = this;
    const surveyOf = (verbs: readonly VerbCall[], earlier: Survey["ids"] = new Set()) =>
      timeline.aside((stage) => this.survey(stage, verbs, earlier, shouldStop), shouldStop);
    // What happens without the verbs is left over from earlier commands. Verbs such as `run` ask for just that.
    const idle = question.verbs.some(isRequest) ? surveyOf([]) : undefined;
    const survey = idle === null ? null : surveyOf(question.verbs, idle?.ids);
    if (survey === null) return null;
    const design = question.isByMessage ? null : survey.design;
    const kind = kindNamedBy(question.fault);
    const found = design === null ? survey.messages : survey.steps;
    const places = found.filter(({ frame }) => kind === null || frame?.kind === kind);
    if (places.length === 0)
      throw new EngineError(
        "NOT_FOUND",
        `whatif: \`${printCalls(question.verbs)}\` takes no step and sends no ${kind ?? "message"}, so the fault has no place`,
      );
    // The steps of two requests of one design cannot be told apart, and so neither can the roles that they cast.
    const overlapping = idle?.design === survey.design ? (survey.design?.steps ?? []) : [];
    for (const role of rolesIn(question.fault)) {
      const holders = new Set(places.map(({ roles }) => roles.get(role)));
      if (holders.size > 1 && overlapping.some(({ casts }) => casts === role))
        throw new EngineError(
          "NOT_READY",
          `whatif: an earlier request is still under way, so the ${role} could be ${[...holders].join(" or ")}; name the node, or \`run\` first`,
        );
    }

    const [outcome = []] = parseCalls("outcome");
    const verbs = [...question.verbs, outcome];
    const baseline = this.aside(verbs, looks, shouldStop);
    if (baseline === null) return null;
    const base = timeline.done;
    const nodes = timeline.stage.sim.world.nodeIds();
    const rows: WhatIfRow[] = [];
    const kept = new Map<number, readonly VerbCall[]>();
    const delays = new Map<number, number>();
    for (const place of places.slice(0, MESSAGES_MAX)) {
      const { number, name } = place;
      const fault = question.fault.map((verb) => castFault(verb, { ...place, nodes }));
      const where = design === null ? `message ${number}` : `step ${design.name},${number}`;
      const [when = [], noFault = []] = parseCalls(`when ${where}; steps`);
      const words = fault.length === 1 ? fault.flat() : [{ key: null, value: printCalls(fault) }];
      const armed = [[...when, ...words], ...verbs];
      const stops: ShouldStop = (progress) =>
        shouldStop(() => `run ${rows.length + 1} of ${places.length}: ${progress()}`);
      const run = this.aside(armed, looks, stops);
      if (run === null) break;
      const claims = claimsOf(run, baseline, survey);
      // If the end is the same, a run with probes but no fault tells whether the fault did anything.
      const control =
        claims.changes.length === 0
          ? this.aside([[...when, ...noFault], ...verbs], looks, stops)
          : run;
      if (control === null) break;
      const hasNoEffect = control !== run && control.traceHash === run.traceHash;
      const calls = [...armed, ...looks];
      rows.push({ number, name, ...claims, hasNoEffect, commands: printCalls(calls) });
      kept.set(number, [...base, ...calls]);
      delays.set(number, run.verbsMs - baseline.verbsMs);
    }
    [this.rows, this.baseCount] = [kept, base.length];
    const holders = (role: string) => [
      ...new Set(places.flatMap(({ roles }) => roles.get(role) ?? [])),
    ];
    const report = {
      design: design?.name ?? null,
      roles: Object.fromEntries(rolesIn(question.fault).map((role) => [role, holders(role)])),
      placeCount: places.length,
      baseline: baselineOf(baseline, survey.design),
      rows: rows.sort((a, b) => a.number - b.number),
    };
    return { report, notes: delayNotes(report, delays) };
  }

  /** Plays the verbs without a fault, and notes each step and message that is not `earlier`. Returns null if interrupted. */
  private survey(
    stage: VerbRunner,
    verbs: readonly VerbCall[],
    earlier: Survey["ids"],
    stops: ShouldStop,
  ): Survey | null {
    const { trial, world, steps: watcher } = stage.sim;
    const before = watcher.designs.map(({ takenAt }) => new Map(takenAt));
    const steps = watcher.designs.map(() => new Map<number, Place>());
    const messages: Place[] = [];
    const startMs = world.nowMs;
    /** The first node that had each role. It stands in at places where no node has the role yet. */
    const firstRoles = new Map<string, NodeId>();
    const rolesNow = (): Map<string, NodeId> => {
      const roles = trial.roles();
      for (const [role, id] of roles) if (!firstRoles.has(role)) firstRoles.set(role, id);
      return roles;
    };
    trial.observer = (frame) => {
      for (const [at, { design, takenAt }] of watcher.designs.entries())
        for (const [number, time] of takenAt) {
          if (time === before[at]?.get(number) || steps[at]?.has(number)) continue;
          const name = design.steps[number - 1]?.name ?? "";
          const id = `${design.name} ${name} ${world.nowMs}`;
          steps[at]?.set(number, { number, name, id, frame: null, roles: rolesNow() });
        }
      if (frame === null) return;
      const roles = rolesNow().set("sender", frame.from).set("receiver", frame.to);
      const name = `${frame.from}→${frame.to} ${frame.kind}`;
      const id = `${world.courier.lineOf(frame)} ${world.nextMs()}`;
      messages.push({ number: messages.length + 1, name, id, frame, roles });
    };
    if (verbs.some((call) => this.perform(stage, call, stops).isInterrupted)) return null;
    trial.awaitQuiet();
    const isOwn = ({ id }: Place): boolean => !earlier.has(id);
    const taken = steps.map((places) => [...places.values()]);
    const at = watcher.designs.findIndex(({ design }, at) =>
      taken[at]?.some((place) => isOwn(place) && place.number >= (design.begunAt ?? 1)),
    );
    const filled = (place: Place): Place => ({
      ...place,
      roles: new Map([...firstRoles, ...place.roles]),
    });
    return {
      design: watcher.designs[at]?.design ?? null,
      syncEndedMs: syncEndOf(stage, startMs),
      steps: (taken[at] ?? []).filter(isOwn).map(filled),
      messages: messages.filter(isOwn).map(filled),
      ids: new Set([...taken.flat(), ...messages].map(({ id }) => id)),
    };
  }

  private aside(
    calls: readonly VerbCall[],
    looks: readonly VerbCall[],
    stops: ShouldStop,
  ): Run | null {
    return this.timeline.aside((stage) => this.play(stage, calls, looks, stops), stops);
  }

  /** Plays `calls`, which end with `outcome`, and then the final reads. Returns null if interrupted. */
  private play(
    stage: VerbRunner,
    calls: readonly VerbCall[],
    looks: readonly VerbCall[],
    stops: ShouldStop,
  ): Run | null {
    const { world, trial } = stage.sim;
    const [firstViolation, startMs] = [world.violations.length, world.nowMs];
    const results: VerbOutcome[] = [];
    let verbsMs = 0;
    for (const call of [...calls, ...looks]) {
      if (call === calls.at(-1)) verbsMs = world.nowMs - startMs;
      results.push(this.perform(stage, call, stops));
      if (results.at(-1)?.isInterrupted) return null;
    }
    const refusal = trial.last?.refusal ?? null;
    if (refusal?.code === "UNKNOWN_NODE")
      throw new EngineError(
        refusal.code,
        `${refusal.message}, and \`help whatif\` lists the roles`,
      );
    if (refusal !== null && BAD_INPUT.includes(refusal.code))
      throw new EngineError(refusal.code, refusal.message);
    const reads = results.splice(calls.length).map(({ answer }, at) => {
      const call = looks[at] as VerbCall;
      const lines = (answer ?? []).filter((line) => !isNoteLine(line) && !isProbeLine(line));
      // The lines before the answer to a request are events that happened meanwhile.
      return { verb: printCalls([call]), lines: stage.isReading(call) ? lines : lines.slice(-1) };
    });
    const failures = [refusal, ...results.map(({ failure }) => failure)];
    const run = {
      outcome: trial.last,
      reads,
      errors: failures.flatMap((each) => (each === null || each.code === "VIOLATION" ? [] : each)),
      syncEndedMs: syncEndOf(stage, startMs),
      verbsMs,
      traceHash: world.trace.hash,
    };
    const next = this.playNext(stage, startMs, stops);
    const violation = world.violations[firstViolation]?.invariant ?? null;
    return next === null ? null : { ...run, next, violation };
  }

  /** Does what real nodes would go on to do by themselves. Returns null if interrupted. */
  private playNext(stage: VerbRunner, startMs: number, stops: ShouldStop): Run["next"] | null {
    const { open, trial, world } = stage.sim;
    const [work] = open.subjects.flatMap((subject) => subject.manualWork?.() ?? []);
    if (work === undefined) return { facts: null, pauses: [] };
    const hasWorked = work.watch();
    let facts: readonly Fact[] | null = null;
    for (let round = 0; round < NEXT_ROUNDS_MAX; round++) {
      const { failure, isInterrupted } = stage.perform(parseCalls(work.verb)[0] ?? [], stops);
      if (isInterrupted) return null;
      facts ??= trial.facts();
      if (hasWorked(failure !== null)) return { facts, pauses: [] };
    }
    const pause = { service: work.service, longestMs: world.nowMs - startMs, staysDown: true };
    return { facts, pauses: [pause] };
  }

  /** Runs one verb, and throws if its words are wrong. */
  private perform(stage: VerbRunner, call: VerbCall, stops: ShouldStop): VerbOutcome {
    const outcome = stage.perform(call, stops);
    const { answer, failure } = outcome;
    if (answer === null) throw new EngineError("PARSE", this.reader.whatIsWrong(call));
    if (failure !== null && BAD_INPUT.includes(failure.code))
      throw new EngineError(failure.code, failure.message);
    return outcome;
  }

  private open(words: VerbArgs, shouldStop: ShouldStop): readonly string[] {
    words.next(/^(step|message|row)$/);
    const number = words.count("number");
    words.done();
    const calls = this.rows.get(number);
    if (calls === undefined)
      throw new EngineError(
        "NOT_FOUND",
        `whatif open: no row ${number}; ${this.rows.size === 0 ? "ask with `whatif FAULT during VERBS` first" : "the first column of the table has the numbers"}`,
      );
    if (!this.timeline.become(calls, shouldStop))
      return [`interrupted; \`whatif open ${number}\` continues`];
    const { baseCount } = this;
    return [
      `played ${printCalls(calls.slice(baseCount))}`,
      ...this.timeline.stage.open.status(),
      `\`goto ${baseCount + 1}\` goes to where only the fault is armed, and \`goto ${baseCount}\` leaves this run`,
    ];
  }
}
