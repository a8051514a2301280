/**
 * What the commands that wait for long work share: their dependencies, and occasional lines of
 * progress.
 */
import type { AdminNode } from "./admin-calls.ts";
import type { Clock, CommandDeps, Terminal } from "./deps.ts";

/** Work that ends within this time prints nothing. */
const SILENT_MS = 3_000;

export type Progress = Disposable & {
  show(what: string, doneBytes: number, totalBytes: number): void;
};

/** The dependencies of a command that never prompts the operator. */
export type Waiter = Omit<CommandDeps, "terminal"> & {
  readonly terminal: Pick<Terminal, "logLine">;
  /** Shows how far a copy is, until it is disposed of. */
  progress?(): Progress;
};

/** Restricts a command's dependencies to the nodes that pass a filter. */
export const among = (deps: Waiter, isKept: (node: AdminNode) => boolean): Waiter => ({
  ...deps,
  cluster: { ...deps.cluster, nodes: deps.cluster.nodes.filter(isKept) },
});

/** Returns a rate-limited progress printer. It uses no timer, since a busy loop would starve one. */
export function occasionally(
  { monotonicMs, terminal }: Pick<Clock, "monotonicMs"> & Pick<Waiter, "terminal">,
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
