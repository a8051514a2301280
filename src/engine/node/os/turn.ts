/**
 * Runs at the end of each event-loop iteration. First it runs the deferred callbacks. Then, if
 * kernel I/O is in flight and no work is pending, it blocks briefly until the I/O completes or the
 * runtime has an event. Each slice of a long task yields briefly to such a wait, because a vote
 * takes a tenth of the time of a chunk that would delay it.
 */

/** Waits for so long at most; false where there is nothing to wait for any more. */
export type Wait = (forMs: number) => boolean;

/** So much later may a timer be meanwhile; a piece stands back for as long, and for the rest of the wait in which that ends. */
const WAIT_MS = 1;

const due: (() => void)[] = [];
const pieces: (() => void)[] = [];
/** When the pieces stand back no longer; null until they have begun to. */
let piecesDueMs: number | null = null;
/** They stood back in vain for what is waited for: the disk is busy, and they go on beside it. */
let isSlow = false;
let waiting: Wait | null = null;
let polling: (() => boolean) | null = null;
let isEndPlanned = false;

export function atTurnsEnd(work: () => void): void {
  due.push(work);
  planEnd();
}

/** At the end of this turn, or of a later one while somebody waits for the kernel. */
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

/** Each turn with nothing more to do ends in this, which returns when something has come, until it says false. No piece stands back for it. */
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
  const hasMore = works.length + due.length > 0; // what waited for these works goes on behind this function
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
