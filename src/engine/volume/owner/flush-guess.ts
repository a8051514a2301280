/**
 * Guesses whether a flush will follow a write, as it does in a database's log. The mirrors then sync
 * while the write's answer and the flush travel. A wrong guess costs one early sync. Hot path.
 */

/** A flush is expected once this many writes in a row were each followed by one. */
const STREAK_MIN = 3;

export class FlushGuess {
  private streak = 0;
  private isUnflushed = false;

  /** Counts a client's write, and returns whether a flush is likely to follow it. */
  noteWrite(): boolean {
    if (this.isUnflushed) this.streak = 0;
    this.isUnflushed = true;
    return this.streak >= STREAK_MIN;
  }

  noteFlush(): void {
    if (this.isUnflushed) this.streak++;
    this.isUnflushed = false;
  }
}
