/**
 * The real driver: performs one core's effects on a disk, a transport and this machine's clocks. It
 * fulfils the numbered duties of base/effects.ts, which `test/contract/driver.ts` checks for both
 * drivers. It makes no protocol decisions, and does nothing after the first failed write. Hot path:
 * events and effects are passed on without copying or serialising a body.
 */

import type { Clocks, Core, Db, Effect, EventBody } from "../base/effects.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { CLIENT, type NodeId } from "../base/ids.ts";
import { BrokenInvariant, unreachable } from "../base/invariant.ts";
import { LISTED_WAITS_MAX, type ListedWait } from "../base/waits.ts";
import { afterRest } from "../os/beat.ts";
import { monotonicMs } from "../os/clock.ts";
import { afterNextTick, atTickEnd } from "../os/tick.ts";
import type { OpenTransport, Transport } from "../wire/transport.ts";
import type { Disk, DiskWrite } from "./store/disk.ts";

/**
 * Maximum requests awaiting an answer. Further ones are refused with LOG_BUSY, which bounds memory
 * under any load.
 */
const REQUESTS_OPEN_MAX = 16_384;
/** Members have this many further places, since the waiting clients need their messages to get an answer. */
const MEMBER_REQUESTS_MAX = 16_384;
/**
 * The time, on top of the caller's own timeout, after which an unanswered request is rejected. A core
 * may drop a request that came too late, or whose write found no space.
 */
const REQUEST_MS = 90_000;
/** How many times per request timeout the driver looks for overdue requests. */
const EXPIRY_CHECKS = 9;
/** The longest wait that one system timer can hold. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Shorter steps do not count towards the time budget (`turnMs`), so they never force a yield to the event loop. */
const LONG_STEP_MS = 0.25;

/** A core's time budget per event-loop iteration. A large request's pieces arrive together, and each is slow. */
export const CORE_TICK_BUDGET_MS = 4;

const AT_ONCE = Promise.resolve();

/** How a driver's life ends: with a result, with an error, or because it was closed. */
export type DriverExit<Reply> =
  | { readonly kind: "done"; readonly body: Reply }
  | { readonly kind: "halt"; readonly code: ErrorCode; readonly detail: string }
  | { readonly kind: "closed" };

export type DriverOptions<Request, Answer, Send, Reply> = {
  readonly core: Core<Request, Answer, Send, Reply>;
  readonly disk: Pick<Disk, "snapshot" | "write">;
  readonly connect: OpenTransport<Answer, Send>;
  readonly mark?: (name: string, text: string | undefined) => void;
  /** Whether a request may be batched with the others of the same event-loop iteration (driver duty 11). */
  readonly joins?: (body: Request) => boolean;
  /** The error for an accepted request that gets no answer, instead of TIMEOUT or NOT_READY. */
  readonly unanswered?: (body: Request, cause: EngineError) => EngineError;
  /** Longest wait for an answer, on top of the caller's timeout. Default: 90 s. */
  readonly requestMs?: number;
  /** The time budget for long steps in one event-loop iteration. Further events wait for the next. */
  readonly turnMs?: number;
  /** The core's timer that may be late while the node rests, as it is in a paused process. */
  readonly upkeepTimer?: string;
};

export type Driver<Request, Reply> = {
  /** Delivers the `start` event to the core. */
  start(): void;
  /**
   * Resolves with the core's answer. Rejects with LOG_BUSY at the request limit, TIMEOUT if no
   * answer comes, and NOT_READY or the halt's code once the driver has ended.
   */
  request(from: NodeId, body: Request, timeoutMs?: number): Promise<Reply>;
  /** What the core's open requests wait for. */
  waits(): ListedWait[];
  /** Halts the driver as if its core had asked to. */
  halt(code: ErrorCode, detail: string): void;
  /** Stops at once; resolves when the writes in flight have ended. Requests still open are rejected. */
  close(): Promise<void>;
  readonly ended: Promise<DriverExit<Reply>>;
};

