/**
 * The sync provider, with one state machine per transfer (docs/design/store-sync.md). It grants a
 * slot, asks the leader to hold trimming, and takes a snapshot only after applying what the leader
 * had. It sends chunks as the requester's acknowledgements allow, and keeps the hold through the
 * grace period. It never writes, and drops a silent requester after a timeout.
 */
import { equalBytes, utf8 } from "../base/bytes.ts";
import { answer, arm, disarm, mark } from "../base/effect-list.ts";
import { CLOCK_MARGIN } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { newSendWindow } from "../base/progress.ts";
import { newDigestBuild, TOP_ONLY } from "../store/digest.ts";
import { hashAt, historyIn, historyOf, isPassedOver, replicatedOf } from "../store/versions.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { MODE_DELTA } from "../wire/sync-messages.ts";
import { lowestLevelFor } from "./kept-tree.ts";
import { type ProviderPhase, providerTransitions } from "./phases.ts";
import { adjust, isDue } from "./rate.ts";
import { chainHash } from "./records.ts";
import { newScan, seedOf } from "./scan.ts";
import {
  factsOf,
  MIB,
  scopeOf,
  send,
  TRANSFERS_MAX,
  type Transfer,
  type Turn,
  timingOf,
} from "./state.ts";

const BUSY_MS = 1_000;
/**
 * Refusals from a leader that is not trimming either: it is not settled, or cannot be sure that it
 * still leads.
 */
const UNSETTLED: readonly string[] = ["unsettled", "no-leases"];
/** How much the file may grow while one view is open: by a quarter, but at least 16 MiB. */
const GROWTH_MAX = 0.25;
const GROWTH_BYTES_MIN = 16 * MIB;
const ID_BYTES = 8;
export const timerOf = (
  transfer: Transfer,
  what: "hold" | "renew" | "expire" | "stall" | "pack" | "drain" | "scan" | "tree",
): string => `y.${transfer.name}.${what}`;
const TIMERS = ["hold", "renew", "expire", "stall", "pack", "drain", "scan", "tree"] as const;

export function onSyncReq(turn: Turn, id: number, from: NodeId, body: RequestOf<"sync.req">): void {
  const { state, snap } = turn;
  const { config } = state;
  for (const old of [...state.transfers.values()])
    if (old.requester === from) giveUp(turn, old, "expired"); // superseded by this request
  const no = objection(turn, body);
  if (no !== null) {
    mark(turn, "sync.refused", `${from} is refused: ${no}`);
    answer(turn, id, {
      kind: "sync.aborted",
      ...scopeOf(turn),
      transfer: new Uint8Array(ID_BYTES),
      reason: no,
      retryAfterMs: BUSY_MS,
    });
    return;
  }
  const own = historyIn(snap);
  const oldest = body.resume === null ? null : body.resume.oldest;
  const resumes =
    body.resume !== null &&
    oldest !== null &&
    isHere(turn, oldest, body.resume.oldestHash) &&
    own.last >= body.resume.version;
  if (body.resume !== null && !resumes)
    mark(
      turn,
      "sync.no-resume",
      `${from} cannot go on from ${oldest}: held are ${own.first} to ${own.last}`,
    );
  const transferId = nextName(turn);
  const limits = {
    chunkBytes: Math.min(body.limits.chunkBytes, config.limits.chunkBytes),
    chunkKeys: Math.max(1, Math.min(body.limits.chunkKeys, config.limits.chunkKeys)),
    windowChunks: Math.max(1, Math.min(body.limits.windowChunks, config.limits.windowChunks)),
    windowBytes: Math.min(body.limits.windowBytes, config.limits.windowBytes),
  };
  const transfer: Transfer = {
    id: transferId,
    name: transferId.toHex(),
    requester: from,
    floor: body.floor,
    hold: nextName(turn),
    limits,
    oldest: resumes ? oldest : null,
    phase: "holding",
    epoch: -1,
    holdAsked: new Map(),
    heldFromMs: null,
    refusedFor: null,
    ack: null,
    view: null,
    viewSinceMs: 0,
    viewFileBytes: 0,
    grownBytes: 0,
    version: 0,
    build: null,
    start: null,
    at: null,
    isReady: false,
    digest: new Uint8Array(32),
    ackedDigest: new Uint8Array(32),
    sent: 0,
    acked: 0,
    flying: new Map(),
    sendWindow: newSendWindow(),
    creditChunks: 0,
    creditBytes: 0,
    sentBytes: 0,
    isDelta: body.mode === MODE_DELTA,
    treeScan: null,
    tree: null,
    isWalked: false,
    question: null,
    limitedBy: "disk",
    heardMs: 0,
    replayedTo: 0,
    steps: 0,
    heldSteps: 0,
    scan: null,
    asks: [],
  };
  state.transfers.set(transfer.name, transfer);
  answer(turn, id, { kind: "sync.grant", ...scopeOf(turn), transfer: transferId, resumes, limits });
  arm(
    turn,
    timerOf(transfer, "hold"),
    factsOf(turn).leader === null ? timingOf(turn).leaderlessMs : timingOf(turn).holdAnswerMs,
  );
  // This timer also fires if the hold is granted but this node does not catch up.
  arm(turn, timerOf(transfer, "expire"), timingOf(turn).expireMs);
  askHold(turn, transfer);
}

