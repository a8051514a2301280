/**
 * Tells a command which cluster it has found without being given one, so that it can name that
 * cluster before it destroys something there.
 */

let listener: ((description: string) => void) | null = null;

/** Calls `tell` once, when the cluster of a login or of this machine's node is first used. */
export function onImpliedCluster(tell: (description: string) => void): void {
  listener = tell;
}

export function noteImpliedCluster(description: string): void {
  listener?.(description);
  listener = null;
}
