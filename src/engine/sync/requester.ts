/**
 * The requester up to the first chunk (docs/design/store-sync.md). It probes, asks a provider,
 * makes the flag and floor durable, and only then clears `replicated` and nothing else. Its data
 * stays intact until a grant arrives. Once the flag is set, the node abstains from voting until
 * `finish.ts` has verified the copy. A node that starts with the flag set resumes here.
 */
import { equalBytes, readU64be } from "../base/bytes.ts";
import { answer, arm, disarm, mark } from "../base/effect-list.ts";
import type { Batch } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { acceptsKeys, LAST_KEY } from "../store/keys.ts";
import { historyIn } from "../store/versions.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { MODE_DELTA, MODE_FULL } from "../wire/sync-messages.ts";
import { abandon, backOff, closeWalk, withdraw } from "./abandon.ts";
import {
  askedFloor,
  candidates,
  isBehindCopy,
  isInfeasible,
  neededFloor,
  resumeOf,
} from "./choose.ts";
import { mayHoldACopy, othersWith } from "./others.ts";
import { newProgress } from "./progress.ts";
import { closeTransfers } from "./provider.ts";
import { type CursorRow, syncRows } from "./records.ts";
import { seedOf } from "./scan.ts";
import {
  enterRequester,
  factsOf,
  type Requester,
  type SyncState,
  scopeOf,
  send,
  type Turn,
  timingOf,
  write,
} from "./state.ts";
import { newWalk } from "./walk.ts";

/**
 * Probe rounds before a forced sync is refused because too few others have what this store had when
 * it was requested.
 */
const WISH_TRIES = 6;
/**
 * The same limit once the flag is durable. A write that was in flight may still reach the others;
 * if not, this node must vote again.
 */
const CONFIRM_TRIES = 8;
/**
 * Under writes, the others lag only briefly. If all answered, the next round starts after this
 * delay, which grows each round.
 */
const MOMENT_MS = 20;
const MOMENT_GROWTH = 4;
/** A first round that not everyone answered took as long as this many short rounds. */
const MOMENTS = 4;
export const NO_DIGEST = new Uint8Array(32);
const FIRST_KEY = new Uint8Array(0);
/**
 * Clears the store in one commit without reading any row, so that a damaged store can be cleared
 * too.
 */
const CLEAR: Batch = [
  { op: "delRange", key: FIRST_KEY, end: LAST_KEY },
  { op: "del", key: LAST_KEY },
];

/** Reads the disk first: a flag found there leads to a sync, never to an election. */
export function startRequester(turn: Turn): void {
  const { requester } = turn.state;
  reload(turn);
  requester.isForced = requester.flag?.isForced ?? false;
  if (requester.flag !== null)
    mark(turn, "sync.flag-on-boot", `flag found, floor ${requester.floor}: will not vote`);
  if (!withdraw(turn)) probe(turn);
}

/** Reloads the state from disk, which is authoritative after a start or a rejected write. */
export function reload({ state: { requester }, snap }: Turn): void {
  requester.flag = syncRows.flag(snap);
  requester.floor = syncRows.floor(snap);
  requester.durable = requester.flag === null ? null : syncRows.cursor(snap);
  requester.cursor = requester.durable;
}

export function probe(turn: Turn): void {
  const { config, requester } = turn.state;
  requester.replies.clear();
  requester.probedMs = turn.upMs;
  for (const peer of config.members)
    if (peer !== config.self)
      send(turn, peer, { kind: "paxos.probe", ...scopeOf(turn) }, { what: "probe" });
  arm(turn, "x.probe", timingOf(turn).probeMs);
  if (config.members.every((peer) => peer === config.self)) decide(turn);
}

export function onProbeReply(turn: Turn, from: NodeId, reply: AnswerOf<"paxos.probe-reply">): void {
  const { state, upMs } = turn;
  const { requester } = state;
  requester.replies.set(from, { ...reply, tookMs: upMs - requester.probedMs });
  if (requester.phase === "clearing") confirm(turn);
  else if (haveAllReplied(state)) decide(turn);
}

