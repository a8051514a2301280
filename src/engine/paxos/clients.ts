/**
 * Client requests at a replica (docs/design/paxos.md). A write waits for the leader's next
 * proposal; a follower forwards it. It is answered once the version that it was evaluated on is
 * chosen and the receiving node has reached that version. A read is served by a leader whose leases
 * are valid, or by a follower after it has asked the leader for its version.
 *
 * Every request is answered by its deadline: `PAXOS_NO_QUORUM` if it certainly did not happen,
 * `PAXOS_OUTCOME_UNKNOWN` if it may have, and `TIMEOUT` if the version that a read needs did not
 * arrive.
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import { unlessFailed } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { decayedPeakMs } from "../base/progress.ts";
import {
  type Answer,
  type AnswerOf,
  answers,
  type RequestOf,
  refused,
  requests,
  type WireRequest,
} from "../wire/messages.ts";
import { sameBallot } from "./ballot.ts";
import { activateFollower } from "./bystanders.ts";
import { envelope, type PaxosRefusal, refuse, sendPaxos } from "./effects.ts";
import { LARGE_BATCH_BYTES } from "./inflights.ts";
import { hasLeaseQuorum, isInSuccession, isLeaderReady } from "./queries.ts";
import type { AwaitedCall, CallOutcome, PaxosCommand } from "./services/command.ts";
import { commandBytes, serviceOf } from "./services/services.ts";
import { type View, viewAt } from "./services/view.ts";
import { timeoutReason } from "./silence.ts";
import {
  expectSuccessor,
  type PaxosEntry,
  type PaxosState,
  type PendingRead,
  type StepContext,
} from "./state.ts";
import { tryBypassQueue } from "./urgent.ts";

/** Limits on requests and bytes waiting for a proposal. Beyond them, new requests are rejected. */
const QUEUE_COUNT_MAX = 16_384;
const QUEUE_BYTES_MAX = 64 * 1_024 * 1_024;
/**
 * A follower's initial window of forwarded commands. It is small, since a lost leader leaves their
 * outcome unknown. While more commands wait, each reply widens it by `FORWARDS_STEP`.
 */
const FORWARDS_MIN = 48;
const FORWARDS_STEP = 3;
const FORWARDS_MAX = 1_024;
const FORWARD_BYTES_MAX = 8 * 1_024 * 1_024;
/** Forwarded request numbers kept per follower process, to detect duplicates. */
const CALLS_REMEMBERED = 32_768;
const CALLS_FORGOTTEN = 4_096;
/** Process lifetimes tracked per follower: a request sent before a restart can arrive after it. */
const RUNS_REMEMBERED = 4;
/** The longest wait of a request in a queue that is making progress. A full queue takes 27 s at 20 Mbit/s. */
const QUEUED_MS_MAX = 30_000;
/** On slow disks, a write may wait for this many flushes: its own, and those of the versions before it. */
const WRITE_FLUSHES = 10;
/** The limit on followers' read-version requests that wait for the leader to be ready. Each node sends only one. */
const EARLY_REQUESTS_MAX = 32;
const SWEEP_MS = 250;
export const EXPIRY_TIMER = "sweep";
/**
 * Value bytes read in one step. Hundreds of clients may each want a megabyte, and votes must get
 * through in between.
 */
const READ_BYTES_MAX = 4 * 1_024 * 1_024;
export const READ_TIMER = "read";