/**
 * The refusal for a requester whose disk has versions that a recovery gave up. They may exist
 * nowhere else, and a copy would erase them.
 */
export const GIVEN_UP = "given-up";

/** The reason to refuse a sync request, or null. */
function objection(turn: Turn, body: RequestOf<"sync.req">): string | null {
  const { state, snap } = turn;
  const { requester, config } = state;
  if (!equalBytes(body.cluster, config.cluster)) return "foreign";
  if (requester.flag !== null) return "provider-syncing";
  if (body.mode > MODE_DELTA) return "mode";
  if (isPassedOver(replicatedOf(snap), body.last)) return GIVEN_UP;
  if (historyIn(snap).last < body.floor) return "behind";
  return state.transfers.size >= TRANSFERS_MAX || factsOf(turn).isFull ? "busy" : null;
}

/** Whether this node has the version that a copy started from, with the same hash. */
function isHere(turn: Turn, version: number, hash: Uint8Array): boolean {
  const own = hashAt(replicatedOf(turn.snap), version);
  return own !== null && equalBytes(own, hash);
}

// ------------------------------------------------------------------ the hold

/**
 * Requests the hold: at the start, after a timeout, and in every new epoch, always under the same
 * name.
 */
function askHold(turn: Turn, transfer: Transfer): void {
  const { leader, epoch } = factsOf(turn);
  if (leader === null) {
    arm(turn, timerOf(transfer, "renew"), timingOf(turn).holdRetryMs);
    return;
  }
  transfer.epoch = epoch;
  const body = {
    hold: transfer.hold,
    lowest: lowestOf(turn, transfer),
    leaseMs: timingOf(turn).holdLeaseMs,
  };
  const requestId = send(
    turn,
    leader,
    { kind: "hold.req", ...scopeOf(turn), ...body },
    { what: "hold", transfer: transfer.name, number: epoch },
  );
  transfer.holdAsked.set(requestId, turn.monotonicMs);
  arm(
    turn,
    timerOf(transfer, "renew"),
    transfer.ack === null ? timingOf(turn).holdRetryMs : timingOf(turn).holdRenewMs,
  );
}

function renewHold(turn: Turn, transfer: Transfer, ending: boolean): void {
  const { leader, epoch } = factsOf(turn);
  if (leader === null || epoch !== transfer.epoch) {
    askHold(turn, transfer);
    return;
  }
  const body = {
    hold: transfer.hold,
    lowest: lowestOf(turn, transfer),
    leaseMs: timingOf(turn).holdLeaseMs,
    bytes: transfer.sentBytes,
    ending,
  };
  const requestId = send(
    turn,
    leader,
    { kind: "hold.renew", ...scopeOf(turn), ...body },
    { what: "hold", transfer: transfer.name, number: epoch },
  );
  transfer.holdAsked.set(requestId, turn.monotonicMs);
  arm(turn, timerOf(transfer, "renew"), timingOf(turn).holdRenewMs);
}

/**
 * The lowest version to hold. In the `seed` profile, and before the snapshot (while first versions
 * are compared), that is all of them. Afterwards it is this copy's oldest snapshot.
 */
function lowestOf(turn: Turn, { oldest, version, view, phase }: Transfer): number {
  if (turn.state.config.holdsAll || (view === null && phase === "holding"))
    return historyIn(turn.snap).first;
  return oldest ?? version;
}