/** Decides what to do once all members have answered the probe, or it has timed out. */
export function decide(turn: Turn): void {
  const { state, snap, upMs } = turn;
  const { requester } = state;
  if (requester.phase !== "probing") return;
  disarm(turn, "x.probe");
  if (withdraw(turn)) return;
  if (requester.awaited !== 0) {
    // The write in flight determines where a copy resumes.
    arm(turn, "x.retry", timingOf(turn).backoffMs);
    return;
  }
  const own = historyIn(snap);
  // Under writes the others lag slightly, so only `wishedLast` is required here. Once the flag is
  // durable nothing more arrives, and they must have everything.
  if (
    requester.isForced &&
    requester.flag === null &&
    othersWith(turn, requester.wishedLast) < turn.ports.majority()
  ) {
    const tries = countRound(state);
    if (tries < WISH_TRIES) {
      arm(turn, "x.retry", Math.min(timingOf(turn).backoffMs, momentMs(tries - 1)));
      return;
    }
    requester.isForced = false;
    mark(
      turn,
      "sync.force-refused",
      `too few others have ${requester.wishedLast}: this store stays`,
    );
  }
  if (
    requester.flag === null &&
    !requester.isForced &&
    !isInfeasible(own, requester.replies.values())
  ) {
    if (factsOf(turn).mustSync) {
      backOff(turn); // Paxos heard from a peer that we did not. Retry until the two agree.
      return;
    }
    enterRequester(state, "joined");
    disarm(turn, "x.retry");
    mark(turn, "sync.feasible", `last ${own.last}: the rest is recovered by Paxos`);
    return;
  }
  requester.isVoteless = !turn.ports.votes(state.config.self, state.config.birth);
  const rated = candidates(state, own, upMs);
  const [best] = rated;
  if (best === undefined || best.why !== null) {
    mark(
      turn,
      "sync.no-provider",
      `nobody can provide: ${rated.map(({ peer, why }) => `${peer} ${why}`).join(", ")}`,
    );
    if (requester.replies.size === 0) requester.aheadSinceMs = null;
    backOff(turn);
    return;
  }
  const { first = 0, last = 0 } = requester.replies.get(best.peer) ?? {};
  const point = resumeOf(state);
  requester.aheadSinceMs =
    point !== null && isBehindCopy({ first, last }, point)
      ? (requester.aheadSinceMs ?? upMs)
      : null;
  if (
    point !== null &&
    requester.aheadSinceMs !== null &&
    upMs - requester.aheadSinceMs < 2 * timingOf(turn).backoffMaxMs
  ) {
    mark(
      turn,
      "sync.copy-ahead",
      `${best.peer} has ${last}, and what was copied is of ${point.version}: it may catch up`,
    );
    backOff(turn);
    return;
  }
  if (requester.flag === null && !requester.isForced)
    mark(
      turn,
      "sync.infeasible",
      `last ${own.last}, ${best.peer} has first ${first}: not recoverable`,
    );
  ask(turn, best.peer);
}

/**
 * The newest version on this disk, even if only accepted: it may have been acknowledged, and exist
 * nowhere else after a recovery.
 */
function newestOwn({ state, snap }: Turn, last: number): number {
  if (state.requester.flag?.isCleared === true) return last;
  const [[key] = []] = snap.range(
    "accepts",
    acceptsKeys.accepted(last + 1),
    acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
    { reverse: true, limit: 1 },
  );
  return key === undefined ? last : (readU64be(key, key.length - 8) ?? last);
}

function ask(turn: Turn, peer: NodeId): void {
  const { config, requester } = turn.state;
  const own = historyIn(turn.snap);
  requester.isDelta = wantsDelta(turn, own.last);
  const resume = requester.isDelta ? null : resumeOf(turn.state);
  enterRequester(turn.state, "requested");
  requester.provider = peer;
  const wants = {
    mode: requester.isDelta ? MODE_DELTA : MODE_FULL,
    last: newestOwn(turn, own.last),
    floor: askedFloor(turn.state, own),
    resume,
    limits: config.limits,
  };
  requester.grantRequest = send(
    turn,
    peer,
    { kind: "sync.req", ...scopeOf(turn), ...wants },
    { what: "grant" },
  );
  arm(turn, "x.patience", timingOf(turn).patienceMs);
}

/**
 * Whether to ask for differences only. That needs an existing store, not the remains of an
 * interrupted full copy.
 */
function wantsDelta({ state: { config, requester } }: Turn, last: number): boolean {
  if (requester.avoidsDelta || (requester.cursor !== null && !requester.cursor.isDelta))
    return false;
  return requester.isRepairing || (config.mode === "delta" && last > 0);
}

