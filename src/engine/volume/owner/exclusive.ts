/**
 * The rule of an exclusive volume: one client host writes. A host takes the volume with its first
 * write, and keeps it until it closes its last connection or is detached. The map records both, so
 * they outlive the owner.
 */
import type { Task } from "../../host/task.ts";
import type { OwnerState } from "./state.ts";
import { idleMap, swapMap } from "./swap.ts";

export type Verdict = "go" | "wait" | "refuse";

export class Exclusive {
  private readonly owner: OwnerState;
  private readonly changed: () => void;
  private changeCount = 0;

  constructor(owner: OwnerState, changed: () => void) {
    this.owner = owner;
    this.changed = changed;
  }

  /** `refuse`: it gets a read-only export. */
  mayJoin(host: string): Verdict {
    const { map, proposed } = this.owner;
    const { exclusive } = map;
    if (this.changeCount > 0 || (proposed ?? map).exclusive !== exclusive) return "wait";
    if (exclusive === undefined || exclusive.holder === host) return "go";
    return exclusive.holder === "" && !exclusive.detached.includes(host) ? "go" : "refuse";
  }

  mayWrite(host: string): Verdict {
    const verdict = this.mayJoin(host);
    if (verdict !== "go" || this.owner.map.exclusive?.holder !== "") return verdict;
    this.pass("", host);
    return "wait";
  }

  /** The host has closed its last connection. */
  release(host: string): void {
    if (this.owner.map.exclusive?.holder === host) this.pass(host, "");
  }

  private pass(from: string, to: string): void {
    this.changeCount++;
    this.owner.tasks.run(this.passing(from, to), () => {
      this.changeCount--;
      this.changed();
    });
  }

  private *passing(from: string, to: string): Task {
    const { owner } = this;
    yield* idleMap(owner);
    const { exclusive, name } = owner.map;
    if (exclusive?.holder !== from || exclusive.detached.includes(to)) return;
    if (yield* swapMap(owner, { exclusive: { ...exclusive, holder: to } }))
      owner.host.mark(
        "volume.holder",
        `${name}: ${to === "" ? `${from} has left` : `${to} writes`}`,
      );
  }
}
