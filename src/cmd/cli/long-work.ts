/**
 * Occasional progress lines on stderr for slow work; none if it finishes within seconds. The worker
 * calls in as often as it likes. There is no timer, since a busy loop would starve one.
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
