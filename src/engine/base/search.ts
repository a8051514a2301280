/**
 * Binary search over anything that has an index.
 */

/** Returns the first index in `[from, to)` at which the monotonic predicate `passes` is true, or `to`. */
export function binarySearch(from: number, to: number, passes: (index: number) => boolean): number {
  let [low, high] = [from, to];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (passes(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
