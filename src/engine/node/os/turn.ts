/**
 * Runs at the end of each event-loop iteration. First it runs the deferred callbacks. Then, if
 * kernel I/O is in flight and no work is pending, it blocks briefly until the I/O completes or the
 * runtime has an event. Each slice of a long task yields briefly to such a wait, because a vote
 * takes a tenth of the time of a chunk that would delay it.
 */

/** Waits for at most `forMs`. Returns false when there is nothing left to wait for. */
export type Wait = (forMs: number) => boolean;

/**
 * A timer can be delayed by this much meanwhile. A piece of work is deferred for as long, plus the
 * rest of the wait in which that time ends.
 */
const WAIT_MS = 1;

const due: (() => void)[] = [];
const pieces: (() => void)[] = [];
/** When the pieces stop being deferred; null until deferral starts. */
let piecesDueMs: number | null = null;
/** The pieces were deferred in vain: the disk is busy, so they run alongside it. */
let isSlow = false;
let waiting: Wait | null = null;
let polling: (() => boolean) | null = null;
let isEndPlanned = false;

export function atTurnsEnd(work: () => void): void {
  due.push(work);
  planEnd();
}

/** Runs `work` at the end of this turn, or of a later one while we are waiting for the kernel. */
export function asPiece(work: () => void): void {
  pieces.push(work);
  planEnd();
}

/** Each turn ends in this wait until there is nothing to wait for. */
export function waitInTurns(wait: Wait): void {
  waiting = wait;
  isSlow = false;
  planEnd();
}

/**
 * Ends each idle turn with `poll`, which returns when an event arrives, until it returns false. No
 * piece is deferred for it.
 */
export function pollInTurns(poll: () => boolean): void {
  polling = poll;
  planEnd();
}

function planEnd(): void {
  if (isEndPlanned) return;
  isEndPlanned = true;
  setImmediate(endTurn);
}

function endTurn(): void {
  isEndPlanned = false;
  const works = due.splice(0);
  if (pieces.length > 0) takePieces(works);
  for (const work of works) work();
  // Whatever awaited this work continues after this function.
  const hasMore = works.length + due.length > 0;
  if (!hasMore && polling?.() === false) polling = null;
  if (waiting?.(hasMore || polling !== null ? 0 : WAIT_MS) === false) waiting = null;
  if (waiting !== null || polling !== null) planEnd();
}

function takePieces(works: (() => void)[]): void {
  const nowMs = performance.now();
  piecesDueMs ??= nowMs + WAIT_MS;
  isSlow ||= nowMs >= piecesDueMs;
  if (waiting !== null && !isSlow) planEnd();
  else {
    piecesDueMs = null;
    works.push(...pieces.splice(0));
  }
}