/**
 * From here on this node abstains. The flag, the floor and all Paxos promises are durable before
 * any key is cleared.
 */
export function onGrant(
  turn: Turn,
  from: NodeId,
  requestId: number,
  grant: AnswerOf<"sync.grant">,
): void {
  const { state } = turn;
  const { requester } = state;
  if (requester.phase !== "requested" || requester.grantRequest !== requestId) {
    mark(turn, "sync.late-grant", `${from} grants what was given up`);
    send(
      turn,
      from,
      { kind: "sync.abort", ...scopeOf(turn), transfer: grant.transfer, reason: "expired" },
      { what: "told" },
    );
    return;
  }
  closeTransfers(turn, "provider-syncing");
  requester.transfer = grant.transfer;
  requester.floor = neededFloor(state, historyIn(turn.snap));
  requester.flag = {
    provider: from,
    transfer: grant.transfer,
    isForced: requester.isForced,
    isCleared: requester.flag?.isCleared ?? false,
  };
  requester.resumes = grant.resumes && requester.cursor !== null;
  if (!requester.resumes) requester.cursor = null;
  requester.isCleared = requester.resumes;
  if (requester.start !== null && !equalBytes(requester.start.body.transfer, grant.transfer))
    requester.start = null;
  enterRequester(state, "clearing");
  const keeps = requester.resumes ? [] : [syncRows.dropCursor()];
  arm(turn, "x.patience", timingOf(turn).patienceMs);
  // Keepalives continue while the local disk is slow.
  arm(turn, "x.keep", timingOf(turn).keepaliveMs);
  write(turn, "flag", {
    db: "local",
    batch: [syncRows.putFlag(requester.flag), syncRows.putFloor(requester.floor), ...keeps],
  });
}

/**
 * The flag is durable. If lag caused the sync, clear at once. Otherwise wait until a majority
 * without this node has everything that it had.
 */
export function onFlagged(turn: Turn): void {
  const { requester } = turn.state;
  if (requester.phase !== "clearing") return;
  if (requester.cursor === null) requester.durable = null;
  const { flag } = requester;
  const { last } = historyIn(turn.snap);
  if (flag !== null && !flag.isCleared && last > requester.floor) {
    // More versions were being written when the flag was requested; none can follow now. This store
    // may be one of the copies that chose them.
    requester.floor = last;
    requester.isForced = true;
    requester.flag = { ...flag, isForced: true };
    mark(
      turn,
      "sync.floor-rose",
      `${last} was stored before the flag: the floor is raised, and others must have it`,
    );
    write(turn, "flag", {
      db: "local",
      batch: [syncRows.putFlag(requester.flag), syncRows.putFloor(last)],
    });
    return;
  }
  if (requester.isCleared) {
    begin(turn);
    return;
  }
  if (!mayHoldACopy(requester)) {
    makeRoom(turn);
    return;
  }
  requester.wishTries = 0;
  // Replies from before the flag was durable do not count: two nodes that are both being forced
  // could each count on the other.
  for (const [id, { what }] of turn.state.asked) if (what === "probe") turn.state.asked.delete(id);
  probe(turn);
}

/**
 * Probes again, or gives up. The others had everything when the flag was requested, but those that
 * have gone since may never return, and this store is still intact.
 */
export function confirmLater(turn: Turn): void {
  if (countRound(turn.state) < CONFIRM_TRIES) probe(turn);
  else abandon(turn, "unconfirmed");
}

const momentMs = (tries: number): number => MOMENT_MS * MOMENT_GROWTH ** tries;

const haveAllReplied = ({ config, requester }: SyncState): boolean =>
  requester.replies.size === config.members.length - 1;

/**
 * Counts a probe round that confirmed too little. If not everyone answered the first, the short
 * rounds count as used.
 */
function countRound(state: SyncState): number {
  const { requester } = state;
  requester.wishTries += requester.wishTries === 0 && !haveAllReplied(state) ? MOMENTS : 1;
  return requester.wishTries;
}

/**
 * This node may hold one of the copies that made a version chosen, so it is cleared only once
 * enough others show that they have it.
 */