/** Handles a request from a client of this node. */
export function onClientRequest(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: WireRequest,
  timeoutMs = Number.POSITIVE_INFINITY,
) {
  const { state, monotonicMs, services } = ctx;
  const call: AwaitedCall = {
    id,
    isForwarded: false,
    deadlineMs: monotonicMs + Math.min(state.config.timing.requestMs, timeoutMs),
  };
  if (state.phase === "syncing")
    return respond(
      ctx,
      call,
      refused("NOT_READY", `${state.config.self} is being synchronised`, { retry: true }),
      0,
    );
  const service = serviceOf(services, body);
  invariant(service !== null, "what a client asks is a request of a service");
  const queuedUntilMs = monotonicMs + Math.min(QUEUED_MS_MAX, timeoutMs);
  if (service.keysOf(body).length > 0) {
    return admit(ctx, {
      id,
      isForwarded: false,
      deadlineMs: call.deadlineMs,
      queuedUntilMs,
      from,
      body,
    });
  }
  const isLocal = "local" in body && body.local;
  const onVersion = "minVersion" in body ? body.minVersion : 0;
  const read: PendingRead = {
    id,
    isForwarded: false,
    deadlineMs: call.deadlineMs,
    queuedUntilMs,
    ask: body,
    outcome: null,
    onVersion,
  };
  if (state.reads.length + state.due.length >= QUEUE_COUNT_MAX)
    return giveUp(ctx, read, "PAXOS_NO_QUORUM");
  (isLocal ? state.due : state.reads).push(read);
  armExpiry(ctx);
}

/**
 * Handles a command forwarded by a follower. The leader that it was addressed to takes it once.
 * Anyone else refuses, which guarantees that nothing was done.
 */
export function onForwardedCall(
  ctx: StepContext,
  id: number,
  peer: NodeId,
  { ballot, run, number, from, body }: RequestOf<"paxos.call">,
) {
  const { state, monotonicMs, services } = ctx;
  const { leading } = state;
  if (!isNew(state, peer, run, number)) {
    mark(ctx, "paxos.repeated-call", `call ${number} of ${peer} was taken before`);
    // A refusal would be mistaken for the reply to the original.
    return emitAnswer(ctx, id, { kind: "paxos.noted" });
  }
  if (leading === null || !sameBallot(leading.ballot, ballot))
    return refuse(
      ctx,
      id,
      notLeading(ctx),
      `a call of ${peer} came to a member that does not lead`,
    );
  activateFollower(ctx, leading, peer);
  const call: AwaitedCall = {
    id,
    isForwarded: true,
    deadlineMs: monotonicMs + state.config.timing.requestMs,
  };
  const request = unlessFailed(() => requests.decode(body));
  const service = request === null ? null : serviceOf(services, request);
  if (request === null || service === null || service.keysOf(request).length === 0)
    return respond(ctx, call, refused("USAGE", `a call of ${from} is no command of a service`), 0);
  admit(ctx, {
    ...call,
    queuedUntilMs: monotonicMs + QUEUED_MS_MAX,
    from: from as NodeId,
    body: request,
  });
}

const notLeading = ({ state, monotonicMs }: StepContext): PaxosRefusal =>
  isInSuccession(state, monotonicMs) ? "resigned" : "not-leader";

/**
 * Whether a forwarded call is new. A number older than all remembered ones counts as a duplicate.
 */
function isNew({ calls }: PaxosState, peer: NodeId, run: number, number: number): boolean {
  const runs = calls.getOrInsertComputed(peer, () => []);
  // Several of the peer's processes are tracked, because the wall clock cannot tell which started
  // later.
  let known = runs.find((each) => each.run === run);
  if (known === undefined) {
    known = { run, numbers: new Set(), forgottenUpTo: -1 };
    runs.push(known);
    if (runs.length > RUNS_REMEMBERED) runs.shift();
  }
  const { numbers } = known;
  if (number <= known.forgottenUpTo || numbers.has(number)) return false;
  // Evict in bulk, because finding a Set's first element scans all the deleted slots before it.
  if (numbers.add(number).size >= CALLS_REMEMBERED + CALLS_FORGOTTEN)
    for (const oldest of numbers.values().take(CALLS_FORGOTTEN)) {
      numbers.delete(oldest);
      known.forgottenUpTo = Math.max(known.forgottenUpTo, oldest);
    }
  return true;
}

