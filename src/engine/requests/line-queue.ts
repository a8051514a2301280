/**
 * A bounded queue of lines that wait for a disk, a webhook or a reader. It counts those that do not fit.
 */

export class LineQueue {
  /** The lines that were turned away since `takeLostCount`. */
  private lostCount = 0;
  private texts: string[] = [];
  private length = 0;
  private readonly lengthMax: number;

  /** `lengthMax` limits the characters of all lines together. */
  constructor(lengthMax: number) {
    this.lengthMax = lengthMax;
  }

  get count(): number {
    return this.texts.length;
  }

  push(text: string): void {
    if (this.length + text.length > this.lengthMax) this.lostCount++;
    else {
      this.texts.push(text);
      this.length += text.length;
    }
  }

  /** Removes the oldest lines that fit into these limits, and at least one if there is any. */
  take(lengthMax: number, countMax = Number.POSITIVE_INFINITY): string[] {
    let [count, length] = [0, 0];
    for (const text of this.texts) {
      if (count === countMax || (count > 0 && length + text.length > lengthMax)) break;
      count++;
      length += text.length;
    }
    this.length -= length;
    return this.texts.splice(0, count);
  }

  takeLostCount(): number {
    const count = this.lostCount;
    this.lostCount = 0;
    return count;
  }
}