/** A queued event. The remaining fields are filled in when it is delivered. */
type QueuedEvent<Request, Answer> = EventBody<Request, Answer> &
  Pick<Clocks, "timeMs"> & { monotonicMs: number; more?: boolean };
type Waiter<Request, Reply> = {
  readonly body: Request;
  readonly sinceMs: number;
  readonly untilMs: number;
  resolve(body: Reply): void;
  reject(error: EngineError): void;
};
type Armed = { readonly token: number; readonly cancel: () => void };
/** One write of a core's step, and the effects that wait for it. All writes of a step share the `step` object. */
type Segment<Send, Reply> = {
  readonly step: { refused: boolean };
  readonly after: DeferredEffect<Send, Reply>[];
  readonly accepts: boolean;
  ended: Promise<void>;
};
/** An effect that waits for a write. `order` lets a later arm or disarm of the same timer supersede it. */
type DeferredEffect<Send, Reply> = { readonly effect: Effect<Send, Reply>; readonly order: number };

/** Creates a driver whose core has not yet received `start`. */
export function openDriver<Request, Answer, Send, Reply>(
  options: DriverOptions<Request, Answer, Send, Reply>,
): Driver<Request, Reply> {
  return new RealDriver(options);
}

class RealDriver<Request, Answer, Send, Reply> implements Driver<Request, Reply> {
  readonly ended: Promise<DriverExit<Reply>>;
  private readonly core: Core<Request, Answer, Send, Reply>;
  private readonly disk: Pick<Disk, "snapshot" | "write">;
  private readonly transport: Transport<Send>;
  private readonly mark: (name: string, text: string | undefined) => void;
  private readonly joins: (body: Request) => boolean;
  private readonly unanswered: (body: Request, cause: EngineError) => EngineError;
  private readonly requestMs: number;
  private readonly turnMs: number | null;
  private readonly upkeepTimer: string | undefined;
  /** The time spent on long steps in this event-loop iteration. */
  private busyMs = 0;
  private readonly end: (ending: DriverExit<Reply>) => void;
  /** Queued events. Timer events carry a token, since the timer may be disarmed before delivery. */
  private queue: { event: QueuedEvent<Request, Answer>; token?: number }[] = [];
  private stepping = false;
  /** A callback is scheduled for the end of this turn of the event loop. */
  private gathering = false;
  /** The number of batchable requests in this event-loop iteration. `wasAlone`: the last batch had only one. */
  private joinCount = 0;
  private wasAlone = false;
  private ending: DriverExit<Reply> | null = null;
  private readonly waiters = new Map<number, Waiter<Request, Reply>>();
  /** The timer that expires overdue requests. It runs while any request is waiting. */
  private expiryTimer: NodeJS.Timeout | undefined;
  private lastRequestId = 0;
  private readonly timers = new Map<string, Armed>();
  /** The sequence number of each timer's latest `arm`. A deferred `arm` with another number is dropped. */
  private readonly timerOrders = new Map<string, number>();
  private lastOrder = 0;
  /** Resolves when all writes requested so far have finished, except those to the Paxos journal (`accepts`). */
  private writes: Promise<void> = Promise.resolve();
  /** Resolves when all writes to the Paxos journal (`accepts`) requested so far have finished. */
  private accepts: Promise<void> = Promise.resolve();
  private inFlightCount = 0;
  private inFlightAccepts = 0;
  /** Writes not yet handed to the disk. */
  private unhandedCount = 0;
  private unhandedAccepts = 0;
  /** If all writes in flight are plain commits to one database, that database; otherwise null. */
  private lane: Db | null = null;

