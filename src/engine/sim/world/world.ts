/**
 * The simulated driver (docs/design/simulator.md). It runs cores by the duties of `base/effects.ts`
 * (`dispatcher.ts`, `stepper.ts`, `writes.ts`), in virtual time, on simulated disks and links. All
 * randomness comes from one seeded generator, so a seed determines a run. A node's processes (a
 * daemon, a register, one-shot steps) share its disk, as real ones share a directory. Never reads a
 * clock or inspects a message: bodies pass through the wire codec as bytes.
 */

import type { Core, EventBody } from "../../base/effects.ts";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { BrokenInvariant, invariant } from "../../base/invariant.ts";
import { type Prng, prng } from "../../base/prng.ts";
import { Agenda } from "./agenda.ts";
import type { AnyWorld, Violation } from "./any-world.ts";
import { type LineKind, NO_CAUSE } from "./causes.ts";
import { FrameTransport, type WireCodec } from "./courier.ts";
import { CrashPoints } from "./crash-points.ts";
import { describeBody } from "./describe.ts";
import { Dispatcher } from "./dispatcher.ts";
import { type Frame, type LinkFaults, Network, PERFECT_LINK } from "./network.ts";
import { NodeTable } from "./node-table.ts";
import {
  type AgendaItem,
  type BoundaryKind,
  type ClientCall,
  type CrashBoundary,
  type CrashPoint,
  DAEMON,
  type KeptOnCrash,
  kindOf,
  labelOf,
  type Process,
  type ProcessEnd,
  type WriteQueue,
} from "./process.ts";
import { registerRequest, Stepper } from "./stepper.ts";
import { Trace } from "./trace.ts";
import { WriteScheduler } from "./writes.ts";

export type WorldOptions<In, Ans, Send, Reply> = {
  readonly seed: number;
  readonly wire: WireCodec<In, Ans, Send, Reply>;
  readonly link?: Partial<LinkFaults>;
  /** Inclusive range of the time one flush takes. */
  readonly flushMs?: readonly [min: number, max: number];
  /** Delay until a sender learns that a link is cut. */
  readonly lostAfterMs?: number;
  /** How much of a flush in progress survives a crash, by default. */
  readonly keep?: KeptOnCrash;
  /** Whether to record readable trace lines, as scenarios do and seed runs do not. */
  readonly recording?: boolean;
  /** Formats a message body for a trace line. */
  readonly describe?: (body: unknown) => string;
  /** Timers that repeat forever. An unbounded run does not wait for them. */
  readonly periodic?: (timer: string, process: string) => boolean;
  /**
   * Client requests that a core may take together if they arrive at the same moment (duty 11), as
   * in the real driver.
   */
  joins?(body: In): boolean;
};

/** Virtual time starts at 2025-01-01T00:00:00Z. */
const EPOCH_MS = 1_735_689_600_000;