function confirm(turn: Turn): void {
  const { state } = turn;
  const { requester } = state;
  if (!mayHoldACopy(requester) || requester.isCleared || requester.awaited !== 0) return;
  const count = othersWith(turn, requester.floor);
  if (count < turn.ports.majority()) {
    if (haveAllReplied(state))
      arm(turn, "x.probe", Math.min(timingOf(turn).probeMs, momentMs(requester.wishTries)));
    return;
  }
  disarm(turn, "x.probe");
  mark(
    turn,
    "sync.confirmed",
    `${count} others have ${requester.floor}: this store may be cleared`,
  );
  makeRoom(turn);
}

/** Prepares for rows: clears the store, or keeps it for a delta copy. */
function makeRoom(turn: Turn): void {
  const { requester } = turn.state;
  requester.isCleared = requester.isDelta;
  if (!requester.isDelta) {
    clear(turn);
    return;
  }
  mark(
    turn,
    "sync.kept",
    `flag and floor ${requester.floor} durable, and nothing cleared: what differs is fetched`,
  );
  begin(turn);
}

function clear(turn: Turn): void {
  const { flag } = turn.state.requester;
  const cleared = flag === null ? [] : [syncRows.putFlag({ ...flag, isCleared: true })];
  write(turn, "clear", {
    db: "replicated",
    batch: CLEAR,
    local: cleared,
  });
}

export function onCleared(turn: Turn): void {
  const { requester } = turn.state;
  if (requester.flag === null) return;
  // Even if the transfer was abandoned meanwhile.
  requester.flag = { ...requester.flag, isCleared: true };
  requester.isCleared = true;
  mark(turn, "sync.cleared", `flag and floor ${requester.floor} durable, then every key cleared`);
  begin(turn);
}

/**
 * Handles SYNC_START, which describes the snapshot. A second one during the copy announces a newer
 * snapshot that continues from the cursor. It may overtake its grant, as they travel on different
 * links.
 */
export function onStart(turn: Turn, id: number, from: NodeId, body: RequestOf<"sync.start">): void {
  const { requester } = turn.state;
  if (requester.phase === "requested" && requester.provider === from) {
    mark(turn, "sync.start-early", `${from} starts before its grant is here`);
    requester.start = { id, body };
  } else if (
    isOurs(turn, from, body.transfer) &&
    (requester.phase === "clearing" || requester.phase === "copying")
  ) {
    requester.start = { id, body };
    begin(turn);
  } else if (requester.durable !== null && isOurs(turn, from, body.transfer)) {
    answer(turn, id, chunkAck(turn, requester.durable)); // every row is here already
  } else {
    mark(turn, "sync.foreign", `${from} speaks of another transfer`);
    answer(turn, id, { kind: "sync.no-transfer", ...scopeOf(turn), transfer: body.transfer });
  }
}

/**
 * Once the store is cleared and SYNC_START has arrived, makes the cursor durable and lets the
 * provider send.
 */
export function begin(turn: Turn): void {
  const { state } = turn;
  const { requester } = state;
  const { start, cursor, isCleared, awaited, transfer } = requester;
  if (
    start === null ||
    !isCleared ||
    awaited !== 0 ||
    transfer === null ||
    requester.waiting.has((cursor?.number ?? 0) + 1)
  )
    return;
  // These chunks follow a lost one. They will be resent from the new snapshot.
  for (const { id } of requester.waiting.values())
    if (requester.durable !== null) answer(turn, id, chunkAck(turn, requester.durable));
  requester.waiting.clear();
  const { version, hash } = start.body;
  if (cursor !== null && version < cursor.version) {
    requester.start = null;
    mark(turn, "sync.start-late", `a snapshot at ${version} after one at ${cursor.version}`);
    return;
  }
  if (requester.isDelta) {
    beginWalk(turn, transfer, start);
    return;
  }
  requester.cursor =
    cursor === null
      ? freshCursor(transfer, version, hash)
      : {
          ...cursor,
          version,
          ...(equalBytes(cursor.transfer, transfer)
            ? {}
            : { transfer, number: 0, digest: NO_DIGEST }),
        };
  requester.start = null;
  if (requester.phase === "clearing") {
    enterRequester(state, "copying");
    requester.progress = newProgress(
      start.body,
      cursor === null ? { keyCount: 0, liveBytes: 0 } : turn.ports.views.stat(),
      turn.upMs,
    );
  }
  write(turn, "begin", { db: "local", batch: [syncRows.putCursor(requester.cursor)] });
  if (requester.resumes && cursor !== null)
    mark(turn, "sync.resumed", `resumed: replay from ${cursor.oldest}, snapshot ${version}`);
  answer(turn, start.id, chunkAck(turn, requester.cursor));
}

