/**
 * Client requests at a replica (docs/design/paxos.md). A write waits for the leader's next
 * proposal; a follower forwards it. It is answered once the version that it was evaluated on is
 * chosen and the receiving node has reached that version. A read is queued here, and served by
 * `reads.ts`.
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
import { type PendingRead, requeueReads } from "./core/reads.ts";
import type { PaxosEntry } from "./core/state.ts";
import { envelope, type PaxosRefusal, refuse, sendPaxos } from "./effects.ts";
import { LARGE_BATCH_BYTES } from "./inflights.ts";
import { answerLargeProbe, onForwardLost, PROBE_CALL_NUMBER } from "./large-probe.ts";
import { isInSuccession } from "./queries.ts";
import type { AwaitedCall, CallOutcome, PaxosCommand } from "./services/command.ts";
import { commandBytes, serviceOf } from "./services/services.ts";
import { timeoutReason } from "./silence.ts";
import type { ClientState } from "./state/clients.ts";
import { expectSuccessor, type PaxosState, type StepContext } from "./state.ts";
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
const SWEEP_MS = 250;
export const EXPIRY_TIMER = "sweep";

/** Handles a request from a client of this node. */
export function onClientRequest(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: WireRequest,
  timeoutMs = Number.POSITIVE_INFINITY,
) {
  const { state, monotonicMs, services } = ctx;
  const { clients } = state;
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
    isConfirmed: isLocal,
  };
  if (clients.reads.length + clients.due.length >= QUEUE_COUNT_MAX)
    return giveUp(ctx, read, "PAXOS_NO_QUORUM");
  (isLocal ? clients.due : clients.reads).push(read);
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
  if (number === PROBE_CALL_NUMBER) return answerLargeProbe(ctx, id);
  if (!isNew(state.clients, peer, run, number)) {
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

export const notLeading = ({ state, monotonicMs }: StepContext): PaxosRefusal =>
  isInSuccession(state, monotonicMs) ? "resigned" : "not-leader";

/**
 * Whether a forwarded call is new. A number older than all remembered ones counts as a duplicate.
 */
function isNew({ calls }: ClientState, peer: NodeId, run: number, number: number): boolean {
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
  const { clients } = state;
  if (tryBypassQueue(ctx, command)) return armExpiry(ctx);
  const bytes = commandBytes(command.body);
  if (clients.queue.length >= QUEUE_COUNT_MAX || clients.queueBytes + bytes > QUEUE_BYTES_MAX)
    return giveUp(ctx, command, "PAXOS_NO_QUORUM");
  clients.queue.push(command);
  clients.queueBytes += bytes;
  armExpiry(ctx);
}

/** Replaces the queue with what remains after proposing or forwarding. */
export function setQueue(state: PaxosState, queue: PaxosCommand[]): void {
  state.clients.queue = queue;
  state.clients.queueBytes = queue.reduce((sum, { body }) => sum + commandBytes(body), 0);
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
export function notifyNow({ leading }: PaxosState): void {
  if (leading !== null) leading.pacing.announceWhen = "now";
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
  const { outcomes } = ctx.state.clients;
  if (entry.batch.length >= LARGE_BATCH_BYTES) ctx.state.pacing.queueMovedMs = ctx.monotonicMs;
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
  const { outcomes } = ctx.state.clients;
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
  for (const read of state.clients.reads)
    if (read.outcome !== null) giveUp(ctx, read, "PAXOS_NO_QUORUM");
  state.clients.reads = state.clients.reads.filter(({ outcome }) => outcome === null);
}

/** Queues the results of commands that wrote nothing. They are sent once `onVersion` is safe to read. */
export function queueNoOpReplies(
  { state }: StepContext,
  outcomes: readonly CallOutcome[],
  onVersion: number,
): void {
  for (const { id, isForwarded, deadlineMs, queuedUntilMs, body } of outcomes)
    state.clients.reads.push({
      id,
      isForwarded,
      deadlineMs,
      queuedUntilMs,
      ask: null,
      outcome: body,
      onVersion,
      isConfirmed: false,
    });
}

// ------------------------------------------------------------------ forwarding

/** Forwards waiting commands to the leader, as far as the window allows. */
export function forwardToLeader(ctx: StepContext, leader: NodeId): void {
  const { state } = ctx;
  const { clients } = state;
  let [count, bytes] = [0, 0];
  for (const { command, to } of clients.forwards.values())
    if (to === leader) [count, bytes] = [count + 1, bytes + commandBytes(command.body)];
  const window = Math.min(FORWARDS_MIN + state.pacing.forwardGrowth, FORWARDS_MAX);
  if (count >= window && !clients.queue.some(({ isForwarded }) => isForwarded)) return;
  const later: PaxosCommand[] = [];
  for (const command of clients.queue) {
    if (command.isForwarded)
      refuse(ctx, command.id, "not-leader", "a call came to a member that leads no more");
    else if (count >= window || bytes >= FORWARD_BYTES_MAX) later.push(command);
    else {
      const number = state.lastRequestId + 1;
      const body = requests.encode(command.body);
      const call = {
        ballot: state.leaderBallot,
        run: clients.run,
        number,
        from: command.from,
        body,
      };
      clients.forwards.set(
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
  const { pacing, clients } = state;
  const command = clients.forwards.get(requestId)?.command;
  if (command === undefined) return; // its client was already told that the outcome is unknown
  clients.forwards.delete(requestId);
  if (clients.queue.length > 0 && version > 0) pacing.forwardGrowth += FORWARDS_STEP;
  else if (clients.forwards.size === 0) pacing.forwardGrowth = 0;
  if (pacing.forwardGrowth > 0 && version > 0) pacing.queueMovedMs = ctx.monotonicMs;
  pacing.awaited = Math.max(pacing.awaited, version);
  const outcome = unlessFailed(() => answers.decode(body));
  if (outcome === null) return giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
  clients.due.push({
    id: command.id,
    isForwarded: false,
    deadlineMs: command.deadlineMs,
    queuedUntilMs: command.queuedUntilMs,
    ask: null,
    outcome,
    onVersion: version,
    isConfirmed: true,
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
  const { clients } = state;
  const command = clients.forwards.get(requestId)?.command;
  if (command !== undefined) {
    clients.forwards.delete(requestId);
    clients.queue.push(command);
    clients.queueBytes += commandBytes(command.body);
  } else if (clients.versionRequest?.requestId === requestId) requeueReads(clients);
  else return;
  if (state.leader !== from) return;
  state.leader = null; // the leader is unknown until the next lease message
  // The resigned leader's lease release travels on another link, and may arrive later.
  if (why === "resigned" && !isInSuccession(state, ctx.monotonicMs)) expectSuccessor(ctx, null);
}

/** The link to a peer is lost. Forwarded commands have an unknown outcome; reads are retried. */
export function onLinkLost(ctx: StepContext, peer: NodeId): void {
  const { state } = ctx;
  for (const [requestId, { command, to }] of state.clients.forwards) {
    if (to !== peer) continue;
    state.clients.forwards.delete(requestId);
    giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
  }
  if (peer !== state.leader) return;
  state.pacing.forwardGrowth = 0;
  requeueReads(state.clients);
  state.leader = null;
}

// ------------------------------------------------------------------ deadlines

/** Arms the deadline timer, which runs while any request waits. */
export function armExpiry(ctx: StepContext): void {
  if (ctx.state.clients.isSweeping) return;
  ctx.state.clients.isSweeping = true;
  armTimer(ctx, EXPIRY_TIMER, SWEEP_MS);
}

/** Returns when a request fails: at its deadline, or later while the queue moves or the disks are slow. */
export function expiryMsOf(state: PaxosState, monotonicMs: number): (call: AwaitedCall) => number {
  const { requestMs } = state.config.timing;
  const slackMs = Math.max(
    0,
    WRITE_FLUSHES * decayedPeakMs(state.pacing.flushTime, monotonicMs) - requestMs,
  );
  const movingUntilMs = state.pacing.queueMovedMs + requestMs;
  return ({ deadlineMs, queuedUntilMs = 0 }) =>
    Math.max(deadlineMs, Math.min(Math.max(deadlineMs, movingUntilMs) + slackMs, queuedUntilMs));
}

/** Fails the requests that are past their deadline, with what is known about each. */
export function expireRequests(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { clients } = state;
  clients.isSweeping = false;
  const expiryMs = expiryMsOf(state, monotonicMs);
  const isLate = (call: AwaitedCall): boolean => expiryMs(call) <= monotonicMs;
  if (clients.queue.some(isLate)) {
    for (const command of clients.queue)
      if (isLate(command)) giveUp(ctx, command, "PAXOS_NO_QUORUM");
    setQueue(
      state,
      clients.queue.filter((command) => !isLate(command)),
    );
  }
  let lostBytes = 0;
  for (const [requestId, { command, to }] of clients.forwards) {
    if (!isLate(command)) continue;
    clients.forwards.delete(requestId);
    giveUp(ctx, command, "PAXOS_OUTCOME_UNKNOWN");
    if (to === state.leader) lostBytes = Math.max(lostBytes, commandBytes(command.body));
  }
  if (state.leader !== null) onForwardLost(ctx, state.leader, lostBytes);
  for (const [version, { hash, list }] of clients.outcomes) {
    if (!list.some(isLate)) continue;
    for (const outcome of list) if (isLate(outcome)) giveUp(ctx, outcome, "PAXOS_OUTCOME_UNKNOWN");
    const kept = list.filter((outcome) => !isLate(outcome));
    if (kept.length === 0) clients.outcomes.delete(version);
    else clients.outcomes.set(version, { hash, list: kept });
  }
  clients.reads = sweepReads(ctx, clients.reads, isLate);
  // A result from the leader that is not yet visible here may be a committed write.
  for (const read of clients.due.filter(isLate))
    read.outcome === null ? giveUpRead(ctx, read) : giveUp(ctx, read, "PAXOS_OUTCOME_UNKNOWN");
  clients.due = clients.due.filter((read) => !isLate(read));
  if (clients.versionRequest?.reads.some(isLate) === true) {
    requeueReads(clients);
    clients.reads = sweepReads(ctx, clients.reads, isLate);
  }
  if (
    clients.queue.length +
      clients.forwards.size +
      clients.outcomes.size +
      clients.reads.length +
      clients.due.length >
      0 ||
    clients.versionRequest !== null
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
