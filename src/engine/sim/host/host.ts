/**
 * The simulated `Host` of one service. It is a core that wraps another one: the node's replica, or
 * the host of a second service. Each call of the service becomes an effect of the current step, and
 * every event that is not the service's goes to the inner core.
 */
import type { Core, Db, Effect, Event, Snapshot, WriteBatch } from "../../base/effects.ts";
import type { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBelow, nextU32, type Prng } from "../../base/prng.ts";
import { OpenCalls } from "../../host/calls.ts";
import { type DataDisk, Disks, nodeDirDisk } from "../../host/disks.ts";
import { CALL_TIMEOUT_MS, type Host } from "../../host/host.ts";
import { type MarkText, markLine } from "../../host/mark.ts";
import type { CursorStore } from "../../host/saved-cursor.ts";
import { Future } from "../../host/task.ts";
import { PendingRequests } from "../../host/unanswered.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import type { SimFiles } from "./files.ts";

/** Each service numbers its requests and writes in a range of its own, far above the inner core's. */
const FIRST_IDS = { volume: 2 ** 30, table: 2 ** 31, repair: 2 ** 32, join: 2 ** 35 };
const ID_COUNT = 2 ** 30;
const SYNCS = ["fsync", "syncfs"];
const PAUSED_POLL_MS = 50;
/** The longest time that Paxos lets a request wait. As on a real node, Paxos sets the actual timeout. */
const ASK_MS = 30_000;

export type SimHostOptions<Body> = {
  readonly self: NodeId;
  readonly inner: Core<Body, Answer, Body, Answer>;
  readonly files: SimFiles;
  readonly rng: Prng;
  members(): readonly NodeId[];
  /** The node's monotonic clock. Its disk and its clients read it between steps too. */
  monotonicMs(): number;
  isDiskPaused(): boolean;
  /** The time that a slow disk adds to each sync. */
  flushMs?(): number;
};
export type HostRequestEvent<Body> = Extract<Event<Body, Answer>, { kind: "request" }>;

