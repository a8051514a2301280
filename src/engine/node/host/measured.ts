/**
 * Caches a system measurement for a few milliseconds.
 */
const KEEP_MS = 20;

export class CachedMeasurement<T> {
  private readonly measure: () => T;
  private value: T | undefined;
  private atMs = Number.NEGATIVE_INFINITY;

  constructor(measure: () => T) {
    this.measure = measure;
  }

  get(): T {
    const nowMs = performance.now();
    if (nowMs - this.atMs >= KEEP_MS) {
      this.value = this.measure();
      this.atMs = nowMs;
    }
    return this.value as T;
  }

  forget(): void {
    this.atMs = Number.NEGATIVE_INFINITY;
  }
}
