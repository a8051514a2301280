/**
 * An idle timeout for a stream between processes. It fires if nothing arrives for too long,
 * restarts on each message, and stays off once ended. Protocol timers belong to their cores, not
 * here.
 */
export class Silence {
  waitedMs: number;
  private readonly over: () => void;
  private isOver = false;
  private timer: ReturnType<typeof setTimeout>;

  constructor(withinMs: number, over: () => void) {
    this.waitedMs = withinMs;
    this.over = over;
    this.timer = setTimeout(over, withinMs);
  }

  /** `withinMs`: until the next word, where that is another time than until this one. */
  heard(withinMs = this.waitedMs): void {
    if (this.isOver) return;
    clearTimeout(this.timer);
    this.waitedMs = withinMs;
    this.timer = setTimeout(this.over, withinMs);
  }

  /** Nobody listens until the next `heard`: that is no silence of the other side. */
  pause(): void {
    clearTimeout(this.timer);
  }

  /** What comes late arms nothing any more: the process may be about to end. */
  end(): void {
    this.isOver = true;
    clearTimeout(this.timer);
  }
}