function admit(ctx: StepContext, command: PaxosCommand) {
  const { state } = ctx;
  if (tryBypassQueue(ctx, command)) return armExpiry(ctx);
  const bytes = commandBytes(command.body);
  if (state.queue.length >= QUEUE_COUNT_MAX || state.queueBytes + bytes > QUEUE_BYTES_MAX)
    return giveUp(ctx, command, "PAXOS_NO_QUORUM");
  state.queue.push(command);
  state.queueBytes += bytes;
  armExpiry(ctx);
}

/** Replaces the queue with what remains after proposing or forwarding. */
export function setQueue(state: PaxosState, queue: PaxosCommand[]): void {
  state.queue = queue;
  state.queueBytes = queue.reduce((sum, { body }) => sum + commandBytes(body), 0);
}

// ------------------------------------------------------------------ answers

/**
 * Replies to a call with an outcome that was computed on `version`. A follower that forwarded the call
 * answers its client once it has reached that version.
 */
export function respond(ctx: StepContext, call: AwaitedCall, body: Answer, version: number) {
  if (!call.isForwarded) return emitAnswer(ctx, call.id, body);
  notifyNow(ctx.state);
  emitAnswer(ctx, call.id, {
    kind: "paxos.result",
    ...envelope(ctx.state),
    version,
    body: answers.encode(body),
  });
}

/**
 * Sends COMMIT in this step, because a follower's client waits until that follower has the version.
 */
function notifyNow({ leading }: PaxosState): void {
  if (leading !== null) leading.announceWhen = "now";
}

/**
 * Fails a read that timed out waiting for a leader or for its client's minimum version. `onVersion`
 * may be the leader's version, so it does not show what the client asked for.
 */
function giveUpRead(ctx: StepContext, read: PendingRead): void {
  const { last, config, leader } = ctx.state;
  const wanted = read.ask !== null && "minVersion" in read.ask ? read.ask.minVersion : 0;
  if (wanted > last && leader !== null)
    respond(
      ctx,
      read,
      refused(
        "TIMEOUT",
        `${config.self} has version ${last}, but version ${wanted} was requested`,
        {
          retry: true,
        },
      ),
      0,
    );
  else giveUp(ctx, read, "PAXOS_NO_QUORUM");
}

function giveUp(
  ctx: StepContext,
  call: AwaitedCall,
  code: "PAXOS_NO_QUORUM" | "PAXOS_OUTCOME_UNKNOWN",
): void {
  const { state, monotonicMs } = ctx;
  respond(
    ctx,
    call,
    refused(code, `${state.config.self}: ${timeoutReason(state, monotonicMs)}`, { retry: true }),
    0,
  );
}

/**
 * Answers the requests waiting on a version that is now chosen. If another batch was chosen, none
 * of them happened.
 */
export function replyToChosen(ctx: StepContext, entry: PaxosEntry): void {
  const { outcomes } = ctx.state;
  if (entry.batch.length >= LARGE_BATCH_BYTES) ctx.state.queueMovedMs = ctx.monotonicMs;
  const waiting = outcomes.get(entry.version);
  if (waiting === undefined) return;
  outcomes.delete(entry.version);
  for (const outcome of waiting.list) {
    if (equalBytes(waiting.hash, entry.hash)) respond(ctx, outcome, outcome.body, entry.version);
    else giveUp(ctx, outcome, "PAXOS_NO_QUORUM");
  }
}

/**
 * Makes a proposal's outcomes wait for its version. Requests proposed for the same version under an
 * older ballot get an unknown outcome: that value may be on a member that this leader's COLLECT
 * missed, and the next leader may still find it.
 */
export function replyWhenChosen(
  ctx: StepContext,
  entry: PaxosEntry,
  list: readonly CallOutcome[],
): void {
  const { outcomes } = ctx.state;
  const older = outcomes.get(entry.version);
  if (older !== undefined) {
    for (const outcome of older.list) giveUp(ctx, outcome, "PAXOS_OUTCOME_UNKNOWN");
    outcomes.delete(entry.version);
  }
  if (list.length > 0) outcomes.set(entry.version, { hash: entry.hash, list });
}