  constructor(options: DriverOptions<Request, Answer, Send, Reply>) {
    const { promise, resolve } = Promise.withResolvers<DriverExit<Reply>>();
    this.ended = promise;
    this.end = resolve;
    this.core = options.core;
    this.disk = options.disk;
    this.mark = options.mark ?? (() => {});
    this.joins = options.joins ?? (() => false);
    this.unanswered = options.unanswered ?? ((_, cause) => cause);
    this.requestMs = options.requestMs ?? REQUEST_MS;
    this.turnMs = options.turnMs ?? null;
    this.upkeepTimer = options.upkeepTimer;
    this.transport = options.connect({
      message: (from, requestId, body) =>
        this.push({ kind: "message", timeMs: Date.now(), monotonicMs: 0, from, requestId, body }),
      lost: (peer) => this.push({ kind: "lost", timeMs: Date.now(), monotonicMs: 0, peer }),
    });
  }

  start(): void {
    this.push({ kind: "start", timeMs: Date.now(), monotonicMs: 0 });
  }

  request(from: NodeId, body: Request, timeoutMs?: number): Promise<Reply> {
    if (this.ending !== null) return Promise.reject(endingError(this.ending));
    const countMax = REQUESTS_OPEN_MAX + (from === CLIENT ? 0 : MEMBER_REQUESTS_MAX);
    if (this.waiters.size >= countMax)
      return Promise.reject(
        new EngineError("LOG_BUSY", `${this.waiters.size} requests are open, at most ${countMax}`),
      );
    const { promise, resolve, reject } = Promise.withResolvers<Reply>();
    const id = ++this.lastRequestId;
    const sinceMs = monotonicMs();
    this.waiters.set(id, {
      body,
      sinceMs,
      untilMs: sinceMs + this.requestMs + (timeoutMs ?? 0),
      resolve,
      reject,
    });
    this.expiryTimer ??= setInterval(() => this.expire(), this.requestMs / EXPIRY_CHECKS).unref();
    const event: QueuedEvent<Request, Answer> = {
      kind: "request",
      timeMs: Date.now(),
      monotonicMs: 0,
      id,
      from,
      body,
      timeoutMs,
      more: false,
    };
    if (this.joins(body)) this.join(event);
    else this.push(event);
    return promise;
  }

  waits(): ListedWait[] {
    const nowMs = monotonicMs();
    const open = Iterator.from(this.core.waits?.(nowMs) ?? []).take(LISTED_WAITS_MAX + 1);
    return Array.from(open, ({ id, request, wait }) => {
      const waiter = this.waiters.get(id ?? 0);
      // A core forgets the body of a request that it has evaluated.
      const { kind = request, key } = (waiter?.body ?? {}) as { kind?: string; key?: unknown };
      return {
        request: kind,
        key: key instanceof Uint8Array ? key : undefined,
        waitedMs: waiter === undefined ? null : nowMs - waiter.sinceMs,
        wait,
      };
    });
  }

  halt(code: ErrorCode, detail: string): void {
    this.finish({ kind: "halt", code, detail });
  }

  async close(): Promise<void> {
    this.finish({ kind: "closed" });
    await Promise.all([this.writes, this.accepts]);
  }

  /** Rejects requests whose deadline has passed, which frees their slots. */
  private expire(): void {
    const nowMs = monotonicMs();
    for (const [id, { body, untilMs, reject }] of this.waiters) {
      if (untilMs > nowMs) continue;
      this.waiters.delete(id);
      reject(
        this.unanswered(body, new EngineError("TIMEOUT", "no answer came; the outcome is unknown")),
      );
    }
    if (this.waiters.size > 0) return;
    clearInterval(this.expiryTimer);
    this.expiryTimer = undefined;
  }

  /** Batches a request with the others of this event-loop iteration. A lone client is served without that delay. */
  private join(event: QueuedEvent<Request, Answer>): void {
    if (this.joinCount++ === 0 && this.wasAlone && this.waiters.size === 1) this.push(event);
    else this.queue.push({ event });
    this.gather();
  }

  private gather(): void {
    if (!this.gathering) atTickEnd(this.gathered);
    this.gathering = true;
  }

