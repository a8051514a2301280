/**
 * Traces a live replica as its core steps: one line per message, phase change, commit, timer and
 * mark. It costs nothing without subscribers. Each subscriber has a bounded queue and is told how
 * many lines it missed. The core never waits for subscribers and is unaware of them.
 */

import type { TraceFilter, Tracer } from "../../admin/trace.ts";
import type { MemberCore, MemberRequest } from "../../assembly/member.ts";
import type { Effect, Event } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { CopiedRowCursor } from "../../store/batch.ts";
import type { SyncState } from "../../sync/state.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";

type Line = Readonly<Record<string, unknown>> & { readonly what: string };

const FOLLOWERS_MAX = 16;
/** Maximum lines queued for one subscriber. */
const QUEUE_MAX = 4_096;
const KEEPALIVE_MS = 5_000;
/** Maximum requests whose sender is remembered for the answer. */
const ASKED_MAX = 4_096;
/** How many bytes of a field are shown. Enough for transfer IDs and disk IDs. */
const SHOWN_BYTES = 8;
/** Fields that are the same in all of a node's messages, or of no interest. */
const HIDDEN = ["kind", "cluster", "birth"];
/** The index of store sync in the combined core. It prefixes sync's timer names, and is its tickets' parity. */
const SYNC_PART = 1;

type Follower = {
  readonly filter: TraceFilter;
  readonly lines: Line[];
  missed: number;
  wake(): void;
};

export class ReplicaTrace implements Tracer {
  private readonly followers = new Set<Follower>();
  /** The sender of each request, by id, since an answer does not name it. */
  private readonly requesters = new Map<number, string>();
  private isClosed = false;

  /** Wraps the core so that every step is traced. */
  watch(core: MemberCore): MemberCore {
    return {
      ...core,
      step: (event, snap) =>
        this.followers.size === 0
          ? core.step(event, snap)
          : this.seen(core, event, () => core.step(event, snap)),
    };
  }

  async *follow(filter: TraceFilter, signal: AbortSignal): AsyncGenerator<object> {
    if (this.followers.size >= FOLLOWERS_MAX)
      throw new EngineError(
        "LOG_BUSY",
        `too many traces are running on this node (limit ${FOLLOWERS_MAX})`,
      );
    const own: Follower = { filter, lines: [], missed: 0, wake: () => {} };
    this.followers.add(own);
    try {
      yield { what: "alive" };
      while (!signal.aborted && !this.isClosed) {
        if (own.lines.length === 0) await pause(own, signal);
        // This heartbeat is sent more often than any connection timeout.
        if (own.lines.length === 0) yield { what: "alive" };
        yield* own.lines.splice(0);
        if (own.missed > 0) yield { what: "missed", count: own.missed };
        own.missed = 0;
      }
    } finally {
      this.followers.delete(own);
    }
  }

  close(): void {
    this.isClosed = true;
    for (const { wake } of this.followers) wake();
  }

  private seen(
    core: MemberCore,
    event: Event<MemberRequest, Answer>,
    step: () => ReturnType<MemberCore["step"]>,
  ): ReturnType<MemberCore["step"]> {
    const timeMs = event.timeMs;
    const before = phasesOf(core);
    if (event.kind === "request") this.remember(event.id, event.from);
    this.notify(timeMs, eventLine(event));
    const effects = step();
    for (const [part, to] of changed(before, phasesOf(core)))
      this.notify(timeMs, { what: "state", part, from: before.get(part) ?? "-", to });
    for (const effect of effects)
      this.notify(timeMs, effect.kind === "answer" ? this.answerLine(effect) : effectLine(effect));
    return effects;
  }

  private remember(id: number, from: string): void {
    const [oldest] = this.requesters.keys();
    if (this.requesters.size >= ASKED_MAX && oldest !== undefined) this.requesters.delete(oldest);
    this.requesters.set(id, from);
  }

  private answerLine({ id, body }: Extract<Effect<WireRequest, Answer>, { kind: "answer" }>): Line {
    const peer = this.requesters.get(id);
    this.requesters.delete(id);
    return {
      what: "message",
      way: "out",
      ...(peer === undefined ? {} : { peer }),
      re: id,
      ...bodyFields(body),
    };
  }

  private notify(timeMs: number, line: Line | null): void {
    if (line === null) return;
    for (const follower of this.followers) {
      if (!wanted(line, follower.filter)) continue;
      if (follower.lines.length >= QUEUE_MAX) follower.missed++;
      else follower.lines.push({ timeMs, ...line });
      follower.wake();
    }
  }
}