export function onHoldAck(
  turn: Turn,
  transfer: Transfer,
  requestId: number,
  askedIn: number,
  ack: AnswerOf<"hold.ack">,
): void {
  const sentMs = transfer.holdAsked.get(requestId);
  transfer.holdAsked.delete(requestId);
  if (sentMs === undefined || askedIn !== factsOf(turn).epoch || ack.epoch !== askedIn) {
    mark(turn, "hold.stale-ack", "a hold of an earlier leader is none");
    return;
  }
  if (transfer.phase !== "holding") {
    // If the previous hold lapsed, a trim may have passed. If there was none, the hold starts now.
    const isLost = transfer.heldFromMs !== null && !isHeld(turn, transfer);
    if (isLost || ack.first > (transfer.oldest ?? transfer.version) + 1)
      abort(turn, transfer, "hold-lost");
    else transfer.heldFromMs = Math.max(transfer.heldFromMs ?? 0, sentMs);
    return;
  }
  if (transfer.oldest !== null && ack.first > transfer.oldest + 1) {
    // Versions needed for the replay were trimmed before the hold began.
    abort(turn, transfer, "trimmed");
    return;
  }
  if (!isHeld(turn, transfer)) {
    // After a lapse this is a new hold. A trim may have passed in between, so only this ack counts.
    if (transfer.ack !== null)
      mark(
        turn,
        "hold.anew",
        `held again from ${ack.first} on, before it was from ${transfer.ack.first}`,
      );
    transfer.ack = { first: ack.first, last: ack.last };
  }
  transfer.heldFromMs = Math.max(transfer.heldFromMs ?? 0, sentMs);
  disarm(turn, timerOf(transfer, "hold"));
  arm(turn, timerOf(transfer, "renew"), timingOf(turn).holdRenewMs);
  startStream(turn, transfer);
}

export function onHoldRefused(
  turn: Turn,
  transfer: Transfer,
  requestId: number,
  body: AnswerOf<"hold.refused">,
): void {
  transfer.holdAsked.delete(requestId);
  transfer.refusedFor = body.reason;
  mark(turn, "hold.was-refused", `no hold: ${body.reason}`);
  // Unknown holds and temporary refusals are retried. Any other refusal ends the transfer when the
  // lease runs out.
  if (
    transfer.phase === "holding" &&
    (body.reason === "disk-pressure" || body.reason === "too-many")
  ) {
    abort(turn, transfer, "busy");
    return;
  }
  if (body.reason === "unknown") transfer.epoch = -1;
  if (body.reason === "limit" && transfer.steps > transfer.heldSteps) {
    mark(
      turn,
      "hold.follows",
      `${transfer.requester} got further while it was held: another hold follows`,
    );
    transfer.hold = nextName(turn);
    transfer.heldSteps = transfer.steps;
    askHold(turn, transfer);
    return;
  }
  arm(
    turn,
    timerOf(transfer, "renew"),
    Math.max(100, Math.min(timingOf(turn).holdRetryMs, body.retryAfterMs)),
  );
}

export function onRenewTimer(turn: Turn, transfer: Transfer): void {
  if (transfer.phase !== "holding" && transfer.heldFromMs !== null && !isHeld(turn, transfer)) {
    abort(turn, transfer, "hold-lost");
    return;
  }
  renewHold(turn, transfer, transfer.phase === "draining");
}

/**
 * Whether the hold is still valid. The lease is counted from this node's send, minus a margin: the
 * leader's count started later, but its clock may be faster.
 */
export const isHeld = (
  { state, monotonicMs }: Pick<Turn, "state" | "monotonicMs">,
  { heldFromMs }: Transfer,
): boolean =>
  heldFromMs !== null &&
  monotonicMs - heldFromMs < state.config.timing.holdLeaseMs * (1 - CLOCK_MARGIN);

// ------------------------------------------------------------------ the snapshot

/** Adjusts the rate once a second. All of this node's transfers share it. */
export function adjustRate({ state, ports, monotonicMs }: Turn): void {
  let isStreaming = false;
  for (const { phase } of state.transfers.values()) isStreaming ||= phase === "streaming";
  if (isDue(state.rate, monotonicMs))
    adjust(
      state.rate,
      { p99Us: ports.commitP99Us(monotonicMs), writtenBytes: ports.writtenBytes(), isStreaming },
      monotonicMs,
    );
}