/**
 * When a leader is deposed, fails the commands that it evaluated without a write: the versions that
 * their results depend on may never be chosen.
 */
export function failNoOpReplies(ctx: StepContext): void {
  const { state } = ctx;
  for (const read of state.reads) if (read.outcome !== null) giveUp(ctx, read, "PAXOS_NO_QUORUM");
  state.reads = state.reads.filter(({ outcome }) => outcome === null);
}

/** Queues the results of commands that wrote nothing. They are sent once `onVersion` is safe to read. */
export function queueNoOpReplies(
  { state }: StepContext,
  outcomes: readonly CallOutcome[],
  onVersion: number,
): void {
  for (const { id, isForwarded, deadlineMs, queuedUntilMs, body } of outcomes)
    state.reads.push({
      id,
      isForwarded,
      deadlineMs,
      queuedUntilMs,
      ask: null,
      outcome: body,
      onVersion,
    });
}

// ------------------------------------------------------------------ reads

/** Whether this node may answer reads from its own state now. */
export function mayRead(state: PaxosState, monotonicMs: number): boolean {
  return hasLeaseQuorum(state, monotonicMs) && isLeaderReady(state);
}

/** Answers the reads that are ready, and sends one version request to the leader for all others. */
export function pumpReads(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  if (state.leading !== null && state.leading.earlyRequests.length > 0)
    for (const { id, from } of state.leading.earlyRequests.splice(0)) onVersionReq(ctx, id, from);
  // Check the flag once for both lists of reads, or the first list could starve the second.
  const mayNow = !state.isReadingLater;
  if (mayNow && state.reads.length > 0 && state.leading !== null && mayRead(state, monotonicMs))
    state.reads = readAll(ctx, state.reads);
  if (state.reads.length > 0 && state.phase === "following" && state.leader !== null)
    requestVersion(ctx, state.leader);
  if (mayNow && state.due.length > 0) state.due = readAll(ctx, state.due);
}

/**
 * Answers, from one view, the reads whose version this node has reached. Returns the others, and
 * those beyond the byte limit of one step.
 */
function readAll(ctx: StepContext, reads: readonly PendingRead[]): PendingRead[] {
  const { state } = ctx;
  const later: PendingRead[] = [];
  const view = viewAt(ctx, state.last);
  let bytes = 0;
  for (const read of reads)
    if (read.onVersion <= state.last && bytes < READ_BYTES_MAX) bytes += readNow(ctx, read, view);
    else later.push(read);
  if (bytes >= READ_BYTES_MAX) {
    state.isReadingLater = true;
    armTimer(ctx, READ_TIMER, 0);
  }
  return later;
}

/**
 * Asks the leader which version the waiting reads must see. A read must not join a request that is
 * already in flight. The leader may have answered before a write that this client has since seen, which
 * would break linearizability.
 */
function requestVersion(ctx: StepContext, leader: NodeId): void {
  const { state } = ctx;
  if (state.versionRequest === null) {
    const requestId = sendPaxos(ctx, leader, { kind: "paxos.version-req", ...envelope(state) });
    state.versionRequest = { requestId, reads: state.reads.splice(0) };
  }
}

/** Answers one read and returns the size of its value in bytes. */
function readNow(ctx: StepContext, read: PendingRead, view: View): number {
  const { state, services } = ctx;
  if (read.outcome !== null) {
    respond(ctx, read, read.outcome, Math.min(read.onVersion, state.last));
    return 0;
  }
  invariant(read.ask !== null, "a read asks for something");
  const service = serviceOf(services, read.ask);
  invariant(service !== null, `a read of a service, not ${read.ask.kind}`);
  const body = service.read(read.ask, view, state.last);
  respond(ctx, read, body, state.last);
  return body.kind === "kv.value" ? (body.value?.length ?? 0) : 0;
}

/**
 * A follower asks which version its reads must see. The leader answers under the same conditions as
 * a read.
 */