  private readonly gathered = (): void => {
    this.gathering = false;
    if (this.joinCount > 0) this.wasAlone = this.joinCount === 1;
    this.joinCount = 0;
    this.goOn();
  };

  private readonly goOn = (): void => {
    if (!this.stepping && this.queue.length > 0 && this.ending === null) this.pump();
  };

  private push(event: QueuedEvent<Request, Answer>, token?: number): void {
    if (this.ending !== null) return;
    this.queue.push(token === undefined ? { event } : { event, token });
    if (!this.stepping) this.pump();
  }

  /**
   * Delivers the queued events to the core, one at a time (driver duty 1). They share one snapshot,
   * since no write can complete meanwhile (duty 5).
   */
  private pump(): void {
    if (this.isSpent) return;
    this.stepping = true;
    try {
      using snap = this.disk.snapshot();
      while (this.queue.length > 0 && this.ending === null) {
        const round = this.queue;
        this.queue = [];
        let at = 0;
        for (const { event, token } of round) {
          const next = round[++at]?.event;
          if (this.ending !== null) return;
          if (token !== undefined && !this.fired(event, token)) continue;
          if (event.kind === "request" && next?.kind === "request")
            event.more = this.joins(event.body) && this.joins(next.body); // lets the core batch this request with the next
          event.monotonicMs = monotonicMs(); // the time of delivery, not of arrival: a lease may have expired in between
          this.take(this.core.step(event, snap));
          if (this.turnMs === null) continue;
          this.spend(monotonicMs() - event.monotonicMs);
          if (!this.isSpent || event.more === true) continue;
          this.queue = round.slice(at).concat(this.queue);
          return;
        }
      }
    } catch (error) {
      this.fail(error);
    } finally {
      this.stepping = false;
    }
  }

  private get isSpent(): boolean {
    return this.turnMs !== null && this.busyMs >= this.turnMs;
  }

  private spend(stepMs: number): void {
    if (stepMs < LONG_STEP_MS) return;
    if (this.busyMs === 0) afterNextTick(this.rested);
    this.busyMs += stepMs;
  }

  private readonly rested = (): void => {
    this.busyMs = 0;
    this.goOn();
  };

  /** Consumes an expired timer. Returns false if it was disarmed or replaced while its event was queued (duty 6). */
  private fired(event: QueuedEvent<Request, Answer>, token: number): boolean {
    if (event.kind !== "timer" || this.timers.get(event.timer)?.token !== token) return false;
    this.timers.delete(event.timer);
    // The entry is deleted to bound memory, since many timer names are used only once.
    if (this.timerOrders.get(event.timer) === token) this.timerOrders.delete(event.timer);
    return true;
  }

  /** Performs a step's effects. Those listed after a write wait until it is durable (driver duties 2 and 3). */
  private take(effects: readonly Effect<Send, Reply>[]): void {
    const step = { refused: false };
    let segment: Segment<Send, Reply> | null = null;
    for (const effect of effects) {
      if (this.ending !== null) return;
      if (effect.kind === "write") {
        const before: Segment<Send, Reply> | null = segment;
        segment = { step, after: [], accepts: effect.db === "accepts", ended: AT_ONCE };
        if (segment.accepts) this.accept(effect, segment, before);
        else this.write(effect, segment, before);
      } else if (effect.kind === "mark") this.mark(effect.name, effect.text);
      else if (effect.kind === "disarm") this.disarm(effect.timer);
      else if (segment === null) this.perform(effect, this.orderOf(effect));
      else segment.after.push({ effect, order: this.orderOf(effect) });
    }
  }

  private orderOf(effect: Effect<Send, Reply>): number {
    if (effect.kind !== "arm") return 0;
    this.timerOrders.set(effect.timer, ++this.lastOrder);
    return this.lastOrder;
  }