/**
 * Starts a walk of the snapshot from its first key, skipping whatever an earlier walk made equal.
 * From here on the store is not intact.
 */
function beginWalk(
  turn: Turn,
  transfer: Uint8Array,
  { id, body }: NonNullable<Requester["start"]>,
): void {
  const { state, ports, upMs } = turn;
  const { requester } = state;
  requester.start = null;
  if (requester.walk?.version === body.version && requester.cursor !== null) {
    answer(turn, id, chunkAck(turn, requester.cursor)); // a duplicate
    return;
  }
  closeWalk(turn);
  requester.cursor = { ...freshCursor(transfer, body.version, body.hash), isDelta: true };
  if (requester.phase === "clearing") enterRequester(state, "copying");
  if (requester.flag !== null) requester.flag = { ...requester.flag, isCleared: true };
  const flag = requester.flag === null ? [] : [syncRows.putFlag(requester.flag)];
  write(turn, "begin", { db: "local", batch: [...flag, syncRows.putCursor(requester.cursor)] });
  answer(turn, id, chunkAck(turn, requester.cursor));
  requester.progress = newProgress(body, { keyCount: 0, liveBytes: 0 }, upMs);
  requester.walk = newWalk({
    version: body.version,
    salt: transfer,
    view: ports.views.open(),
    seed: seedOf(state.config),
  });
  arm(turn, "x.walk", 0);
}

const freshCursor = (transfer: Uint8Array, version: number, hash: Uint8Array): CursorRow => ({
  transfer,
  oldest: version,
  oldestHash: hash,
  version,
  cursor: FIRST_KEY,
  number: 0,
  digest: NO_DIGEST,
  position: version,
  positionHash: hash,
  isDelta: false,
});

/** An ack with the durable position and the remaining window. */
export function chunkAck(turn: Turn, row: CursorRow): AnswerOf<"sync.chunk-ack"> {
  const { config, requester } = turn.state;
  let bytes = config.limits.windowBytes;
  for (const { body } of requester.waiting.values()) bytes -= body.batch.length;
  const room = {
    chunks: config.limits.windowChunks - requester.waiting.size,
    bytes: Math.max(0, bytes),
  };
  return {
    kind: "sync.chunk-ack",
    ...scopeOf(turn),
    transfer: row.transfer,
    number: row.number,
    cursor: row.cursor,
    ...room,
  };
}

/** Whether a message belongs to the current transfer. If so, the provider's timeout restarts. */
export function isOurs(turn: Turn, from: NodeId, transfer: Uint8Array): boolean {
  const { requester } = turn.state;
  if (
    requester.transfer === null ||
    requester.provider !== from ||
    !equalBytes(requester.transfer, transfer)
  )
    return false;
  arm(turn, "x.patience", timingOf(turn).patienceMs);
  return true;
}

/**
 * Handles the provider's reply to a keepalive. It counts only if the provider owes us nothing: one
 * that replies but whose own messages never arrive would be waited for forever.
 */
export function onAlive(turn: Turn, from: NodeId, transfer: Uint8Array): void {
  const { phase, awaited, isCleared, walk } = turn.state.requester;
  const isItsTurn =
    awaited === 0 &&
    ((phase === "clearing" && isCleared) || (phase === "copying" && walk === null));
  if (!isItsTurn) isOurs(turn, from, transfer);
}

export function onKeep(turn: Turn): void {
  const { provider, transfer } = turn.state.requester;
  if (provider === null || transfer === null) return;
  send(
    turn,
    provider,
    { kind: "sync.keepalive", ...scopeOf(turn), transfer },
    { what: "keepalive" },
  );
  arm(turn, "x.keep", timingOf(turn).keepaliveMs);
}

/** The flag of a forced sync has been withdrawn, and the store is unchanged. */
export function onWithdrawn(turn: Turn): void {
  const { state, snap } = turn;
  const { requester } = state;
  requester.flag = null;
  requester.isForced = false;
  requester.durable = null;
  requester.cursor = null;
  state.synced = historyIn(snap).last;
  if (requester.phase === "probing") probe(turn);
}

/** The node does not vote, lead, read or provide while keys may be missing or inconsistent. */
export const abstains = ({ flag }: Requester): boolean => flag !== null;
