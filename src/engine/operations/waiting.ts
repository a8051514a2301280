/**
 * What the commands that wait for long work share: their dependencies, and occasional lines of
 * progress.
 */
import type { AdminNode } from "./admin-calls.ts";
import type { Clock, CommandDeps, Terminal } from "./deps.ts";

/** Work that ends within this time prints nothing. */
const SILENT_MS = 3_000;

export type ProgressDisplay = Disposable & {
  show(what: string, doneBytes: number, totalBytes: number): void;
};

/** The dependencies of a command that never prompts the operator. */
export type NoPromptDeps = Omit<CommandDeps, "terminal"> & {
  readonly terminal: Pick<Terminal, "logLine">;
  /** Opens a progress display for a data copy. Disposing of the result closes it. */
  progress?(): ProgressDisplay;
};

/** Restricts a command's dependencies to the nodes that pass a filter. */
export const filterNodes = (
  deps: NoPromptDeps,
  isKept: (node: AdminNode) => boolean,
): NoPromptDeps => ({
  ...deps,
  cluster: { ...deps.cluster, nodes: deps.cluster.nodes.filter(isKept) },
});

/** Returns a rate-limited progress printer. It uses no timer, since a busy loop would starve one. */
export function throttledProgress(
  { monotonicMs, terminal }: Pick<Clock, "monotonicMs"> & Pick<NoPromptDeps, "terminal">,
  silentMs = SILENT_MS,
): (text: () => string) => void {
  let nextMs = monotonicMs() + silentMs;
  return (text) => {
    const nowMs = monotonicMs();
    if (nowMs < nextMs) return;
    nextMs = nowMs + silentMs;
    terminal.logLine(text());
  };
}
