/**
 * A word now and then about work that takes long, on stderr: none where it is done within seconds. Whoever works calls it as
 * often as it likes; it owns no timer, since a loop that never waits would starve one. Not a command itself.
 */
const SILENT_MS = 3_000;

export function longWork(
  note: (text: string) => void,
  silentMs = SILENT_MS,
): (text: () => string) => void {
  let nextMs = performance.now() + silentMs;
  return (text) => {
    const nowMs = performance.now();
    if (nowMs < nextMs) return;
    nextMs = nowMs + silentMs;
    note(text());
  };
}