export function onVersionReq(ctx: StepContext, id: number, from: NodeId) {
  const { state, monotonicMs } = ctx;
  if (state.leading === null)
    return refuse(ctx, id, notLeading(ctx), "a member asks for a version here");
  // A refusal would stall the follower's reads and writes until the next lease.
  if (!mayRead(state, monotonicMs) && state.leading.earlyRequests.length < EARLY_REQUESTS_MAX)
    return void state.leading.earlyRequests.push({ id, from });
  if (!mayRead(state, monotonicMs))
    return refuse(
      ctx,
      id,
      "not-leader",
      "the leases of a majority do not hold, or older values are not settled",
    );
  activateFollower(ctx, state.leading, from);
  notifyNow(state);
  emitAnswer(ctx, id, { kind: "paxos.version", ...envelope(state), version: state.last });
}

export function onReadVersion({ state }: StepContext, requestId: number, version: number): void {
  if (state.versionRequest?.requestId !== requestId) return;
  state.awaited = Math.max(state.awaited, version);
  for (const read of state.versionRequest.reads)
    state.due.push({ ...read, onVersion: Math.max(read.onVersion, version) });
  state.versionRequest = null;
}

// ------------------------------------------------------------------ forwarding

/** Forwards waiting commands to the leader, as far as the window allows. */
export function forwardToLeader(ctx: StepContext, leader: NodeId): void {
  const { state } = ctx;
  let [count, bytes] = [0, 0];
  for (const { command, to } of state.forwards.values())
    if (to === leader) [count, bytes] = [count + 1, bytes + commandBytes(command.body)];
  const window = Math.min(FORWARDS_MIN + state.forwardGrowth, FORWARDS_MAX);
  if (count >= window && !state.queue.some(({ isForwarded }) => isForwarded)) return;
  const later: PaxosCommand[] = [];
  for (const command of state.queue) {
    if (command.isForwarded)
      refuse(ctx, command.id, "not-leader", "a call came to a member that leads no more");
    else if (count >= window || bytes >= FORWARD_BYTES_MAX) later.push(command);
    else {
      const number = state.lastRequestId + 1;
      const body = requests.encode(command.body);
      const call = { ballot: state.leaderBallot, run: state.run, number, from: command.from, body };
      state.forwards.set(
        sendPaxos(ctx, leader, { kind: "paxos.call", ...envelope(state), ...call }),
        {
          command,
          to: leader,
        },
      );
      count++;
      bytes += body.length;
    }
  }
  setQueue(state, later);
}

export function onForwardResult(
  ctx: StepContext,
  requestId: number,
  { version, body }: AnswerOf<"paxos.result">,
) {
  const { state } = ctx;
  const command = state.forwards.get(requestId)?.command;
  if (command === undefined) return; // its client was already told that the outcome is unknown
  state.forwards.delete(requestId);
  if (state.queue.length > 0 && version > 0) state.forwardGrowth += FORWARDS_STEP;
  else if (state.forwards.size === 0) state.forwardGrowth = 0;
  if (state.forwardGrowth > 0 && version > 0) state.queueMovedMs = ctx.monotonicMs;
  state.awaited = Math.max(state.awaited, version);
  const outcome = unlessFailed(() => answers.decode(body));
  if (outcome === null) return giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
  state.due.push({
    id: command.id,
    isForwarded: false,
    deadlineMs: command.deadlineMs,
    queuedUntilMs: command.queuedUntilMs,
    ask: null,
    outcome,
    onVersion: version,
  });
}

/** Requeues a forwarded request that a non-leader refused. It waits for the next leader, which may be this node. */
export function onCallRefused(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  why: string,
): void {
  const { state } = ctx;
  const command = state.forwards.get(requestId)?.command;
  if (command !== undefined) {
    state.forwards.delete(requestId);
    state.queue.push(command);
    state.queueBytes += commandBytes(command.body);
  } else if (state.versionRequest?.requestId === requestId) requeueReads(state);
  else return;
  if (state.leader !== from) return;
  state.leader = null; // the leader is unknown until the next lease message
  // The resigned leader's lease release travels on another link, and may arrive later.
  if (why === "resigned" && !isInSuccession(state, ctx.monotonicMs)) expectSuccessor(ctx, null);
}

