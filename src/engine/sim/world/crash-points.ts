/**
 * Crash points in a simulated run. Every effect is a boundary, and so is every flush of a write. A
 * crash grid visits all of them; a scenario names one. This file tracks the requests and crashes
 * nothing itself.
 */
import type { CrashBoundary, CrashPoint } from "./process.ts";

function atPoint(point: CrashPoint, at: CrashBoundary): boolean {
  return (
    (point.when ?? "after") === at.when &&
    (point.node === undefined || point.node === at.node) &&
    (point.process === undefined || point.process === at.process) &&
    (point.kind === undefined || point.kind === at.kind) &&
    (point.what === undefined || at.what.startsWith(point.what))
  );
}

/** Describes a crash point, as in `a will crash after commit:log, number 2`. */
export function crashPointText({
  node,
  process,
  kind,
  what,
  when = "after",
  nth = 1,
}: CrashPoint): string {
  const who = [node ?? "a node", process].filter((each) => each !== undefined).join(" ");
  return `${who} will crash ${when} ${kind ?? "anything"}${what === undefined ? "" : `:${what}`}${nth === 1 ? "" : `, number ${nth}`}`;
}

/** Requested crash points that have not been reached yet. */
export class CrashPoints {
  private readonly points: { readonly point: CrashPoint; left: number }[] = [];

  get count(): number {
    return this.points.length;
  }

  list(): string[] {
    return this.points.map(({ point, left }) => crashPointText({ ...point, nth: left }));
  }

  clear(): void {
    this.points.length = 0;
  }

  add(point: CrashPoint): void {
    this.points.push({ point, left: point.nth ?? 1 });
  }

  /** Removes and returns the crash point reached at this boundary, if any. */
  reach(here: CrashBoundary): CrashPoint | null {
    const at = this.points.findIndex((each) => atPoint(each.point, here) && --each.left === 0);
    return at === -1 ? null : (this.points.splice(at, 1)[0]?.point ?? null);
  }
}