/** Advances or aborts each transfer after a change of the Paxos state or the local history. */
export function onProviderFacts(turn: Turn): void {
  adjustRate(turn);
  for (const transfer of [...turn.state.transfers.values()]) {
    if (factsOf(turn).leader !== null && transfer.epoch !== factsOf(turn).epoch)
      askHold(turn, transfer);
    else if (transfer.phase === "holding") startStream(turn, transfer);
    else if (historyIn(turn.snap).first > (transfer.oldest ?? transfer.version) + 1)
      abort(turn, transfer, "trimmed");
  }
}

/**
 * Starts streaming. First versions are compared only after this node has applied what the leader
 * had, since the last trim may not have arrived before that.
 */
function startStream(turn: Turn, transfer: Transfer): void {
  const { ack } = transfer;
  if (ack === null) return;
  const own = historyIn(turn.snap);
  if (own.last < ack.last) {
    mark(turn, "sync.first-later", `applied ${own.last}, the leader had ${ack.last}`);
    return;
  }
  if (!isHeld(turn, transfer)) {
    abort(turn, transfer, "hold-lost");
    return;
  }
  invariant(
    own.first === ack.first,
    `first version ${own.first} here, ${ack.first} at the leader that holds it`,
  );
  stream(turn, transfer, `first ${own.first}, as the leader says`);
  releaseLeft(turn, transfer.requester);
}

/**
 * Streams without a hold, because there is no settled leader. Then nobody trims either, and the
 * requester's vote may be the missing one. The local history shows if too much gets trimmed, and a
 * hold starts as soon as a leader can grant it.
 */
function streamUnheld(turn: Turn, transfer: Transfer): void {
  if (transfer.oldest !== null && historyIn(turn.snap).first > transfer.oldest + 1)
    abort(turn, transfer, "trimmed");
  else stream(turn, transfer, `nobody can hold: ${transfer.refusedFor ?? "nobody leads"}`);
}

function stream(turn: Turn, transfer: Transfer, why: string): void {
  enter(transfer, "streaming");
  mark(turn, "sync.streaming", why);
  takeView(turn, transfer);
  arm(turn, timerOf(transfer, "expire"), timingOf(turn).expireMs);
}

/**
 * Takes a snapshot, the first or a newer one, and sends SYNC_START. The requester replies with its
 * position.
 */
export function takeView(turn: Turn, transfer: Transfer): void {
  const { views } = turn.ports;
  const isFirst = transfer.version === 0 && transfer.oldest === null;
  if (transfer.view !== null) views.close(transfer.view);
  // The copy will be replayed from the previous snapshot. A delta copy needs it until it has left
  // that snapshot, which may already be closed.
  if (transfer.version > 0) transfer.oldest ??= transfer.version;
  transfer.view = views.open();
  transfer.viewSinceMs = turn.monotonicMs;
  transfer.isReady = false;
  const rows = views.read(transfer.view);
  const { first, last } = historyOf(rows);
  transfer.version = last;
  const { keyCount: keys, liveBytes: bytes } = views.stat();
  transfer.viewFileBytes = views.fileBytes();
  transfer.grownBytes = 0;
  transfer.tree = null;
  transfer.isWalked = false;
  transfer.question = null;
  transfer.treeScan = transfer.isDelta
    ? newScan(turn.state.config, transfer.view, last, lowestLevelFor(turn.state.config, keys))
    : null;
  if (transfer.isDelta) arm(turn, timerOf(transfer, "tree"), 0);
  transfer.build =
    isFirst && !transfer.isDelta ? newDigestBuild(seedOf(turn.state.config), TOP_ONLY) : null;
  const hash = hashAt(rows, last) ?? chainHash();
  const about = {
    transfer: transfer.id,
    version: last,
    hash,
    first,
    keys,
    bytes,
    limits: transfer.limits,
  };
  transfer.start = { kind: "sync.start", ...scopeOf(turn), ...about };
  mark(turn, "sync.snapshot", `snapshot at ${last}`);
  sendStart(turn, transfer, transfer.start);
}

export function isViewOld(turn: Turn, transfer: Transfer): boolean {
  const { viewSinceMs, viewFileBytes } = transfer;
  transfer.grownBytes = turn.ports.views.fileBytes() - viewFileBytes;
  return (
    turn.monotonicMs - viewSinceMs > timingOf(turn).snapshotAgeMaxMs ||
    hasGrown(viewFileBytes, transfer.grownBytes)
  );
}