  private perform(effect: Effect<Send, Reply>, order: number): void {
    switch (effect.kind) {
      case "send":
        this.transport.send(effect.to, effect.requestId, effect.body);
        return;
      case "answer":
        this.answer(effect.id, effect.body);
        return;
      case "arm":
        this.arm(effect.timer, effect.afterMs + Math.random() * (effect.jitterMs ?? 0), order);
        return;
      case "done":
        this.finish({ kind: "done", body: effect.body });
        return;
      case "halt":
        this.halt(effect.code, effect.detail);
        return;
      case "write":
      case "mark":
      case "disarm":
        throw new BrokenInvariant(`broken invariant: ${effect.kind} is never late`);
      default:
        unreachable(effect);
    }
  }

  /**
   * Starts a write once the earlier ones are done (driver duty 3). Commits to the same database without
   * file changes need not wait: the disk keeps their order, and one fsync serves them all.
   */
  private write(
    effect: Extract<Effect<Send, Reply>, { kind: "write" }>,
    segment: Segment<Send, Reply>,
    before: Segment<Send, Reply> | null,
  ): void {
    const { ticket, db, batch, copied = [], local = [], files = [] } = effect;
    const isPlain = files.length === 0;
    const isBehind = before?.accepts === true;
    if (isBehind) this.writes = this.writes.then(() => before.ended);
    const hand = (): Promise<void> => {
      this.lane = isPlain ? db : null;
      return this.ending === null
        ? this.disk.write({ db, batch, copied, local, files })
        : Promise.resolve();
    };
    const joins =
      !isBehind &&
      this.unhandedCount === 0 &&
      (this.inFlightCount === 0 || (isPlain && this.lane === db));
    if (!joins) this.unhandedCount++;
    this.inFlightCount++;
    const done = joins
      ? hand()
      : this.writes.then(() => {
          this.unhandedCount--;
          return hand();
        });
    done.catch(() => {}); // handled below, once the earlier writes have finished
    this.writes = this.writes
      .then(() => done)
      .finally(() => this.inFlightCount--)
      .then(
        () => this.stored(ticket, segment),
        (error: unknown) => this.unstored(ticket, segment, error),
      );
    segment.ended = this.writes;
  }

  /** Starts a write to the Paxos journal. It waits for other databases only if its own step wrote to them first. */
  private accept(
    { ticket, db, batch }: Extract<Effect<Send, Reply>, { kind: "write" }>,
    segment: Segment<Send, Reply>,
    before: Segment<Send, Reply> | null,
  ): void {
    const behind = before === null || before.accepts ? null : before.ended;
    const done =
      behind === null && this.unhandedAccepts === 0
        ? this.disk.write({ db, batch })
        : this.handLater({ db, batch }, behind);
    const isFirst = this.inFlightAccepts++ === 0;
    if (!isFirst) done.catch(() => {}); // handled once the earlier writes have finished
    this.accepts = (isFirst ? done : this.accepts.then(() => done)).then(
      () => {
        this.inFlightAccepts--;
        this.stored(ticket, segment);
      },
      (error: unknown) => {
        this.inFlightAccepts--;
        this.unstored(ticket, segment, error);
      },
    );
    segment.ended = this.accepts;
  }

  private async handLater(write: DiskWrite, behind: Promise<void> | null): Promise<void> {
    this.unhandedAccepts++;
    await this.accepts;
    await behind;
    this.unhandedAccepts--;
    if (this.ending === null) await this.disk.write(write);
  }

  private stored(ticket: number, segment: Segment<Send, Reply>): void {
    if (this.ending !== null) return;
    // The effects listed after the write run first. Callers that get an answer continue within this
    // turn of the event loop; the core receives `stored` afterwards, once its answers have been
    // sent.
    this.stepping = true; // a lost connection reported by a send waits until all effects are performed
    if (!segment.step.refused)
      for (const { effect, order } of segment.after)
        if (this.ending === null) this.perform(effect, order);
    this.stepping = false;
    const event: QueuedEvent<Request, Answer> = {
      kind: "stored",
      timeMs: Date.now(),
      monotonicMs: 0,
      ticket,
    };
    this.queue.push({ event });
    if (segment.after.length === 0) this.goOn();
    else if (!segment.accepts) this.gather();
    // A microtask suffices for a vote to be sent. Another loop iteration would cost as much as the
    // step.
    else void AT_ONCE.then(this.goOn);
  }