/** The link to a peer is lost. Forwarded commands have an unknown outcome; reads are retried. */
export function onLinkLost(ctx: StepContext, peer: NodeId): void {
  const { state } = ctx;
  for (const [requestId, { command, to }] of state.forwards) {
    if (to !== peer) continue;
    state.forwards.delete(requestId);
    giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
  }
  if (peer !== state.leader) return;
  state.forwardGrowth = 0;
  requeueReads(state);
  state.leader = null;
}

/** Requeues the reads that were waiting for a former leader to report its version. */
export function requeueReads(state: PaxosState): void {
  if (state.versionRequest !== null) state.reads.unshift(...state.versionRequest.reads);
  state.versionRequest = null;
}

// ------------------------------------------------------------------ deadlines

/** Arms the deadline timer, which runs while any request waits. */
export function armExpiry(ctx: StepContext): void {
  if (ctx.state.isSweeping) return;
  ctx.state.isSweeping = true;
  armTimer(ctx, EXPIRY_TIMER, SWEEP_MS);
}

/** Fails the requests that are past their deadline, with what is known about each. */
export function expireRequests(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  state.isSweeping = false;
  const { requestMs } = state.config.timing;
  const slackMs = Math.max(
    0,
    WRITE_FLUSHES * decayedPeakMs(state.flushTime, monotonicMs) - requestMs,
  );
  const movingUntilMs = state.queueMovedMs + requestMs;
  const isLate = ({ deadlineMs, queuedUntilMs = 0 }: AwaitedCall): boolean =>
    deadlineMs <= monotonicMs &&
    Math.min(Math.max(deadlineMs, movingUntilMs) + slackMs, queuedUntilMs) <= monotonicMs;
  if (state.queue.some(isLate)) {
    for (const command of state.queue) if (isLate(command)) giveUp(ctx, command, "PAXOS_NO_QUORUM");
    setQueue(
      state,
      state.queue.filter((command) => !isLate(command)),
    );
  }
  for (const [requestId, { command }] of state.forwards) {
    if (!isLate(command)) continue;
    state.forwards.delete(requestId);
    giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
  }
  for (const [version, { hash, list }] of state.outcomes) {
    if (!list.some(isLate)) continue;
    for (const outcome of list) if (isLate(outcome)) giveUp(ctx, outcome, "PAXOS_OUTCOME_UNKNOWN");
    const kept = list.filter((outcome) => !isLate(outcome));
    if (kept.length === 0) state.outcomes.delete(version);
    else state.outcomes.set(version, { hash, list: kept });
  }
  state.reads = sweepReads(ctx, state.reads, isLate);
  // A result from the leader that is not yet visible here may be a committed write.
  for (const read of state.due.filter(isLate))
    read.outcome === null ? giveUpRead(ctx, read) : giveUp(ctx, read, "PAXOS_OUTCOME_UNKNOWN");
  state.due = state.due.filter((read) => !isLate(read));
  if (state.versionRequest?.reads.some(isLate) === true) {
    requeueReads(state);
    state.reads = sweepReads(ctx, state.reads, isLate);
  }
  if (
    state.queue.length +
      state.forwards.size +
      state.outcomes.size +
      state.reads.length +
      state.due.length >
      0 ||
    state.versionRequest !== null
  )
    armExpiry(ctx);
}

function sweepReads(
  ctx: StepContext,
  reads: readonly PendingRead[],
  isLate: (call: AwaitedCall) => boolean,
): PendingRead[] {
  return reads.filter((read) => {
    if (isLate(read)) giveUpRead(ctx, read);
    return !isLate(read);
  });
}