async function pause(own: Follower, signal: AbortSignal): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const wake = (): void => resolve();
  own.wake = wake;
  const timer = setTimeout(wake, KEEPALIVE_MS);
  signal.addEventListener("abort", wake);
  await promise;
  signal.removeEventListener("abort", wake);
  clearTimeout(timer);
  own.wake = () => {};
}

/** Applies a subscriber's filter. By default, only the lines of store sync pass. */
function wanted({ what, kind, part, peer, isSync }: Line, filter: TraceFilter): boolean {
  if (filter.what.length > 0 && !filter.what.includes(what)) return false;
  if (filter.peer !== null && peer !== filter.peer) return false;
  if (filter.kind !== null) return typeof kind === "string" && kind.startsWith(filter.kind);
  if (filter.isAll) return true;
  if (what === "message")
    return typeof kind === "string" && /^(sync|hold)\.|^paxos\.probe/.test(kind);
  return what === "state" ? true : what === "mark" ? true : isSync === true || part === "sync";
}

// ------------------------------------------------------------------ lines

function eventLine(event: Event<MemberRequest, Answer>): Line | null {
  switch (event.kind) {
    case "start":
      return { what: "state", part: "process", from: "-", to: "started" };
    case "request":
      return {
        what: "message",
        way: "in",
        peer: event.from,
        id: event.id,
        ...bodyFields(event.body),
      };
    case "message":
      return {
        what: "message",
        way: "in",
        peer: event.from,
        re: event.requestId,
        ...bodyFields(event.body),
      };
    case "timer":
      return { what: "timer", timer: event.timer, isSync: isSyncTimer(event.timer) };
    case "stored":
    case "full":
      return {
        what: "commit",
        done: event.kind,
        ticket: event.ticket,
        isSync: event.ticket % 2 === SYNC_PART,
      };
    case "lost":
      return { what: "message", way: "lost", peer: event.peer, kind: "sync.link-lost" };
  }
}

function effectLine(effect: Effect<WireRequest, Answer>): Line | null {
  switch (effect.kind) {
    case "send":
      return {
        what: "message",
        way: "out",
        peer: effect.to,
        id: effect.requestId,
        ...bodyFields(effect.body),
      };
    case "write": {
      const { ticket, db, batch, copied = [], local = [] } = effect;
      const operations = copied.reduce(
        (sum, rows) => sum + new CopiedRowCursor(rows, true).count,
        batch.length,
      );
      return {
        what: "commit",
        done: "asked",
        ticket,
        db,
        operations,
        localOperations: local.length,
        isSync: ticket % 2 === SYNC_PART,
      };
    }
    case "mark":
      return {
        what: "mark",
        mark: effect.name,
        ...(effect.text === undefined ? {} : { text: effect.text }),
      };
    case "halt":
      return {
        what: "state",
        part: "process",
        from: "-",
        to: `halted: ${effect.code}: ${effect.detail}`,
      };
    default:
      return null; // timers are reported when they fire
  }
}

const isSyncTimer = (timer: string): boolean => timer.startsWith(`${SYNC_PART}.`);

/** Shows numbers and strings as they are, the start of byte fields, and the length of lists. */
function bodyFields(body: MemberRequest | Answer): { readonly kind: string } {
  const fields: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(body as Readonly<Record<string, unknown>>))
    if (!HIDDEN.includes(name)) fields[name] = shown(value);
  return { kind: body.kind, ...fields };
}

function shown(value: unknown): unknown {
  if (value instanceof Uint8Array)
    return value.length <= SHOWN_BYTES
      ? value.toHex()
      : `${value.subarray(0, SHOWN_BYTES).toHex()}… (${value.length} bytes)`;
  if (Array.isArray(value)) return `${value.length} of them`;
  if (typeof value === "object" && value !== null)
    return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, shown(each)]));
  return value;
}

function phasesOf({
  state,
  sync,
}: {
  readonly state: { readonly phase: string };
  readonly sync: SyncState;
}): Map<string, string> {
  const phases = new Map([
    ["paxos", state.phase],
    ["sync", sync.requester.phase],
  ]);
  for (const { name, requester, phase } of sync.transfers.values())
    phases.set(`transfer ${name.slice(0, 4)} to ${requester}`, phase);
  for (const { name, provider, phase } of sync.holds.values())
    phases.set(`hold ${name.slice(0, 4)} for ${provider}`, phase);
  return phases;
}

function* changed(
  before: ReadonlyMap<string, string>,
  after: ReadonlyMap<string, string>,
): Generator<readonly [part: string, to: string]> {
  for (const [part, phase] of after) if (before.get(part) !== phase) yield [part, phase];
  for (const part of before.keys()) if (!after.has(part)) yield [part, "over"];
}