  /** Handles a failed write. A full disk drops the effects that waited for it; any other error halts (duty 4). */
  private unstored(ticket: number, segment: Segment<Send, Reply>, error: unknown): void {
    if (error instanceof EngineError && error.code === "STORE_FULL") {
      segment.step.refused = true;
      this.push({ kind: "full", timeMs: Date.now(), monotonicMs: 0, ticket });
    } else if (error instanceof EngineError && error.code === "STORE_CORRUPT") this.fail(error);
    else
      this.fail(
        new EngineError("STORE_SYNC_FAILED", describeFailure(error).detail, { cause: error }),
      );
  }

  private arm(timer: string, afterMs: number, order: number): void {
    if (this.timerOrders.get(timer) !== order) return; // a later arm or disarm was listed while this one waited for its write
    this.clear(timer);
    const push = (): void =>
      this.push({ kind: "timer", timeMs: Date.now(), monotonicMs: 0, timer }, order);
    const fire = timer === this.upkeepTimer ? () => afterRest(push) : push;
    this.timers.set(timer, {
      token: order,
      cancel: afterMs === 0 ? soon(fire) : later(fire, Math.min(afterMs, TIMER_MS_MAX)),
    });
  }

  private disarm(timer: string): void {
    this.timerOrders.delete(timer);
    this.clear(timer);
  }

  private clear(timer: string): void {
    const armed = this.timers.get(timer);
    if (armed === undefined) return;
    armed.cancel();
    this.timers.delete(timer);
  }

  /** Resolves a pending request. A repeated answer, or one to an expired request, is dropped (driver duty 8). */
  private answer(id: number, body: Reply): void {
    const waiter = this.waiters.get(id);
    this.waiters.delete(id);
    waiter?.resolve(body);
  }

  private fail(error: unknown): void {
    const { code, detail } = describeFailure(error);
    this.halt(code, detail);
  }

  private finish(ending: DriverExit<Reply>): void {
    if (this.ending !== null) return;
    this.ending = ending;
    this.queue = [];
    for (const { cancel } of this.timers.values()) cancel();
    this.timers.clear();
    this.transport.close();
    for (const waiter of this.waiters.values())
      waiter.reject(this.unanswered(waiter.body, endingError(ending)));
    this.waiters.clear();
    clearInterval(this.expiryTimer);
    this.end(ending);
  }
}

/**
 * Schedules the next piece of a long task: after pending events, but without the
 * one-millisecond minimum of a timeout.
 */
function soon(fire: () => void): () => void {
  let isWanted = true;
  atTickEnd(() => isWanted && fire());
  return () => {
    isWanted = false;
  };
}

function later(fire: () => void, afterMs: number): () => void {
  const handle = setTimeout(fire, afterMs);
  return () => clearTimeout(handle);
}

function endingError(ending: DriverExit<unknown>): EngineError {
  if (ending.kind === "halt")
    return new EngineError("NOT_READY", `this node has halted: ${ending.code}: ${ending.detail}`);
  return new EngineError("NOT_READY", "this node is stopping");
}

/**
 * The code and detail of anything thrown. An EngineError keeps its code; everything else is FAILED.
 */
export function describeFailure(error: unknown): { code: ErrorCode; detail: string } {
  if (error instanceof EngineError) return { code: error.code, detail: error.message };
  return {
    code: "FAILED",
    detail: error instanceof Error ? (error.stack ?? error.message) : String(error),
  };
}