/** Whether the file has grown too much while a snapshot keeps its pages from being reused. */
export const hasGrown = (fileBytes: number, grownBytes: number): boolean =>
  grownBytes > Math.max(GROWTH_BYTES_MIN, fileBytes * GROWTH_MAX);

export function sendStart(turn: Turn, transfer: Transfer, start: RequestOf<"sync.start">): void {
  send(turn, transfer.requester, start, {
    what: "start",
    transfer: transfer.name,
    number: transfer.view ?? 0,
  });
  arm(turn, timerOf(transfer, "stall"), timingOf(turn).stallMs);
}

// ------------------------------------------------------------------ the end

export function onSilence(turn: Turn, transfer: Transfer, what: "hold" | "expire" | "drain"): void {
  if (what === "hold") {
    const canNobodyHold =
      factsOf(turn).leader === null || UNSETTLED.includes(transfer.refusedFor ?? "");
    if (canNobodyHold) streamUnheld(turn, transfer);
    else abort(turn, transfer, "busy");
    return;
  }
  if (transfer.phase === "holding") {
    abort(turn, transfer, "busy");
    return;
  }
  mark(
    turn,
    `sync.${what === "expire" ? "expired" : "drained"}`,
    `${what === "expire" ? "nothing heard of" : "enough time for"} ${transfer.requester}`,
  );
  close(turn, transfer, what === "expire" ? "expired" : "drained");
}

/** Starts the grace period: the hold stays while the requester begins to catch up through Paxos. */
export function endHold(turn: Turn, transfer: Transfer): void {
  renewHold(turn, transfer, true);
}

/** Ends the transfer and tells the requester. */
export function abort(turn: Turn, transfer: Transfer, reason: string): void {
  mark(turn, "sync.provider-aborts", `transfer to ${transfer.requester} ends: ${reason}`);
  send(
    turn,
    transfer.requester,
    { kind: "sync.abort", ...scopeOf(turn), transfer: transfer.id, reason },
    { what: "told" },
  );
  close(turn, transfer, reason);
}

/**
 * Closes a transfer that the requester ended. The hold stays until it expires or the next transfer has
 * its own, because the copy will resume from versions that a busy cluster would trim at once.
 */
export function giveUp(turn: Turn, transfer: Transfer, reason: string): void {
  const isBegun = transfer.acked > 0 || transfer.oldest !== null;
  const keepsHold = isBegun && transfer.heldFromMs !== null;
  if (keepsHold) {
    releaseLeft(turn, transfer.requester);
    turn.state.left.set(transfer.requester, transfer.hold);
  }
  close(turn, transfer, reason, keepsHold);
}

function releaseLeft(turn: Turn, requester: NodeId): void {
  const hold = turn.state.left.get(requester);
  turn.state.left.delete(requester);
  if (hold !== undefined) release(turn, hold, "resumed");
}

function release(turn: Turn, hold: Uint8Array, reason: string): void {
  const { leader } = factsOf(turn);
  if (leader !== null)
    send(turn, leader, { kind: "hold.release", ...scopeOf(turn), hold, reason }, { what: "told" });
}

export function close(turn: Turn, transfer: Transfer, reason: string, keepsHold = false): void {
  const { state, ports } = turn;
  enter(transfer, "closed");
  state.transfers.delete(transfer.name);
  if (transfer.view !== null) ports.views.close(transfer.view);
  if (transfer.scan !== null) ports.views.close(transfer.scan.view);
  for (const timer of TIMERS) disarm(turn, timerOf(transfer, timer));
  for (const id of transfer.asks)
    answer(turn, id, { kind: "sync.no-transfer", ...scopeOf(turn), transfer: transfer.id });
  if (!keepsHold) release(turn, transfer.hold, reason);
}

export function closeTransfers(turn: Turn, reason: string): void {
  for (const transfer of [...turn.state.transfers.values()]) abort(turn, transfer, reason);
}

export function enter(transfer: Transfer, next: ProviderPhase): void {
  invariant(
    providerTransitions[transfer.phase].includes(next),
    `transfer ${transfer.name}: ${next} may follow ${transfer.phase}`,
  );
  transfer.phase = next;
}

/** A unique 8-byte name, derived from this process's nonce. */
function nextName({ state }: Turn): Uint8Array {
  return chainHash(state.config.nonce, utf8(String(++state.lastName))).slice(0, ID_BYTES);
}
