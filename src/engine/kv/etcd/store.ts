/**
 * One node's front end to the revisioned KV store: commands go to the leader, and reads and watches are
 * served from the local replica. The main thread does a bounded amount of reading in each event-loop
 * iteration, and leaves large reads to a worker thread.
 */

import { freeBuffer, fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { clientLeftError, inClientTurn } from "../../http/turns.ts";
import type { HttpRequest } from "../../http/types.ts";
import {
  type CollectedRead,
  collectRead,
  type LargeRead,
  type LargeReads,
} from "../../paxos/services/large-read.ts";
import type { View } from "../../paxos/services/view.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { type KvListRequest, type ListPage, largeListRead, readShortList } from "../api/list.ts";
import { type CallReplica, expectKind } from "../api/routes.ts";
import {
  isIdempotent,
  type KvCommand,
  KvFault,
  type KvResult,
  kvRequestOf,
  kvResultCodec,
} from "../commands.ts";
import { isSweepDue } from "../history.ts";
import { WorkBudget } from "../range.ts";
import { KV_FORMAT, type KvState, kvStateOf, rowKeys } from "../schema.ts";
import { isRollingBack } from "../staged.ts";
import { type KvView, kvViewOf, versionOfRevision } from "../stored.ts";
import { type KvCaller, matchesToken, type StoredToken, tokenOf } from "../tokens.ts";
import { Watches } from "../watches.ts";
import { EncodedResponse } from "./pieces.ts";

/** The budget of all reads together in one event-loop iteration, which amounts to a few milliseconds. */
const ROWS_PER_TICK = 2_048;
const TURN_BYTES = 4 * 1_024 * 1_024;
/** The budget of all watches in one event-loop iteration. Watches allocate more for each row than reads. */
const WATCH_ROWS = 1_000;
const WATCH_BYTES = 1_024 * 1_024;
/** A read of more rows than this moves to a worker thread. */
const SHORT_ROWS = 512;
const SHORT_BYTES = 1_024 * 1_024;
/** The limit on concurrent large reads that have not yet produced their first bytes. */
const LARGE_READS_MAX = 4;
/** The read-ahead of a large answer. The rest is read as its client takes it. */
const AHEAD_BYTES = 1_024 * 1_024;
/** What a streamed response reserves for its worker thread: a group of values, and the parts made of them. */
const STREAM_BYTES = 8 * 1_024 * 1_024;
/** A transaction above this size is decoded and evaluated in separate event-loop iterations. */
const LONG_COMMAND_BYTES = 256 * 1_024;
/** The maximum number of attempts for an idempotent command. */
const SEND_TRIES = 3;

/** The client of a request. `signal` aborts when the client gives up; only requests that wait check it. */
export type WaitingClient = Pick<HttpRequest, "signal" | "isHalfClosed" | "memory"> & {
  readonly rangeBytesMax?: number;
  /** Called with the revision of a put, a delete or a transaction, once that has been performed. */
  onPerformed?(revision: number): void;
};

export type StoreDeps = {
  readonly ask: CallReplica;
  /** Reads the newest chosen state. Throws NOT_READY. */
  chosen<T>(work: (view: View, version: number) => T): T;
  readonly large: LargeReads;
  members(): readonly string[];
  leader(): string | null;
  /** Yields to the event loop, so that pending events run first. */
  turn(): Promise<void>;
  /** A random lease ID, never 0. */
  randomId(): bigint;
  /** Called when this node can no longer serve its watches. */
  watchesFailed(error: EngineError): void;
};

/** Decodes a command's result. Throws a KvFault, or the error from Paxos. */
export function decodeKvResult(answer: Answer): KvResult {
  const result = kvResultCodec.decode(expectKind(answer, "kv.done").body);
  if (result.kind === "failed") throw new KvFault(result.fault);
  return result;
}

function unlessFault(error: unknown): null {
  if (error instanceof KvFault) return null;
  throw error;
}

function mustBeWanted(client: WaitingClient): void {
  if (client.signal.aborted) throw clientLeftError();
}

async function beginningOf(
  answer: AsyncIterator<Uint8Array>,
): Promise<{ parts: Uint8Array[]; isWhole: boolean }> {
  const parts: Uint8Array[] = [];
  for (let bytes = 0; bytes < AHEAD_BYTES;) {
    const step = await answer.next();
    if (step.done === true) return { parts, isWhole: true };
    parts.push(step.value);
    bytes += step.value.length;
  }
  return { parts, isWhole: false };
}

export class RevisionStore {
  readonly watches = new Watches();
  readonly deps: StoreDeps;
  /** The last put through this node's etcd API was refused for lack of space. */
  wasOutOfSpace = false;
  private readonly largeReads = new Semaphore(LARGE_READS_MAX, "both ends");
  private streamCount = 0;
  private meter = new WorkBudget(ROWS_PER_TICK, TURN_BYTES);
  private refill: Promise<void> | null = null;
  private upgrading: Promise<void> | null = null;
  /** Caches the tokens that `isCurrent` has looked up in the newest version. */
  private readonly tokens = new Map<string, StoredToken | null>();
  /** The resend function of each idempotent command that has no answer yet. */
  private readonly unanswered = new Set<() => void>();
  private leader: string | null = null;
  private known: { readonly version: number; readonly state: KvState | null } | null = null;
  private isUpgraded = false;
  private isAdvancing = false;

  constructor(deps: StoreDeps) {
    this.deps = deps;
  }

  /** The store's state row at the chosen version, or null in format 1. */
  state(): KvState | null {
    return this.deps.chosen((view, version) => this.stateAt(view, version));
  }

  private stateAt(view: View, version: number): KvState | null {
    if (this.known?.version !== version) this.known = { version, state: kvStateOf(view) };
    return this.known.state;
  }

  view<T>(work: (view: View) => T): T {
    return this.deps.chosen(work);
  }

  /** The version that committed `revision`, or null if this node cannot tell. */
  versionOf(revision: number): number | null {
    try {
      return this.view((view) => versionOfRevision(view, revision));
    } catch (error) {
      // The write has happened. An error would make its client send it again.
      if (error instanceof EngineError) return null;
      throw error;
    }
  }

  /** Whether the caller is still valid: neither its token nor its secret is revoked. */
  isCurrent({ name, grants, proof }: KvCaller): boolean {
    if (grants === null) return true;
    if (!this.tokens.has(name))
      this.tokens.set(
        name,
        this.view((view) => tokenOf(view, name)),
      );
    const token = this.tokens.get(name) ?? null;
    return token !== null && matchesToken(proof, token);
  }

  /** `PUT /kv/KEY?ttl=`: the key gets a lease of its own. */
  async putWithTtl(put: RequestOf<"kv.put">, ttlSeconds: number, caller: string): Promise<Answer> {
    await this.open();
    const command = { ...put, kind: "put-for", id: this.deps.randomId(), ttlSeconds } as const;
    const answer = await this.deps.ask(kvRequestOf(command, caller));
    if (answer.kind !== "kv.done") return answer;
    throw new EngineError("LOG_BUSY", "the cluster has too many leases");
  }

  /** Upgrades the store to the newest format, which has revisions. May throw NOT_READY. */
  async open(): Promise<void> {
    this.isUpgraded ||= this.state()?.headsAfter != null;
    if (this.isUpgraded) return;
    this.upgrading ??= this.upgrade().finally(() => {
      this.upgrading = null;
    });
    await this.upgrading;
  }

  private async upgrade(): Promise<void> {
    await this.catchUp();
    if (this.state()?.headsAfter != null) return;
    const readers = this.deps.members();
    const answer = await this.deps.ask({ kind: "kv.upgrade", readers, format: KV_FORMAT });
    // The client's own request has not been sent, so its outcome is not in doubt.
    if (answer.kind === "refused") throw new EngineError("NOT_READY", answer.text);
  }

  /** Resolves once this node has everything that was acknowledged before the call. */
  async catchUp(): Promise<void> {
    const answer = await this.deps.ask({ kind: "table.read", local: false, minVersion: 0 });
    expectKind(answer, "table.version");
  }

  /** Runs a command on the leader. Throws a KvFault, or the error from Paxos. */
  async command(command: KvCommand, caller = ""): Promise<KvResult> {
    return decodeKvResult(await this.send(command, caller));
  }

  /** Sends a command to the leader, and returns the reply undecoded. */
  send(command: KvCommand, caller: string): Promise<Answer> {
    const request = kvRequestOf(command, caller);
    const ask = (): Promise<Answer> =>
      isIdempotent(command) ? this.sendToEachLeader(request) : this.deps.ask(request);
    const isLong = command.kind === "txn" && request.body.length > LONG_COMMAND_BYTES;
    return isLong ? this.deps.turn().then(ask) : ask();
  }

  /**
   * Resends the request to each new leader, and returns the first reply. A keep-alive that waited for a
   * stalled leader until its deadline would cost the lease.
   */
  private sendToEachLeader(request: WireRequest): Promise<Answer> {
    const { promise, resolve, reject } = Promise.withResolvers<Answer>();
    let [sentCount, openCount] = [0, 0];
    const send = (): void => {
      if (sentCount === SEND_TRIES || !this.unanswered.has(send)) return;
      sentCount++;
      openCount++;
      this.deps.ask(request).then((answer) => {
        openCount--;
        const isLost = answer.kind === "refused" && answer.code === "PAXOS_OUTCOME_UNKNOWN";
        if (isLost && sentCount === 1) send();
        if (answer.kind !== "refused" || openCount === 0) resolve(answer);
      }, reject);
    };
    this.leader ??= this.deps.leader();
    this.unanswered.add(send);
    send();
    return promise.finally(() => this.unanswered.delete(send));
  }

  /** A page of `GET /kv/`. */
  async list(request: KvListRequest, client: WaitingClient): Promise<CollectedRead<ListPage>> {
    const short = await this.tryShortRead(client, (meter) =>
      // During a bulk delete a worker thread lists, since the scan cannot pause while it skips deleted
      // rows.
      this.state()?.removal != null
        ? null
        : this.deps.chosen((view, version) => readShortList(request, view, version, meter)),
    );
    return short ?? this.readBuffered(largeListRead, request, client);
  }

  /** The URL of a member's etcd port; empty if it has none, and null if it has not announced one yet. */
  urlOf(node: string): string | null {
    const row = this.deps.chosen((view) => view.get(rowKeys.port(node)));
    return row === null ? null : fromUtf8(row.value);
  }

  /** Runs on every node, and asks the leader to retain the compacted events that local watches are reading. */
  async keepWatched(): Promise<void> {
    this.watches.age();
    const [read, compacted] = [this.watches.takeOldestRead(), this.state()?.compacted ?? 0];
    // The event of the compacted revision stays, but the values that it replaced do not.
    if (read <= compacted)
      await this.command({ kind: "keep", revision: Math.min(read, compacted - 1) });
  }

  /** Runs the leader's periodic maintenance. Returns whether more work is due immediately. */
  async maintain(keepBytes: number, keepsLeases: boolean): Promise<boolean> {
    const state = this.state();
    if (state === null) return false;
    const { removal } = state;
    const done = await Promise.all([
      removal === null || isRollingBack(state)
        ? null
        : this.command({ kind: "finish", revision: removal.revision }).catch(unlessFault),
      state.restore === null ? null : this.command({ kind: "restore-step" }),
      state.leaseCount > 0 && !keepsLeases ? this.command({ kind: "expire" }) : null,
      isSweepDue(state, keepBytes) ? this.command({ kind: "sweep", keepBytes }) : null,
    ]);
    return done.some((result) => result?.kind === "done" && result.more);
  }

  /** Advances the watches, and resends commands to a new leader. Call it on each new version or watch request. */
  wake(): void {
    if (this.tokens.size > 0) this.tokens.clear();
    if (this.unanswered.size === 0) this.leader = null;
    else this.followLeader();
    if (this.isAdvancing || this.watches.count === 0) return;
    this.isAdvancing = true;
    void this.deps.turn().then(() => {
      this.isAdvancing = false;
      try {
        const meter = new WorkBudget(WATCH_ROWS, WATCH_BYTES);
        if (this.atNewest((source) => this.watches.advance(source, meter))) this.wake();
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        this.deps.watchesFailed(error);
      }
    });
  }

  private followLeader(): void {
    const leader = this.deps.leader();
    if (leader === null || leader === this.leader) return;
    this.leader = leader;
    // The resends are deferred, because `wake` is called from within the core's step.
    for (const send of this.unanswered) void this.deps.turn().then(send);
  }

  atNewest<T>(work: (source: KvView) => T): T {
    return this.deps.chosen((view, version) => {
      const state = this.stateAt(view, version);
      if (state === null) throw new EngineError("NOT_READY", "this node has no revisions yet");
      return work(kvViewOf(view, state));
    });
  }

  /** Tries a read on the main thread. Returns null if the read exceeds its budget. */
  async tryShortRead<Result>(
    client: WaitingClient,
    read: (meter: WorkBudget) => Result | null,
  ): Promise<Result | null> {
    while (this.meter.isSpent) {
      await this.nextTurn();
      mustBeWanted(client);
    }
    const meter = new WorkBudget(SHORT_ROWS, SHORT_BYTES);
    const found = read(meter);
    this.meter.spend(SHORT_ROWS - meter.rows, SHORT_BYTES - meter.bytes);
    return found;
  }

  /** Reads the newest state on a worker thread and buffers the result. Stops if `client` disconnects. */
  readBuffered<Ask, Result>(
    read: LargeRead<Ask, Result>,
    ask: Ask,
    client: WaitingClient,
  ): Promise<CollectedRead<Result>> {
    return inClientTurn(this.largeReads, client, () => {
      mustBeWanted(client);
      return collectRead(this.deps.large(read, ask), () => mustBeWanted(client));
    });
  }

  /** Streams a read of any size from a worker thread. `onEnd` gets the read's result, and may throw. */
  async stream<Ask, Result>(
    read: LargeRead<Ask, Result>,
    ask: Ask,
    client: WaitingClient,
    onEnd: (result: Result) => void,
  ): Promise<EncodedResponse> {
    const { largeReads, deps } = this;
    const { memory } = client;
    const arrival = ++this.streamCount;
    let isReserved = false;
    const release = (): void => {
      if (isReserved) memory?.release(STREAM_BYTES);
      isReserved = false;
    };
    async function* partsOf(): AsyncGenerator<Uint8Array> {
      const end = (): void => void rest.return(undefined);
      // The client may disconnect before the rest of the response is consumed.
      client.signal.addEventListener("abort", end);
      try {
        await using steps = deps.large(read, ask);
        for (;;) {
          mustBeWanted(client);
          const step = await steps.next();
          if (step.done === true) return onEnd(step.value);
          if (step.value !== undefined) yield step.value;
        }
      } finally {
        client.signal.removeEventListener("abort", end);
        release();
      }
    }
    let rest = partsOf();
    for (; ; rest = partsOf()) {
      // A read that has waited for its memory does not wait for a turn again.
      const { parts, isWhole } = await (isReserved
        ? beginningOf(rest)
        : inClientTurn(largeReads, client, () => beginningOf(rest)));
      mustBeWanted(client);
      if (isWhole) return new EncodedResponse(parts);
      isReserved ||= memory?.tryReserve(STREAM_BYTES) === true;
      if (isReserved || memory === undefined) return new EncodedResponse(parts, rest);
      // The read releases its snapshot and its parts while it waits for memory, and then begins again.
      for (const part of parts.splice(0)) freeBuffer(part);
      await rest.return(undefined);
      isReserved = await memory.reserve(STREAM_BYTES, client.signal, arrival);
      if (isReserved && client.isHalfClosed?.() !== true) continue;
      release();
      throw clientLeftError();
    }
  }

  private nextTurn(): Promise<void> {
    this.refill ??= this.deps.turn().then(() => {
      this.refill = null;
      this.meter = new WorkBudget(ROWS_PER_TICK, TURN_BYTES);
    });
    return this.refill;
  }
}