/** The simulated host of one service. `Extra` are request types that exist only in the simulation. */
export abstract class SimHost<Extra = never>
  implements Host, Core<WireRequest | Extra, Answer, WireRequest | Extra, Answer>
{
  readonly name: string = "daemon";
  readonly self: NodeId;
  readonly files: SimFiles;
  /** The disk that holds `files`. Only a whole simulated node has other disks. */
  readonly ownDisk: DataDisk;
  readonly disks: Disks;
  isStarted = false;
  private readonly service: keyof typeof FIRST_IDS;
  private readonly timerPrefix: string;
  private readonly options: SimHostOptions<WireRequest | Extra>;
  /** The scheduled callbacks, by timer name. */
  private readonly planned = new Map<string, () => void>();
  private readonly calls: OpenCalls<Answer>;
  private readonly links = new Map<NodeId, PendingRequests>();
  private readonly tickets = new Map<number, Future<boolean>>();
  private timerCount = 0;
  private lastTicket: number;
  private turn: {
    readonly event: Event<WireRequest | Extra, Answer>;
    readonly snap: Snapshot;
    readonly own: Effect<WireRequest | Extra, Answer>[];
    /** The inner core's effects, and writes. The service's other effects do not wait for these. */
    readonly later: Effect<WireRequest | Extra, Answer>[];
  } | null = null;

  constructor(service: keyof typeof FIRST_IDS, options: SimHostOptions<WireRequest | Extra>) {
    this.service = service;
    this.timerPrefix = `${service}.`;
    this.options = options;
    this.self = options.self;
    this.files = options.files;
    this.ownDisk = nodeDirDisk(options.files, (error) => this.halt(error));
    this.disks = new Disks([this.ownDisk]);
    this.lastTicket = FIRST_IDS[service];
    this.calls = new OpenCalls<Answer>(FIRST_IDS[service], (_, reason) =>
      refused("UNAVAILABLE", reason),
    );
  }

  /** The core that this host wraps. */
  get memory(): object {
    return this.options.inner;
  }

  /** Starts the service, in the first step. */
  protected abstract start(): void;
  /** Handles a request, or returns false if it is for the inner core. */
  protected abstract serve(request: HostRequestEvent<WireRequest | Extra>): boolean;
  /** The link to a peer is down. Calls to it have failed already. */
  protected lost(_peer: NodeId): void {}

  step(
    event: Event<WireRequest | Extra, Answer>,
    snap: Snapshot,
  ): Effect<WireRequest | Extra, Answer>[] {
    const turn = { event, snap, own: [], later: [] };
    this.turn = turn;
    if (!this.isStarted) {
      this.isStarted = true;
      this.files.process = {
        later: (name, range, work) => this.afterDisk(name, range, work),
        halt: (error) => this.halt(error),
      };
      this.start();
    }
    if (!this.take(event)) this.stepInner(event);
    this.turn = null;
    return turn.own.length === 0 ? turn.later : turn.own.concat(turn.later);
  }

  /** Whether nothing waits for Paxos, a peer, the disk, or a timer whose name is not `periodic`. */
  isIdleBut(periodic: RegExp): boolean {
    const { calls, tickets, planned } = this;
    return calls.count + tickets.size === 0 && planned.keys().every((name) => periodic.test(name));
  }

  /** Returns the name of a timer event that runs this work, for the world to inject. */
  plan(name: string, work: () => void): string {
    const timer = `${this.timerPrefix}${name}.${++this.timerCount}`;
    this.planned.set(timer, work);
    return timer;
  }

  members(): readonly NodeId[] {
    return this.options.members();
  }

  monotonicMs(): number {
    return this.options.monotonicMs();
  }

  timeMs(): number {
    return this.now.event.timeMs;
  }

  random(): number {
    const { rng } = this.options;
    return nextBelow(rng, 2 ** 16) * 2 ** 32 + nextU32(rng) + 1;
  }

  timer(ms: number, name: string, work: () => void): () => void {
    const timer = this.plan(name, work);
    this.emit({ kind: "arm", timer, afterMs: Math.ceil(ms) });
    return () => {
      if (this.planned.delete(timer)) this.emit({ kind: "disarm", timer });
    };
  }

  ask(body: WireRequest, timeoutMs = ASK_MS): Future<Answer> {
    const code = body.kind === "table.command" ? "PAXOS_OUTCOME_UNKNOWN" : "TIMEOUT";
    const late = refused(code, `Paxos did not answer within ${timeoutMs} ms`);
    return this.request(CLIENT, body, new PendingRequests(timeoutMs), late, (id) =>
      this.timer(0, "ask", () => {
        const { timeMs, monotonicMs } = this.now.event;
        const request = { id, from: CLIENT, body, timeoutMs };
        this.stepInner({ kind: "request", ...request, timeMs, monotonicMs });
      }),
    );
  }

  call(to: NodeId, body: WireRequest): Future<Answer> {
    const link = this.links.getOrInsertComputed(to, () => new PendingRequests(CALL_TIMEOUT_MS));
    return this.request(
      to,
      body,
      link,
      refused("UNAVAILABLE", `${to} did not answer`),
      (requestId) => this.emit({ kind: "send", to, requestId, body }),
    );
  }

  mark(name: string, text: MarkText = name): void {
    this.emit({ kind: "mark", name, text: markLine(text) });
  }

  halt({ code, message }: EngineError): void {
    this.planned.clear();
    this.emit({ kind: "halt", code, detail: message });
  }

  protected get isInStep(): boolean {
    return this.turn !== null;
  }

  /** The databases as of this step. */
  protected get snap(): Snapshot {
    return this.now.snap;
  }

  protected emit(effect: Effect<WireRequest | Extra, Answer>): void {
    this.now.own.push(effect);
  }

  /** The service's saved cursors and state. `snapOf` returns the databases, even between two steps. */
  protected notesIn(snapOf: () => Snapshot): CursorStore {
    return {
      get: (key) => snapOf().get("local", key),
      commit: (batch) => this.commit("local", batch),
    };
  }

  /** Commits a batch to a database. Gives false if the disk is full. */
  protected commit(db: Db, batch: WriteBatch): Future<boolean> {
    const stored = new Future<boolean>();
    this.tickets.set(++this.lastTicket, stored);
    this.now.later.push({ kind: "write", ticket: this.lastTicket, db, batch });
    return stored;
  }

  private get now(): NonNullable<SimHost<Extra>["turn"]> {
    invariant(this.turn !== null, "a service runs only within a step");
    return this.turn;
  }

  private owns(id: number): boolean {
    return id > FIRST_IDS[this.service] && id < FIRST_IDS[this.service] + ID_COUNT;
  }

  /** Handles an event, or returns false if it is for the inner core. */
  private take(event: Event<WireRequest | Extra, Answer>): boolean {
    switch (event.kind) {
      case "timer": {
        if (!event.timer.startsWith(this.timerPrefix)) return false;
        const work = this.planned.get(event.timer);
        this.planned.delete(event.timer);
        work?.();
        return true;
      }
      case "request":
        return this.serve(event);
      case "message":
        this.calls.end(event.requestId, event.body);
        return this.owns(event.requestId);
      case "stored":
      case "full": {
        const stored = this.tickets.get(event.ticket);
        this.tickets.delete(event.ticket);
        stored?.resolve(event.kind === "stored");
        return this.owns(event.ticket);
      }
      case "lost":
        this.calls.abandon(event.peer, `the link to ${event.peer} is lost`);
        this.lost(event.peer);
        return false;
      case "start":
        return false;
    }
  }

  private request(
    to: NodeId,
    { kind }: WireRequest,
    link: PendingRequests,
    late: Answer,
    send: (id: number) => void,
  ): Future<Answer> {
    const answer = new Future<Answer>();
    const id = this.calls.add(to, (body) => {
      cancel();
      if (body === late) link.forget(id);
      else link.answer(id, this.monotonicMs());
      answer.resolve(body);
    });
    const leftMs = (): number => Math.round(link.leftMs(id, this.monotonicMs()));
    const expire = (): void => {
      if (leftMs() === 0) this.calls.end(id, late);
      else cancel = this.timer(leftMs(), "timeout", expire);
    };
    answer.awaits = {
      wait: () =>
        to === CLIENT
          ? { reason: "replica", from: [], leftMs: leftMs(), call: id }
          : { reason: "call", subject: kind, from: [to], leftMs: leftMs() },
    };
    link.add(id, this.monotonicMs());
    let cancel = this.timer(leftMs(), "timeout", expire);
    send(id);
    return answer;
  }

  /** Steps the inner core. Its answers to the service become timers, which wait for the same writes. */
  private stepInner(event: Event<WireRequest | Extra, Answer>): void {
    const { snap, later } = this.now;
    for (const effect of this.options.inner.step(event, snap)) {
      if (effect.kind === "answer" && this.owns(effect.id)) {
        const timer = this.plan("answer", () => this.calls.end(effect.id, effect.body));
        later.push({ kind: "arm", timer, afterMs: 0 });
      } else later.push(effect);
    }
  }

  private afterDisk(name: string, [min, max]: readonly [number, number], work: () => void): void {
    const slowMs = SYNCS.includes(name) ? (this.options.flushMs?.() ?? 0) : 0;
    this.timer(slowMs + min + nextBelow(this.options.rng, max - min + 1), name, () => {
      if (!this.options.isDiskPaused()) work();
      else this.timer(PAUSED_POLL_MS, name, () => this.afterDisk(name, [min, max], work));
    });
  }
}