export class World<In, Ans, Send = In, Reply = Ans>
  extends NodeTable<In, Ans, Send, Reply>
  implements AnyWorld
{
  readonly rng: Prng;
  readonly trace: Trace;
  readonly network: Network;
  /** The requested crash points. */
  readonly crashPoints = new CrashPoints();
  readonly agenda = new Agenda<AgendaItem<In, Ans>>();
  /** Every process there was, by instance number. */
  readonly processes = new Map<number, Process<In, Ans, Send, Reply>>();
  /** Broken invariants of the shipped code, and what `check` found. */
  readonly violations: Violation[] = [];
  /** The number of agenda items that have run. */
  eventCount = 0;
  /** The number of crash boundaries so far, which a crash grid iterates over. */
  boundaryCount = 0;
  /** Called at every possible crash point: before and after each effect and flush. */
  onBoundary: ((boundary: CrashBoundary) => void) | null = null;
  /** Called after each event. Returns the violated invariant, or throws BrokenInvariant. */
  check: (() => string | null) | null = null;
  beforeEvent: (() => void) | null = null;
  betweenEvents: (() => void) | null = null;
  afterEffect: ((node: NodeId, effect: string) => void) | null = null;
  /** Called before every event. It throws if the world must not go on, such as beyond its memory limit. */
  guard: (() => void) | null = null;
  /** These hooks are called when a process has started, and when one has ended. */
  readonly onStart: ((process: Process<In, Ans, Send, Reply>) => void)[] = [];
  readonly onEnd: ((process: Process<In, Ans, Send, Reply>) => void)[] = [];
  /** These hooks are called after each event, and must add none. */
  readonly afterEvent: (() => void)[] = [];
  /** These hooks are called when a request of another process reaches a node. */
  readonly onCall: ((frame: Frame) => void)[] = [];
  /** The wall clock at virtual time 0. */
  epochMs = EPOCH_MS;
  /** Whether a pause is a suspend unless its caller says otherwise. Some seeds set it. */
  arePausesSuspends = false;

  private readonly options: Required<Omit<WorldOptions<In, Ans, Send, Reply>, "link">>;
  /** Frames in flight, which can be inspected and moved by hand. */
  readonly courier: FrameTransport<In, Ans, Send, Reply>;
  readonly writes: WriteScheduler<In, Ans, Send, Reply>;
  readonly stepper: Stepper<In, Ans, Send, Reply>;
  private readonly dispatcher: Dispatcher<In, Ans, Send, Reply>;
  private readonly alivePerId = new Map<number, Process<In, Ans, Send, Reply>>();
  private lastProcessId = 0;

  constructor(options: WorldOptions<In, Ans, Send, Reply>) {
    super();
    this.options = {
      flushMs: [0, 0],
      lostAfterMs: 200,
      keep: "none",
      recording: false,
      describe: describeBody,
      periodic: () => false,
      joins: () => false,
      ...options,
    };
    this.rng = prng(options.seed);
    this.trace = new Trace(this.options.recording, this.agenda);
    this.network = new Network({ ...PERFECT_LINK, ...options.link });
    this.courier = new FrameTransport(this, this.options);
    this.writes = new WriteScheduler(this, this.options);
    this.stepper = new Stepper(this, this.options);
    this.dispatcher = new Dispatcher(this, this.options);
  }

  /** Adds an invariant check, which runs after those that were added before it. */
  addCheck(check: () => string | null): void {
    const before = this.check;
    this.check = before === null ? check : () => before() ?? check();
  }

  // Nodes and processes

  /** Starts those of a node's services that are not running. */
  startNode(id: NodeId): void {
    const { hasDirectory, services, running } = this.node(id);
    if (!hasDirectory)
      this.trace.say(`${id}: cannot start, because its directory is deleted`, "start-refused");
    else
      for (const [name, make] of services)
        if (!running.has(name)) this.startProcess(id, name, make());
  }

  /**
   * Starts a one-shot step or a service. A name that is already running is refused, which models
   * the step's lock.
   */
  startProcess(
    id: NodeId,
    name: string,
    core: Core<In, Ans, Send, Reply>,
    lineKind: LineKind = "start",
  ): Process<In, Ans, Send, Reply> {
    const node = this.node(id);
    const holder = node.running.get(name);
    if (holder !== undefined)
      throw new EngineError("MERGE_STEP_BUSY", `${name} on ${id} is running as process ${holder}`);
    this.countSleep(id); // the new process has slept through none of it
    const counts = { lastRequestId: 0, stepCount: 0, end: null };
    const collections = {
      timers: new Map(),
      writes: [],
      flushing: new Set<WriteQueue>(),
      requests: new Map(),
      links: new Set<NodeId>(),
    };
    const process: Process<In, Ans, Send, Reply> = {
      id: ++this.lastProcessId,
      node: id,
      name,
      core,
      startedMs: this.nowMs,
      ...collections,
      ...counts,
    };
    this.processes.set(process.id, process);
    this.alivePerId.set(process.id, process);
    node.running.set(name, process.id);
    this.trace.say(`${labelOf(process)}: starts`, lineKind);
    const cause = this.trace.recording ? this.trace.causes.last : NO_CAUSE;
    if (cause !== NO_CAUSE) this.trace.watcher?.defer();
    this.agenda.push(0, { kind: "event", process: process.id, event: { kind: "start" }, cause });
    for (const listener of this.onStart) listener(process);
    return process;
  }

  /** Gives a process an event from outside the cluster. `why` shows it as `what`. */
  inject(process: Process<In, Ans, Send, Reply>, event: EventBody<In, Ans>, what: string): void {
    const { recording, causes } = this.trace;
    const cause = recording
      ? causes.add(`${labelOf(process)}: gets ${what}`, causes.current, "request")
      : NO_CAUSE;
    if (recording) this.trace.watcher?.defer();
    if (recording && event.kind === "request") this.trace.watcher?.carry(event.body);
    this.agenda.push(0, { kind: "event", process: process.id, event, cause });
  }

  alive(id: number): Process<In, Ans, Send, Reply> | null {
    return this.alivePerId.get(id) ?? null;
  }

  running(id: NodeId, name: string): Process<In, Ans, Send, Reply> | null {
    return this.alive(this.nodes.get(id)?.running.get(name) ?? 0);
  }

  /** A local client's request to a node; the answer appears in the call that is returned. */
  request(
    id: NodeId,
    body: In,
    service = DAEMON,
    from: NodeId = CLIENT,
    timeoutMs?: number,
    text = `a client's ${kindOf(body)}`,
  ): ClientCall<Reply> {
    const process = this.running(id, service);
    const call: ClientCall<Reply> = {
      node: this.node(id).id,
      service,
      state: process === null ? "lost" : "waiting",
      body: null,
    };
    if (process !== null)
      this.inject(
        process,
        registerRequest(process, { kind: "client", call }, from, body, timeoutMs),
        text,
      );
    return call;
  }

  /** Power cut: every process of the node ends, and what was not durable may be gone. */
  crashNode(id: NodeId, keep: KeptOnCrash = this.options.keep): void {
    for (const number of [...this.node(id).running.values()])
      this.endHard(this.alive(number), keep);
    this.node(id).crashCount++;
    this.trace.say(`${id}: crashed`, "end");
    this.trace.recordAnswers();
    if (this.node(id).paused) this.resumeNode(id);
  }

  /** Ends one process without warning. */
  kill(process: Process<In, Ans, Send, Reply>, keep: KeptOnCrash = this.options.keep): void {
    this.endHard(process, keep);
    this.trace.say(`${labelOf(process)}: killed`, "end");
    this.trace.recordAnswers();
  }

  killByName(id: NodeId, name: string, keep?: KeptOnCrash): void {
    const process = this.running(id, name);
    if (process === null)
      throw new EngineError(
        "NOT_FOUND",
        `${name} does not run on ${id}: there are ${this.runningOn(id).join(", ") || "none"}`,
      );
    this.kill(process, keep);
  }

  /** Freezes a node, as SIGSTOP does. Peers notice only silence. A suspend also stops the node's timers. */
  pauseNode(id: NodeId, isSuspend = this.arePausesSuspends): void {
    this.node(id).paused = true;
    if (isSuspend) this.node(id).suspendedAtMs ??= this.nowMs;
  }

  resumeNode(id: NodeId): void {
    const node = this.node(id);
    this.countSleep(id);
    node.suspendedAtMs = null;
    node.paused = false;
    node.resumedAtMs = this.nowMs;
    this.unparkAll();
  }

  sincePauseMs(id: NodeId): number {
    const { paused, resumedAtMs } = this.node(id);
    return paused ? 0 : this.nowMs - resumedAtMs;
  }

  /** An overdue timer is parked again as due now, so the sleep that it has had so far is counted first. */
  private unparkAll(): void {
    for (const id of this.nodes.keys()) this.countSleep(id);
    this.dispatcher.unparkAll();
  }

  /** Postpones a suspended node's timers by its sleep so far. A timer that is set now waits only for the rest. */
  private countSleep(id: NodeId): void {
    const node = this.node(id);
    if (node.suspendedAtMs === null) return;
    const sleptMs = this.nowMs - node.suspendedAtMs;
    for (const process of sleptMs > 0 ? this.live() : [])
      if (process.node === id) this.dispatcher.postponeTimersOf(process, sleptMs);
    node.sleptMs += sleptMs;
    node.suspendedAtMs = this.nowMs;
  }

  forgetConnections(nodes: readonly NodeId[]): void {
    // The router sets timers for its clients, also for those that sleep.
    for (const id of this.nodes.keys()) this.countSleep(id);
    this.courier.forgetConnections(nodes);
  }

  /** Freezes the node's process of this name, including later instances. Null unfreezes it. */
  setStuckProcess(id: NodeId, name: string | null): void {
    this.node(id).stuckProcess = name;
    this.unparkAll();
  }

  unpark(frame: Frame): boolean {
    return this.dispatcher.unpark(frame);
  }

  /** Requests one crash at this point. */
  crashAt(point: CrashPoint): void {
    this.crashPoints.add(point);
  }

  /** Crash points that were not reached yet. */
  get crashPointCount(): number {
    return this.crashPoints.count;
  }

  // Disks

  pauseDisk(id: NodeId): void {
    this.node(id).faults.paused = true;
  }

  resumeDisk(id: NodeId): void {
    this.node(id).faults.paused = false;
    for (const process of this.live()) if (process.node === id) this.writes.schedule(process);
  }

  // Time

  get nowMs(): number {
    return this.agenda.nowMs;
  }

  /** Runs the next event. Returns false if none is due before `endMs`. */
  step(endMs = Number.POSITIVE_INFINITY): boolean {
    const entry = this.dispatcher.due();
    if (entry === undefined || entry.atMs >= endMs) return false;
    this.guard?.();
    this.beforeEvent?.();
    const { causes } = this.trace;
    const outside = causes.current;
    this.trace.watcher?.cut();
    this.dispatcher.pop(entry);
    this.dispatcher.take(entry.what);
    this.trace.recordAnswers();
    for (const listener of this.afterEvent) listener();
    this.runCheck();
    causes.lastHandled = causes.current;
    this.trace.watcher?.cut();
    this.betweenEvents?.();
    causes.current = outside;
    return true;
  }

  /** The virtual time of the next event, or null. */
  nextMs(): number | null {
    return this.dispatcher.due()?.atMs ?? null;
  }

  nextFrame(): Frame | null {
    const item = this.dispatcher.due()?.what;
    return item?.kind === "frame" ? item.frame : null;
  }

  after(ms: number, line: string, work: () => void): void {
    const cause = this.trace.causes.current;
    this.agenda.push(ms, { kind: "task", process: null, line, work, cause });
  }

  get settled(): boolean {
    return this.agenda.workCount === 0;
  }

  get idle(): boolean {
    if (!this.settled) return false;
    for (const { name, timers } of this.live())
      for (const timer of timers.keys()) if (!this.options.periodic(timer, name)) return false;
    return true;
  }

  /** Lets virtual time pass with nothing happening in it. */
  advanceTo(atMs: number): void {
    invariant((this.nextMs() ?? atMs) >= atMs, "time passes over nothing that is due");
    this.agenda.moveTo(atMs);
  }

  /** Live processes, oldest first. */
  live(): Iterable<Process<In, Ans, Send, Reply>> {
    return this.alivePerId.values();
  }

  timers(): { owner: string; timer: string; atMs: number }[] {
    return [...this.live()].flatMap((process) =>
      [...process.timers].map(([timer, { atMs }]) => ({ owner: labelOf(process), timer, atMs })),
    );
  }

  private runCheck(): void {
    if (this.check === null) return;
    let wrong: string | null;
    try {
      wrong = this.check();
    } catch (error) {
      if (!(error instanceof BrokenInvariant || error instanceof EngineError)) throw error;
      wrong = error.message;
    }
    if (wrong !== null) this.violations.push({ invariant: wrong, at: this.eventCount });
  }

  // Crashes and halts

  /** Passes a possible crash point, and crashes if one was requested here. Returns whether the process has ended. */
  crashesHere(
    process: Process<In, Ans, Send, Reply>,
    kind: BoundaryKind,
    what: string,
    when: "before" | "after",
  ): boolean {
    if (when === "after") this.boundaryCount++;
    if (when === "after") this.afterEffect?.(process.node, `${kind}:${what}`);
    if (this.crashPoints.count === 0 && this.onBoundary === null) return process.end !== null;
    const here = { node: process.node, process: process.name, kind, what, when };
    this.onBoundary?.(here);
    const point = this.crashPoints.reach(here);
    if (point === null) return process.end !== null;
    this.trace.recordAsCause(`${labelOf(process)}: crash ${when} ${kind} ${what}`, "crash-point");
    // Right after a flush the next one has not started, so there is nothing to keep a part of.
    const keep =
      when === "after" && process.writes[0]?.flushes.some((flush) => flush.change === kind)
        ? "none"
        : point.keep;
    if (point.scope === "process") this.kill(process, keep);
    else
      for (const id of point.scope === "cluster" ? this.nodeIds() : [process.node])
        this.crashNode(id, keep);
    return true;
  }

  private endHard(process: Process<In, Ans, Send, Reply> | null, keep: KeptOnCrash): void {
    if (process === null) return;
    this.writes.abandon(process, keep);
    this.end(process, { kind: "crashed" });
  }

  halt(process: Process<In, Ans, Send, Reply>, code: ErrorCode, detail: string): void {
    this.trace.say(`${labelOf(process)}: halts, error[${code}]: ${detail}`, "halt");
    this.end(process, { kind: "halted", code, detail });
  }

  /**
   * Handles what a core threw. An EngineError halts its process; anything else is a bug and counts
   * as a violation.
   */
  fail(process: Process<In, Ans, Send, Reply>, error: unknown): void {
    if (error instanceof EngineError) {
      this.halt(process, error.code, error.message);
      return;
    }
    const detail =
      error instanceof BrokenInvariant
        ? error.message
        : `${process.core.name} threw: ${error instanceof Error ? error.stack : String(error)}`;
    this.violations.push({ invariant: detail, at: this.eventCount });
    this.trace.say(`${labelOf(process)}: halts, ${detail}`, "halt");
    this.end(process, { kind: "halted", code: "BROKEN_INVARIANT", detail });
  }

  end(process: Process<In, Ans, Send, Reply>, end: ProcessEnd<Reply>): void {
    if (process.end !== null) return;
    process.end = end;
    process.timers.clear();
    process.writes.length = 0;
    this.alivePerId.delete(process.id);
    this.node(process.node).running.delete(process.name);
    for (const caller of process.requests.values())
      if (caller.kind === "client") caller.call.state = "lost";
    process.requests.clear();
    this.courier.loseLinksTo(process, this.live());
    for (const listener of this.onEnd) listener(process);
  }
}
