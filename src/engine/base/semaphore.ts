/**
 * A counting semaphore. Waiters are served in order of arrival. With
 * "both ends", the oldest and the newest take turns, so that a client need not wait for a whole crowd.
 */
export class Semaphore {
  private freeCount: number;
  private readonly waiting: (() => void)[] = [];
  private readonly order: "arrival" | "both ends";
  private isNewestNext = false;

  constructor(count: number, order: Semaphore["order"] = "arrival") {
    this.order = order;
    this.freeCount = count;
  }

  get waitingCount(): number {
    return this.waiting.length;
  }

  tryTake(): boolean {
    if (this.freeCount === 0) return false;
    this.freeCount--;
    return true;
  }

  async take(): Promise<void> {
    if (!this.tryTake()) await new Promise<void>((resolve) => this.enqueue(resolve));
  }

  /** Has `release` pass a slot to `taken`. Call it only after `tryTake` has failed. */
  enqueue(taken: () => void): void {
    this.waiting.push(taken);
  }

  readonly release = (): void => {
    const next = this.isNewestNext ? this.waiting.pop() : this.waiting.shift();
    this.isNewestNext = this.order === "both ends" && !this.isNewestNext;
    if (next === undefined) this.freeCount++;
    else next();
  };
}
